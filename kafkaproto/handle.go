package kafkaproto

import (
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/kafkaproto/internal/wire"
)

// maxUnauthenticatedDecodedBytes limits the decoded size of a request before authentication.
const maxUnauthenticatedDecodedBytes = 1 << 20

var callPool = sync.Pool{New: func() any { return new(call) }}

// handle parses the request header in frame and dispatches the request. The caller keeps ownership of frame.
func (c *conn) handle(frame *buf.Ref) {
	if c.sasl.expectsRawToken() {
		c.handleRawToken(frame.Bytes())
		return
	}
	r := wire.NewReader(frame.Bytes())
	h := r.FixedHeader()
	a := c.srv.apis.find(h.Key)
	switch {
	case r.Failed():
		c.reject(rejectFrameSize, h)
		return
	case a == nil:
		c.reject(rejectUnknownAPI, h)
		return
	case !a.supports(h.Version):
		if a.key == keyAPIVersions {
			c.replyUnsupportedAPIVersions(a, h)
			return
		}
		c.reject(rejectUnsupportedAPI, h)
		return
	case !c.authenticated && !a.preAuth && c.sasl == nil:
		c.reject(rejectUnauthenticated, h)
		return
	}
	r.RestOfHeader(&h, a.isFlexible(h.Version))
	if r.Failed() {
		c.reject(rejectMalformed, h)
		return
	}
	if a.raw {
		c.run(a, h, r.Rest(), frame)
		return
	}
	c.uncork() // the handler may be slow, so flush completed responses first
	c.runOnNewStack(a, h, r.Rest(), frame)
}

// runOnNewStack calls run on a temporary goroutine and waits for it. This keeps infrequent handlers with deep call
// stacks from growing the reader's stack.
func (c *conn) runOnNewStack(a *api, h wire.RequestHeader, body []byte, frame *buf.Ref) {
	var wg sync.WaitGroup
	wg.Go(func() { c.run(a, h, body, frame) })
	wg.Wait()
}

// run decodes the body and calls the handler.
func (c *conn) run(a *api, h wire.RequestHeader, body []byte, frame *buf.Ref) {
	k := callPool.Get().(*call)
	*k = call{
		srv: c.srv, conn: c, api: a, version: h.Version, correlationID: h.CorrelationID,
		clientID: h.ClientID, body: body, frame: frame,
	}
	if err := k.decodeBody(); err != nil {
		c.srv.peerLog.Info("malformed request", zap.String("api", a.name), zap.Int16("version", h.Version),
			zap.Stringer("remote", c.addr), zap.Error(err))
		c.srv.metrics.countRejection(rejectMalformed)
		*k = call{}
		callPool.Put(k)
		c.close(errProtocol)
		return
	}
	k.slot, c.used = c.newSlot(), c.used || a.key != keyAPIVersions
	switch {
	case !c.authenticated && !a.preAuth:
		k.replyIllegalState()
	case c.sessionExpired() && a.key != keySASLHandshake && a.key != keySASLAuthenticate && a.key != keyAPIVersions:
		k.abort()
	case !a.preAuth && c.tenantDeleted():
		k.skipResponse()
		c.close(errTenantDeleted)
	default:
		if k.namesBrokers() {
			charged := c.awaitTurn(k.slot)
			defer c.srv.delayedMemory.Release(charged)
		}
		if k.readsLatestMetadata() {
			k.syncMetadata()
		}
		if c.refreshIdentity() {
			a.handle(k)
		} else {
			k.abort()
		}
	}
	*k = call{}
	callPool.Put(k)
}

// decodeBody validates the request body, reserves memory for its decoded form and decodes it into c.req.
func (c *call) decodeBody() error {
	if c.api.raw {
		return nil
	}
	decoded, err := wire.ScanRequest(c.api.key, c.version, c.body)
	if err != nil {
		return err
	}
	if !c.conn.authenticated && decoded > maxUnauthenticatedDecodedBytes {
		return wire.ErrMalformed
	}
	if err := c.srv.requestMemory.Acquire(c.srv.ctx, &c.conn.in.memory, decoded); err != nil {
		return err
	}
	c.req = kmsg.RequestForKey(c.api.key)
	c.req.SetVersion(c.version)
	return c.req.ReadFrom(c.body)
}

// reject logs and counts an unacceptable request and closes the connection without a response.
func (c *conn) reject(reason rejectReason, h wire.RequestHeader) {
	c.srv.metrics.countRejection(reason)
	c.srv.peerLog.Info("request rejected", zap.Stringer("reason", reason), zap.Int16("api_key", h.Key),
		zap.Int16("api_version", h.Version), zap.Stringer("remote", c.addr))
	c.close(errProtocol)
}
