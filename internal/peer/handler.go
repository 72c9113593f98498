package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/stall"
)

// A connection is not read while its requests in flight exceed these limits.
const (
	maxInFlight      = 1024
	maxInFlightBytes = 16 << 20
)

// Handler serves one request, whose body it owns. ctx is done when the caller's context is or the connection
// closes. The response must not be modified afterward. It must not exceed MaxMessageBytes.
type Handler func(ctx context.Context, from *Conn, request []byte) []byte

// Handle serves each request for service in its own goroutine, until the Transport is closed.
func (t *Transport) Handle(service string, h Handler) {
	// Each service has its own memory, so that a full one cannot stop another that it waits for.
	sharedBytes := t.sharedRequestBytes()
	shared := semaphore.NewWeighted(sharedBytes)
	t.setService(service, func(c *Conn) {
		defer func() { _ = c.Close() }()
		t.serveRequests(c, h, &requestMemory{
			conn: stall.RenewDeadlines(c), budget: t.opts.Memory,
			own: semaphore.NewWeighted(ownRequestBytes), shared: shared, sharedBytes: sharedBytes,
		})
	})
}

// response holds its request's share of the in-flight limit until it is written.
type response struct {
	message
	written func()
}

func (r response) write(w io.Writer) error {
	defer r.written()
	return r.message.write(w)
}

func (t *Transport) serveRequests(c *Conn, h Handler, memory *requestMemory) {
	ctx, cancel := context.WithCancel(t.ctx)
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	responses := make(chan response, maxInFlight)
	unsent := t.opts.Memory.Child(budget.Unlimited) // the responses that wait for the writer
	var running sync.WaitGroup
	defer func() {
		cancel()
		_ = c.Close()
		running.Wait()
		unsent.Release(unsent.Used())
	}()
	running.Go(func() {
		defer cancel()
		_ = writeLoop(c, responses, ctx.Done()) // the caller reports the lost connection
	})
	var requests runningRequests
	inFlight := semaphore.NewWeighted(maxInFlightBytes)
	for {
		var weight int64
		var release func()
		req, err := readMessage(memory.conn, MaxMessageBytes, func(size int64) (err error) {
			// Wait for this connection's own limit first, so that no shared memory is held meanwhile.
			weight = min(max(size, maxInFlightBytes/maxInFlight), maxInFlightBytes)
			if err = inFlight.Acquire(ctx, weight); err == nil {
				release, err = memory.acquire(ctx, size)
			}
			return err
		})
		if errors.Is(err, ErrMalformed) {
			t.reportRejection(c, err)
		}
		if err != nil {
			if release != nil {
				release()
			}
			return
		}
		memory.arrived()
		serve := requests.start(ctx, c, h, req)
		t.metrics.requests.Inc()
		t.metrics.received.Inc()
		running.Go(func() {
			body := serve()
			release() // not after the write, which a paused caller can delay
			t.metrics.requests.Dec()
			unsent.Charge(int64(len(body)))
			responses <- response{message{id: req.id, body: body}, func() {
				unsent.Release(int64(len(body)))
				inFlight.Release(weight)
			}}
		})
	}
}

func requestContext(ctx context.Context, req message) (context.Context, context.CancelFunc) {
	if req.timeoutMs == 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, time.Duration(req.timeoutMs)*time.Millisecond)
}

func checkSize(body []byte) error {
	if len(body) > MaxMessageBytes {
		return fmt.Errorf("peer message of %d bytes exceeds the limit of %d", len(body), MaxMessageBytes)
	}
	return nil
}
