package kafkaproto

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// handler handles one request. The connection's reader waits for it, so a handler that blocks delays only that
// connection. A handler must call exactly one of reply, replyThenClose and skipResponse, or hand its slot to a
// delayedRequest.
type handler func(c *call)

// maxThrottle is the longest that a connection is muted, which is well below the request timeouts of clients.
const maxThrottle = 5 * time.Second

// call is the state of a request while its handler runs. A handler must not retain the call or any slice that points
// into frame: body, clientID and every []byte in req. The strings in req are copies.
type call struct {
	ctx           context.Context //nolint:containedctx // scoped to the request
	srv           *Server
	conn          *conn
	api           *api
	slot          *slot // receives the response
	version       int16
	correlationID int32
	clientID      []byte       // nil if null; points into frame
	body          []byte       // the bytes after the request header; points into frame
	frame         *buf.Ref     // the reference-counted request buffer
	req           kmsg.Request // the decoded body; nil for raw APIs
	failure       errcode.Kind // the first error in the response, for the request metric
	denied        bool         // the response has an authorization error
	group         string       // the last group that the request named, for the audit log
	synced        bool         // syncMetadata has run
	waitStart     time.Time    // when the handler first waited for other nodes

	needed, reserved int64         // the handler's estimated memory, and the part of it that is charged; see reserve
	completed        chan struct{} // if set, the reader waits for it after the handler; see deferResponse
}

// context returns a context that is canceled when the server closes and, except for Produce and Fetch, when the client
// has gone or the request has taken too long. Handlers must use it for all blocking operations.
func (c *call) context() context.Context { return c.ctx }

// caller returns the identity of the client. It points to the zero Caller before authentication.
func (c *call) caller() *Caller { return c.conn.currentCaller() }

// image returns the current cluster metadata. If the caller's tenant has been deleted, it returns an empty image, so
// that the closing connection cannot see a new tenant with the same name.
func (c *call) image() *metadata.Image {
	img := c.srv.backend.Image()
	if caller := c.caller(); caller.Authenticated() && !img.HasTenant(caller.Tenant, caller.Incarnation) {
		return metadata.NewImage(img.Defaults())
	}
	return img
}

// errorCode returns the Kafka error code for err in this API version, or 0 for nil. It records the error for the
// request metric.
func (c *call) errorCode(err error) int16 {
	if err == nil {
		return 0
	}
	if errcode.IsSensitive(err) {
		c.srv.peerLog.Warn("request failed", zap.Error(err))
	}
	return c.kindCode(errcode.Of(err))
}

// kindCode is like errorCode but takes an error kind.
func (c *call) kindCode(k errcode.Kind) int16 {
	if k == errcode.OK {
		return 0
	}
	if c.failure == errcode.OK {
		c.failure = k
	}
	c.denied = c.denied || isDenial(k.Kafka())
	return wireCode(k, c.api.key, c.version)
}

// errorFields returns the ErrorCode and ErrorMessage response fields for err, or 0 and nil if err is nil.
func (c *call) errorFields(err error) (int16, *string) {
	if err == nil {
		return 0, nil
	}
	return c.errorCode(err), new(errcode.ClientMessage(err))
}

// groupErrorFields is like errorFields, but names the group in an error about its existence, type or size. Kafka's
// tools print the message without any context.
func (c *call) groupErrorFields(group string, err error) (int16, *string) {
	code, message := c.errorFields(err)
	switch errcode.Of(err) {
	case errcode.GroupIDNotFound, errcode.NonEmptyGroup, errcode.GroupMaxSizeReached:
		return code, new(fmt.Sprintf("group %.255q: %s", group, *message))
	default:
		return code, message
	}
}

// emptyResponse returns a new response of the request's type and version. Handlers must set every field whose kmsg
// default has a meaning on the wire, such as a nil slice that encodes as null.
func (c *call) emptyResponse() kmsg.Response {
	resp := c.req.ResponseKind()
	resp.SetVersion(c.version)
	return resp
}

// reply sends resp, which must have the request's version. The handler must not use c afterwards.
func (c *call) reply(resp kmsg.Response) {
	c.auditResponse(resp)
	size := max(maxResponseHeaderBytes+maxEncodedBytes(reflect.ValueOf(resp)), initialResponseBytes)
	r := newResponse()
	if !c.conn.admitResponse(c.api, r, size) {
		r.release()
		c.skipResponse()
		return
	}
	r.head = slices.Grow(r.head, int(size))
	r.begin(c.correlationID, c.api, c.version)
	encoded := resp.AppendTo(r.head)
	if encoded == nil {
		// kmsg does not encode a field that is too long for its length prefix.
		r.release()
		c.failure = errcode.Internal
		c.srv.peerLog.Warn("closing a connection whose response has a string of more than 32767 bytes",
			zap.String("api", c.api.name), zap.Stringer("remote", c.conn.addr))
		c.abort()
		return
	}
	r.head = encoded
	c.finish(r)
}

// replyThenClose is like reply, but closes the connection once the response has been written.
func (c *call) replyThenClose(resp kmsg.Response) {
	c.conn.draining.Store(true)
	c.reply(resp)
}

// finish queues an encoded response for writing.
func (c *call) finish(r *response) {
	c.recordMetric()
	c.conn.complete(c.slot, r)
}

// skipResponse completes the request without sending a response.
func (c *call) skipResponse() {
	c.recordMetric()
	c.conn.complete(c.slot, nil)
}

// abort closes the connection without a response. It is used when no Kafka error code applies.
func (c *call) abort() {
	c.skipResponse()
	c.conn.close(errProtocol)
}

// abortMalformed logs and counts a request body that failed to decode, and closes the connection.
func (c *call) abortMalformed() {
	c.failure = errcode.InvalidRequest
	c.srv.metrics.countRejection(rejectMalformed)
	c.srv.peerLog.Info("malformed request", zap.String("api", c.api.name), zap.Int16("version", c.version),
		zap.Stringer("remote", c.conn.addr))
	c.abort()
}

// throttle mutes the connection for d, up to maxThrottle, and returns the response's throttle_time_ms (KIP-124,
// KIP-219).
func (c *call) throttle(d time.Duration) int32 {
	if d <= 0 {
		return 0
	}
	c.conn.mute(min(d, maxThrottle))
	return throttleMillis(d)
}

// throttleMillis converts d to a throttle_time_ms value.
func throttleMillis(d time.Duration) int32 {
	if d <= 0 {
		return 0
	}
	return int32(max(min(d, maxReportedThrottle).Milliseconds(), 1))
}

func (c *call) recordMetric() { c.srv.metrics.countRequest(c.api, c.failure) }
