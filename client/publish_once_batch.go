package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
)

const (
	// maxOnceRequests is the number of a shard's requests in flight from which further records wait and share one. With
	// fewer, a record would often wait for the commit of another.
	maxOnceRequests = 4
	// maxSharedRecordBytes is the size from which a record gains little from sharing a request.
	maxSharedRecordBytes = 8 << 10
	maxOnceRequestBytes  = 128 << 10
)

// onceSender sends a connection's PublishOnce requests. Like jobUpdater, it works below retries and redirects.
type onceSender struct {
	lanes laneSet

	mu     sync.Mutex // a leaf lock
	queues map[onceClass]*onceQueue
}

// onceClass identifies the records that may share a request.
type onceClass struct {
	scope         wire.StreamScope
	shard, shards wire.Opt[uint32]
}

// onceQueue exists while its class has a request in flight.
type onceQueue struct {
	requests int
	unsent   []*onceRecord
}

// onceRecord is one caller's part of a shared request.
type onceRecord struct {
	ctx        context.Context //nolint:containedctx // of the caller, which waits for done
	id, record []byte

	done     chan struct{}
	response wire.Message // as for a request of its own; valid once done is closed, like err and shared
	err      error
	shared   bool
}

// publishOnce sends m, which has one record. If ctx ends, the record may still be stored.
func (cn *conn) publishOnce(ctx context.Context, m *wire.PublishOnce) (wire.Message, error) {
	if len(m.Records[0]) > maxSharedRecordBytes {
		return cn.sendOnce(ctx, m)
	}
	class := onceClass{m.StreamScope, m.Shard, m.Shards}
	r := cn.once.enqueue(ctx, class, m)
	if r == nil {
		defer cn.passOnceTurn(class)
		return cn.sendOnce(ctx, m)
	}
	select {
	case <-r.done:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	// Another record may have caused the rejection, as with a delay that is too long.
	if failure, ok := r.response.(*wire.Error); ok && r.shared {
		if err := responseError(failure); !Retryable(err) && !errors.Is(err, ErrOutcomeUnknown) {
			return cn.sendOnce(ctx, m)
		}
	}
	return r.response, r.err
}

// enqueue adds the record of m to the unsent ones. It returns nil if the caller has a turn to send m itself, which it
// must then pass on.
func (s *onceSender) enqueue(ctx context.Context, class onceClass, m *wire.PublishOnce) *onceRecord {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.queues[class]
	if q == nil {
		if q = new(onceQueue); s.queues == nil {
			s.queues = map[onceClass]*onceQueue{}
		}
		s.queues[class] = q
	}
	if q.requests < maxOnceRequests {
		q.requests++
		return nil
	}
	r := &onceRecord{ctx: ctx, id: m.IDs[0], record: m.Records[0], done: make(chan struct{})}
	q.unsent = append(q.unsent, r)
	return r
}

// next removes the oldest unsent records. If there are none, the caller's turn has ended.
func (s *onceSender) next(class onceClass) []*onceRecord {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.queues[class]
	// The record of a caller that has given up could arrive after the shard has forgotten its first attempt.
	q.unsent = slices.DeleteFunc(q.unsent, func(r *onceRecord) bool { return r.ctx.Err() != nil })
	n := 0
	for bytes := 0; n < min(len(q.unsent), wire.MaxOnceRecords) && bytes < maxOnceRequestBytes; n++ {
		bytes += len(q.unsent[n].id) + len(q.unsent[n].record)
	}
	if n == 0 {
		if q.requests--; q.requests == 0 {
			delete(s.queues, class)
		}
	}
	batch := q.unsent[:n]
	q.unsent = q.unsent[n:]
	return batch
}

// passOnceTurn sends the unsent records of class in the background, so that the caller can return.
func (cn *conn) passOnceTurn(class onceClass) {
	if batch := cn.once.next(class); len(batch) > 0 {
		// This fails only if the client is closed, which also ends the context of each caller.
		_ = cn.updates.startSender(func() {
			for ; len(batch) > 0; batch = cn.once.next(class) {
				cn.sendShared(class, batch)
			}
		})
	}
}

// sendShared completes the records of batch.
func (cn *conn) sendShared(class onceClass, batch []*onceRecord) {
	m := &wire.PublishOnce{StreamScope: class.scope, RequestID: cn.c.requestID(), Shard: class.shard, Shards: class.shards}
	for _, r := range batch {
		m.IDs, m.Records = append(m.IDs, r.id), append(m.Records, r.record)
	}
	// One caller that gives up must not fail the others.
	ctx, cancel := cn.c.requestContext(context.Background())
	defer cancel()
	response, err := cn.sendOnce(ctx, m)
	for i, r := range batch {
		r.response, r.err, r.shared = response, err, len(batch) > 1 // a redirect or an error applies to each record
		if ok, stored := response.(*wire.PublishOnceOK); stored {
			r.response = resultOf(ok, i)
		}
		close(r.done)
	}
}

// resultOf returns the response that record i would have got in a request of its own.
func resultOf(ok *wire.PublishOnceOK, i int) wire.Message {
	if f := ok.Results[i].Failure; f.Set {
		return &wire.Error{Failure: f.Value}
	}
	return &wire.PublishOnceOK{Shard: ok.Shard, Results: ok.Results[i : i+1]}
}

// sendOnce sends m on a pipelined stream. A PublishOnceOK has a result for each record.
func (cn *conn) sendOnce(ctx context.Context, m *wire.PublishOnce) (wire.Message, error) {
	// This makes the server respond in the order of the requests.
	const features = defaultFeatures | wire.FeaturePublishPipeline
	call := cacheCall{
		callClass{scope: wire.CacheScope{Namespace: m.Namespace, Cache: m.Stream}, shard: int(m.Shard.Value)},
		wire.AppendMessage(nil, m), time.Now().Add(cn.c.cfg.RequestTimeout),
	}
	lanes := &cn.once.lanes
	lanes.calls.Add(1)
	defer lanes.calls.Add(-1)
	resp, err := lanes.roundTrip(ctx, cn, &call, features, true)
	if ok, stored := resp.(*wire.PublishOnceOK); stored && (ok.RequestID != m.RequestID || len(ok.Results) != len(m.IDs)) {
		return nil, fmt.Errorf("%w: a response to another request", ErrProtocol)
	}
	// A shutdown or a revocation ends the stream with one error for all requests, of which some may have been applied.
	if _, rejected := errors.AsType[*Error](err); rejected && !errors.As(err, new(*notSentError)) {
		err = &outcomeUnknownError{err}
	}
	return resp, err
}
