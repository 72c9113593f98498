package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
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

// OrderedHandler is like Handler, but the next request of the connection waits until it returns. It must call respond
// exactly once, at any time and from any goroutine. respond does not block.
type OrderedHandler func(ctx context.Context, from *Conn, request []byte, respond func([]byte))

// Handle serves each request for service in its own goroutine. stop removes the service, closes its connections and
// waits for h to return. Close does the same for all services.
func (t *Transport) Handle(service string, h Handler) (stop func()) {
	var running sync.WaitGroup
	stopReading := t.HandleOrdered(service,
		func(ctx context.Context, from *Conn, request []byte, respond func([]byte)) {
			running.Add(1)
			t.wg.Go(func() {
				defer running.Done()
				respond(h(ctx, from, request))
			})
		})
	return func() {
		stopReading()
		running.Wait()
	}
}

// HandleOrdered is like Handle, but calls h in the order in which the requests of a connection were sent.
func (t *Transport) HandleOrdered(service string, h OrderedHandler) (stop func()) {
	ctx, cancel := context.WithCancel(t.ctx)
	var conns sync.WaitGroup
	t.setService(service, func(c *Conn) {
		defer func() { _ = c.Close() }()
		t.mu.Lock() // orders Add before Wait
		open := ctx.Err() == nil
		if open {
			conns.Add(1)
			defer conns.Done()
		}
		t.mu.Unlock()
		if open {
			t.serveRequests(ctx, c, h)
		}
	})
	return sync.OnceFunc(func() {
		cancel()
		t.setService(service, nil)
		conns.Wait()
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

func (t *Transport) serveRequests(ctx context.Context, c *Conn, h OrderedHandler) {
	ctx, cancel := context.WithCancel(ctx)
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
		h(reqCtx, c, req.body, func(body []byte) {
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
