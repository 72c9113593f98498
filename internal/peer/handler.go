package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"golang.org/x/sync/semaphore"
)

// A connection is not read while its requests in flight exceed these limits.
const (
	maxInFlight      = 1024
	maxInFlightBytes = 16 << 20
)

// Handler serves one request, whose body it owns. ctx is done when the caller's deadline passes or the connection
// closes. The response must not be modified afterward. It must not exceed MaxMessageBytes.
type Handler func(ctx context.Context, from *Conn, request []byte) []byte

// Handle serves each request for service in its own goroutine, until the Transport is closed.
func (t *Transport) Handle(service string, h Handler) {
	t.setService(service, func(c *Conn) {
		defer func() { _ = c.Close() }()
		t.serveRequests(c, h)
	})
}

// response holds its request's share of the in-flight limit until it is written.
type response struct {
	message
	inFlight *semaphore.Weighted
	weight   int64
}

func (r response) write(w io.Writer) error {
	defer r.inFlight.Release(r.weight)
	return r.message.write(w)
}

func (t *Transport) serveRequests(c *Conn, h Handler) {
	ctx, cancel := context.WithCancel(t.ctx)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	responses := make(chan response, maxInFlight)
	t.wg.Go(func() {
		defer cancel()
		_ = writeLoop(c, responses, ctx.Done()) // the caller reports the lost connection
	})
	inFlight := semaphore.NewWeighted(maxInFlightBytes)
	for {
		req, err := readMessage(c, MaxMessageBytes)
		if errors.Is(err, ErrMalformed) {
			t.reportRejection(c, err)
		}
		weight := int64(min(max(len(req.body), maxInFlightBytes/maxInFlight), maxInFlightBytes))
		if err != nil || inFlight.Acquire(ctx, weight) != nil {
			return
		}
		reqCtx, finish := requestContext(ctx, req)
		t.metrics.requests.Inc()
		t.metrics.received.Inc()
		t.wg.Go(func() {
			body := h(reqCtx, c, req.body)
			finish()
			t.metrics.requests.Dec()
			responses <- response{message{id: req.id, body: body}, inFlight, weight}
		})
	}
}

func requestContext(ctx context.Context, req message) (context.Context, context.CancelFunc) {
	if req.timeoutMs == 0 {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, time.Duration(req.timeoutMs)*time.Millisecond)
}

func checkSize(body []byte) error {
	if len(body) > MaxMessageBytes {
		return fmt.Errorf("peer message of %d bytes exceeds the limit of %d", len(body), MaxMessageBytes)
	}
	return nil
}
