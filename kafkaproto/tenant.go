package kafkaproto

import (
	"errors"

	"go.uber.org/zap"

	"github.com/felixlog/felix/metadata"
)

// errTenantDeleted closes the connections of a deleted tenant.
var errTenantDeleted = errors.New("the tenant was deleted")

// tenantRef identifies the tenant that a connection authenticated to. The incarnation distinguishes it from a later
// tenant with the same name. It is immutable.
type tenantRef struct {
	name        string
	incarnation uint64
}

func (t *tenantRef) existsIn(img *metadata.Image) bool { return img.HasTenant(t.name, t.incarnation) }

// setTenant records the tenant of a new anonymous connection.
func (c *conn) setTenant(t *tenantRef) {
	c.caller.Incarnation = t.incarnation
	c.tenant.Store(t)
}

// anonymousTenant returns the current incarnation of the tenant for anonymous connections, so new connections work
// after that tenant is recreated. Connections share the result.
func (s *Server) anonymousTenant(name string) *tenantRef {
	var incarnation uint64
	if t := s.backend.Image().Tenant(name); t != nil {
		incarnation = t.Incarnation
	}
	have := s.anonymous.Load()
	if have == nil || *have != (tenantRef{name, incarnation}) {
		have = &tenantRef{name, incarnation}
		s.anonymous.Store(have)
	}
	return have
}

// tenantDeleted reports whether the connection's tenant has been deleted.
func (c *conn) tenantDeleted() bool {
	t := c.tenant.Load()
	return t != nil && !t.existsIn(c.srv.backend.Image())
}

// Apply closes the connections whose tenant or credential no longer exists in img, and completes the waiting fetches
// of those whose permissions may have changed. Call it whenever a new metadata image is published. Requests that
// arrive before the call detect the change themselves.
func (s *Server) Apply(img *metadata.Image) {
	if s.accessVersion.Swap(img.AccessVersion()) == img.AccessVersion() {
		return
	}
	var others []*conn
	closed := 0
	s.mu.Lock()
	for c := range s.conns.All() {
		if t := c.tenant.Load(); t != nil && !t.existsIn(img) {
			// Closing a TLS connection can wait for its client, which must not delay the revocations of other tenants.
			s.wg.Go(func() { c.close(errTenantDeleted) })
			closed++
		} else {
			others = append(others, c)
		}
	}
	s.mu.Unlock()
	for _, c := range others {
		if changed, _ := c.checkIdentity(); changed != nil {
			c.completeFetches()
		}
	}
	if closed > 0 {
		s.logger.Info("closed connections of deleted tenants", zap.Int("connections", closed))
	}
}
