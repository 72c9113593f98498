package kafkaproto

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/errcode"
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
		r.RestOfHeader(&h, false) // the client ID has the same encoding in every version
		c.rejectVersion(a, h)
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
		c.run(c.srv.ctx, a, h, r.Rest(), frame)
		return
	}
	c.uncork() // the handler may be slow, so flush completed responses first
	c.runOnNewStack(a, h, r.Rest(), frame)
}

// clientCheckInterval is how often the reader checks that the client of a slow handler is still connected.
const clientCheckInterval = 100 * time.Millisecond

var (
	errClientGone  = errcode.New(errcode.QuorumTimeout, "the client has closed the connection")
	errRequestTime = errcode.New(errcode.QuorumTimeout,
		"the request took more than a minute: split it into smaller requests")
)

// runOnNewStack calls run on a temporary goroutine and waits for it. This keeps infrequent handlers with deep call
// stacks from growing the reader's stack. It cancels the request if the client disconnects or the time is up.
func (c *conn) runOnNewStack(a *api, h wire.RequestHeader, body []byte, frame *buf.Ref) {
	ctx, cancel := context.WithCancelCause(c.srv.ctx)
	defer cancel(nil)
	done := make(chan struct{})
	c.srv.wg.Go(func() {
		defer close(done)
		c.run(ctx, a, h, body, frame)
	})
	start, ticker := time.Now(), time.NewTicker(clientCheckInterval)
	defer ticker.Stop()
	for {
		select {
		case <-done:
			return
		case now := <-ticker.C:
			if c.clientGone() {
				cancel(errClientGone)
			} else if now.Sub(start) > maxAdminTimeout {
				cancel(errRequestTime)
			}
		}
	}
}

// clientGone reports whether either side has closed the connection. It consumes no input, because requests that the
// client sent before closing, such as Produce with acks=0, must still be handled.
func (c *conn) clientGone() (gone bool) {
	if tcp, ok := tcpOf(c.nc); ok {
		if raw, err := tcp.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { // it fails only after close
				n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: pollClosed}}, 0)
				gone = n > 0
			})
		}
	}
	return gone || c.closed.Load()
}

// run decodes the body and calls the handler.
func (c *conn) run(ctx context.Context, a *api, h wire.RequestHeader, body []byte, frame *buf.Ref) {
	k := callPool.Get().(*call)
	*k = call{
		ctx: ctx, srv: c.srv, conn: c, api: a, version: h.Version, correlationID: h.CorrelationID,
		clientID: h.ClientID, body: body, frame: frame,
	}
	if err := k.decodeBody(); err != nil {
		k.rejectBody(err)
		*k = call{}
		callPool.Put(k)
		return
	}
	k.slot, c.used = c.newSlot(), c.used || a.key != keyAPIVersions
	// An anonymous client is not charged for the requests that may precede SASL authentication, because the connection
	// would then stay charged to the anonymous tenant.
	var overShare error
	if !a.preAuth && c.authenticated && c.identity.Load() == nil {
		overShare = c.chargeTo(c.caller.Owner())
	}
	switch {
	case overShare != nil:
		k.abort()
	case !c.authenticated && !a.preAuth:
		k.replyIllegalState()
	case c.sessionExpired() && a.key != keySASLHandshake && a.key != keySASLAuthenticate && a.key != keyAPIVersions:
		k.abort()
	case !a.preAuth && c.tenantDeleted():
		k.skipResponse()
		c.close(errTenantDeleted)
	default:
		if k.namesBrokers() {
			delayed := c.memory.Load().delayed
			defer delayed.Release(c.awaitTurn(k.slot, delayed))
		}
		if k.readsLatestMetadata() {
			k.syncMetadata()
		}
		if !k.listsState() {
			k.invoke()
		} else if k.withListingSlot(k.invoke) != nil {
			k.abort()
		}
		if k.completed != nil {
			<-k.completed
		}
	}
	*k = call{}
	callPool.Put(k)
}

// invoke calls the handler with the caller's current permissions.
func (c *call) invoke() {
	if c.conn.refreshIdentity() {
		c.api.handle(c)
	} else {
		c.abort()
	}
}

// rejectBody closes the connection because the request could not be decoded or reserved.
func (c *call) rejectBody(err error) {
	switch {
	case errors.Is(err, errRequestTooLarge):
		c.conn.rejectTooLarge(c.api)
	case c.context().Err() != nil:
		c.conn.close(err)
	default:
		c.srv.peerLog.Info("malformed request", zap.String("api", c.api.name), zap.Int16("version", c.version),
			zap.Stringer("remote", c.conn.addr), zap.Error(err))
		c.srv.metrics.countRejection(rejectMalformed)
		c.conn.close(errProtocol)
	}
}

// decodeBody validates the request body, reserves memory for handling it and decodes it into c.req.
func (c *call) decodeBody() error {
	if c.api.key == keyFetch && len(c.body) > maxUnreservedBytes {
		return c.reserve(workingSetFactor * int64(len(c.body))) // for its names and forgotten partitions
	}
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
	if err := c.reserve(workingSetFactor * decoded); err != nil {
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

// rejectVersion closes the connection because of an unsupported request version. The client gets no response and may
// report nothing, so the warning has to identify it.
func (c *conn) rejectVersion(a *api, h wire.RequestHeader) {
	c.srv.metrics.countRejection(rejectUnsupportedAPI)
	c.srv.versionLog.Warn("a client sent an unsupported request version: upgrade it, or change its protocol version",
		zap.String("client_id", auditedName(string(h.ClientID))),
		zap.String("api", a.name), zap.Int16("version", h.Version),
		zap.Int16("oldest_version", a.min), zap.Int16("newest_version", a.max), zap.Stringer("remote", c.addr))
	c.close(errProtocol)
}
