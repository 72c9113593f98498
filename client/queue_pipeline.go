package client

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/felixlog/felix/felixproto/wire"
)

const (
	// maxPipelinedUpdates limits the updates of one write. The server executes the requests of a stream one at a time,
	// and each can wait for a commit, so a claim would expire at the end of a long line.
	maxPipelinedUpdates = 4
	// These limit a connection's streams, beyond the first of each updateClass, that are used for less than a full
	// write. Over TCP, each is a socket.
	maxExtraUpdateStreamsQUIC = 64
	maxExtraUpdateStreamsTCP  = 3
)

// updatePipelines sends a connection's job updates, which are the queue requests that change one job and have no batch
// form. A worker can have hundreds in flight, so a few of them share each pooled stream.
type updatePipelines struct {
	mu           sync.Mutex                     // acquired before Client.mu
	backlogs     map[updateClass]*updateBacklog // a class has an entry while it has a sender
	extraSenders int                            // beyond the first of each class
}

// updateClass identifies the updates that may share a stream. An unavailable shard must not delay other shards, and an
// extension must not wait for the log writes of nacks.
type updateClass struct {
	stream      wire.StreamScope
	shard       uint32
	messageType string
}

// updateBacklog holds the unsent updates of a class.
type updateBacklog struct {
	unsent  []*jobUpdate
	senders int
}

// jobUpdate is a request and its result.
type jobUpdate struct {
	ctx     context.Context //nolint:containedctx // of the caller, which waits for done
	request wire.Message

	done     chan struct{}
	response wire.Message // valid once done is closed, like err
	err      error
}

func (u *jobUpdate) complete(response wire.Message, err error) {
	u.response, u.err = response, err
	close(u.done)
}

// classifyUpdate returns the class of m, and whether m is a job update. A plain ack is not, because Queue.Ack already
// sends only one batch at a time.
func classifyUpdate(m wire.Message) (updateClass, bool) {
	switch m.(type) {
	case *wire.GroupExtend, *wire.GroupNack, *wire.GroupDeadLetter, *wire.GroupCancel, *wire.GroupRedrive,
		*wire.GroupDiscard, checkedAck, unbatchedAck:
		scope := m.(wire.GroupRequest).Scope()
		return updateClass{scope.StreamScope, scope.Shard, wire.TypeOf(m)}, true
	}
	return updateClass{}, false
}

