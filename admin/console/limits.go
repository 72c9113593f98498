package console

import (
	"context"
	"io"
	"net/http"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/stall"
)

// transferStall is the speed that a download or form must keep while another is waiting for its slot.
var transferStall = stall.Policy{Window: 2 * time.Second, MinBytes: 512 << 10}

// newSlots returns a semaphore that is fair between tenants and users. A tenant gets three quarters of its n slots,
// and a user half.
func newSlots(n int64) *budget.Pool {
	return budget.NewPool(budget.New(n), budget.PoolOptions{TenantPercent: 75, Stall: transferStall})
}

// owner returns the account of the user, across its sessions.
func (r *request) owner() budget.Owner {
	return budget.Owner{Tenant: r.session.tenant, User: r.session.principal}
}

// acquireRead waits until the node has capacity for a read of records.
func (r *request) acquireRead(ctx context.Context) (release func(), err error) {
	slots, slot := r.console.reads, &budget.Reservation{Owner: r.owner()}
	return func() { slots.Release(slot) }, slots.Acquire(ctx, slot, 1)
}

// acquireParser waits until the node has capacity to parse a schema, and to encode a value with it. A tenant has one
// such slot, so the caller must not wait for the network or for another slot before it calls release.
func (r *request) acquireParser(ctx context.Context) (release func(), err error) {
	slots, slot := r.console.parsers, &budget.Reservation{Owner: r.owner()}
	if err := slots.Acquire(ctx, slot, 1); err != nil {
		return nil, errRegistryUnavailable
	}
	return func() { slots.Release(slot) }, nil
}

// acquireTransfer waits until the node has capacity for a download or a large form. Until release is called, the
// request is interrupted if its browser stalls while another request is waiting.
func (r *request) acquireTransfer() (release func(), err error) {
	return r.acquireTransferIn(r.console.transfers)
}

// acquireTransferIn is like acquireTransfer for the given slots.
func (r *request) acquireTransferIn(slots *budget.Pool) (release func(), err error) {
	stalled, onStall := context.WithCancel(context.Background())
	t := &transfer{ResponseWriter: r.writer, ReadCloser: r.http.Body}
	t.slot.Owner, t.slot.OnStall = r.owner(), onStall
	if err := slots.Acquire(r.ctx, &t.slot, 1); err != nil {
		return nil, err
	}
	interrupted := make(chan struct{})
	stop := context.AfterFunc(stalled, func() { // setting a deadline can block, which OnStall must not
		defer close(interrupted)
		r.reject("a stalled download or form was interrupted, because another is waiting")
		w, past := http.NewResponseController(t.ResponseWriter), time.Unix(1, 0)
		_, _ = w.SetReadDeadline(past), w.SetWriteDeadline(past) // they fail only if the connection is closed
	})
	r.writer, r.http.Body = t, t
	return func() {
		slots.Release(&t.slot)
		if !stop() {
			<-interrupted // the writer must not be used after the handler has returned
		}
	}, nil
}

// inTransfer reports whether the request has acquired a transfer.
func (r *request) inTransfer() bool {
	_, ok := r.writer.(*transfer)
	return ok
}

// reject counts and logs that a limit has stopped the request.
func (r *request) reject(message string) {
	r.console.metrics.rejected.WithLabelValues(rejectLimit).Inc()
	r.console.rejections.Warn(message,
		zap.String("tenant", r.session.tenant), zap.String("principal", r.session.principal))
}

// transfer wraps the body and the response of a request, and reports their progress to the request's slot.
type transfer struct {
	http.ResponseWriter
	io.ReadCloser
	slot budget.Reservation
}

// Unwrap supports http.ResponseController.
func (t *transfer) Unwrap() http.ResponseWriter { return t.ResponseWriter }

func (t *transfer) Read(b []byte) (int, error) { return t.track(t.ReadCloser.Read, b) }

func (t *transfer) Write(b []byte) (written int, err error) {
	const chunkBytes = 32 << 10 // progress is visible only between writes
	for chunk := range slices.Chunk(b, chunkBytes) {
		n, err := t.track(t.ResponseWriter.Write, chunk)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

func (t *transfer) track(move func([]byte) (int, error), b []byte) (int, error) {
	t.slot.Transferring.Store(true)
	defer t.slot.Transferring.Store(false)
	n, err := move(b)
	t.slot.Progress.Add(int64(n))
	return n, err
}
