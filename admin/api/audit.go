package api

import (
	"encoding/json"
	"net/http"
	"net/netip"
	"strings"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/internal/ids"
)

// actor describes the caller for the audit log.
func (c *call) actor() audit.Actor {
	from, _ := netip.ParseAddrPort(c.request.RemoteAddr) // always valid for a TCP listener
	a := audit.Actor{Protocol: "api", Address: from.Addr().Unmap(), Tenant: c.params["tenant"]}
	if via, ok := c.request.Context().Value(relayKey{}).(ids.NodeID); ok {
		a.Via = string(via)
	}
	if id := c.identity; id != nil {
		a.Tenant, a.Principal = id.Tenant, id.Principal
	} else if c.route.isBootstrap() {
		a.Principal = "bootstrap"
	}
	return a
}

// recordFailure counts and audits an authentication failure. detail must not contain any part of the credential.
func (s *Server) recordFailure(a audit.Actor, reason, detail string) {
	s.metrics.rejected.WithLabelValues(reason).Inc()
	s.opts.Audit.AuthenticationFailed(a, strings.TrimSuffix(reason+": "+detail, ": "))
}

// auditChange records an authenticated write that succeeded or whose outcome is unknown.
func (c *call) auditChange(a response, err error) {
	if c.route.method == http.MethodGet || c.previews || c.identity == nil && !c.route.isBootstrap() {
		return
	}
	if err != nil {
		if a.status = toAPIError(err).status; a.status < http.StatusInternalServerError {
			return
		}
	}
	object := c.request.URL.RequestURI()
	if body, err := json.Marshal(c.body); c.body != nil && err == nil {
		object += " " + string(body)
	}
	c.server.opts.Audit.Changed(c.actor(), c.route.operationID(), object, zap.Int("status", a.status))
}