// roundTrip sends m and returns the response. If ctx ends, m may still take effect.
func (p *updatePipelines) roundTrip(
	ctx context.Context, cn *conn, class updateClass, m wire.Message,
) (wire.Message, error) {
	u := &jobUpdate{ctx: ctx, request: m, done: make(chan struct{})}
	if err := p.enqueue(cn, class, u); err != nil {
		return nil, err
	}
	select {
	case <-u.done:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if u.err != nil && ctx.Err() != nil {
		return nil, context.Cause(ctx) // the sender's error does not say why the caller gave up
	}
	return u.response, u.err
}

// enqueue adds u to the unsent updates, and starts a sender if the limit allows or they fill a write.
func (p *updatePipelines) enqueue(cn *conn, class updateClass, u *jobUpdate) error {
	limit := maxExtraUpdateStreamsQUIC
	if cn.tcp {
		limit = maxExtraUpdateStreamsTCP
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	q, sending := p.backlogs[class]
	// A full write always gets its own sender, so that the wait of an update does not grow with the number in flight.
	if sending && p.extraSenders >= limit && (len(q.unsent)+1)%maxPipelinedUpdates != 0 {
		q.unsent = append(q.unsent, u)
		return nil
	}
	cn.c.mu.Lock()
	defer cn.c.mu.Unlock()
	if cn.c.closed {
		return ErrClosed
	}
	if p.backlogs == nil {
		p.backlogs = map[updateClass]*updateBacklog{}
	}
	if sending {
		p.extraSenders++
	} else {
		q = &updateBacklog{}
		p.backlogs[class] = q
	}
	q.unsent = append(q.unsent, u)
	q.senders++
	cn.c.wg.Go(func() { p.sendAll(cn, class) })
	return nil
}

// sendAll sends the updates of a class until none remains.
func (p *updatePipelines) sendAll(cn *conn, class updateClass) {
	for {
		if cn.tcp {
			runtime.Gosched() // let runnable callers join the batch, which may save a socket
		}
		batch := p.nextBatch(class)
		if len(batch) == 0 {
			return
		}
		unsent, err := sendUpdates(cn, batch)
		if err != nil && p.handOver(class, unsent) {
			return
		}
		for _, u := range unsent {
			u.complete(nil, &notSentError{err})
		}
	}
}

// notSentError is the error of a request that has certainly not reached the server, and so may be repeated.
type notSentError struct{ error }

func (e *notSentError) Unwrap() error { return e.error }

// handOver leaves updates to the other senders of their class, and reports whether there is one. The caller must then
// exit. A server that rejects further sockets still serves those that it has accepted.
func (p *updatePipelines) handOver(class updateClass, updates []*jobUpdate) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	q := p.backlogs[class]
	if q.senders == 1 {
		return false
	}
	q.unsent = slices.Insert(q.unsent, 0, updates...)
	q.senders--
	p.extraSenders--
	return true
}

// nextBatch removes the oldest unsent updates. If there are none, the sender must exit.
func (p *updatePipelines) nextBatch(class updateClass) (batch []*jobUpdate) {
	p.mu.Lock()
	defer p.mu.Unlock()
	q := p.backlogs[class]
	// A caller that has given up may already be repeating its request.
	q.unsent = slices.DeleteFunc(q.unsent, func(u *jobUpdate) bool { return u.ctx.Err() != nil })
	if n := min(len(q.unsent), maxPipelinedUpdates); n > 0 {
		batch = slices.Clone(q.unsent[:n])
		q.unsent = slices.Delete(q.unsent, 0, n)
		return batch
	}
	if q.senders--; q.senders == 0 {
		delete(p.backlogs, class)
	} else {
		p.extraSenders--
	}
	return nil
}

// sendUpdates completes the updates of batch, using an idle or new stream of cn. If it cannot open one, it returns the
// updates that the server has not executed.
func sendUpdates(cn *conn, batch []*jobUpdate) (unsent []*jobUpdate, _ error) {
	// Resetting the stream would leave the outcome of all updates unknown, so it waits until no caller is left.
	ctx, cancel := context.WithCancel(cn.c.ctx)
	defer cancel()
	var callers atomic.Int64
	callers.Store(int64(len(batch)))
	for _, u := range batch {
		defer context.AfterFunc(u.ctx, func() {
			if callers.Add(-1) == 0 {
				cancel()
			}
		})()
	}
	if s := cn.streams.get(); s != nil {
		if batch = exchangeUpdates(ctx, s, batch, true); len(batch) == 0 {
			return nil, nil
		}
	}
	rs, err := cn.openStream(ctx, streamOptions{flags: defaultFlags, features: defaultFeatures})
	if err != nil {
		return batch, err
	}
	exchangeUpdates(ctx, cn.streams.adopt(rs), batch, false)
	return nil, nil
}

// exchangeUpdates writes the requests of batch and completes each with its response. It then returns s to the pool or
// closes it. If s is reused, the updates that were rejected because of its token are returned instead of completed.
func exchangeUpdates(ctx context.Context, s *pooledStream, batch []*jobUpdate, reused bool) (resend []*jobUpdate) {
	var frames []byte
	sent := make([]*jobUpdate, 0, len(batch))
	for _, u := range batch {
		if err := s.checkSupport(u.request); err != nil {
			u.complete(nil, err)
			continue
		}
		frames, sent = wire.AppendMessage(frames, u.request), append(sent, u)
	}
	stop := s.abortOnDone(ctx)
	_ = s.writeRequest(ctx, frames) // if the server has stopped reading, its response has the reason
	var (
		response wire.Message
		err      error
		rejected bool
	)
	for _, u := range sent {
		// After these responses the server executes no later request, so they apply to the remaining updates too.
		if err == nil && !isDraining(response) && !isRevoked(response) {
			response, err = s.readMessage(ctx)
		}
		if _, ok := response.(*wire.Error); ok {
			rejected = true
		}
		if reused && hasStaleToken(response) {
			resend = append(resend, u)
		} else {
			u.complete(response, err)
		}
	}
	s.cn.streams.release(s, stop() && err == nil && !rejected)
	return resend
}
