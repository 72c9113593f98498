package client

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"iter"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/await"
)

// WatchOptions configures Cache.Watch.
type WatchOptions struct {
	// Prefix watches every key that starts with the given key.
	Prefix bool
	// Current delivers the current values before any changes.
	Current bool
}

// CacheEventKind is the type of a CacheEvent.
type CacheEventKind string

const (
	// CachePut reports a key's new or current value.
	CachePut CacheEventKind = "put"
	// CacheDelete reports that a key was deleted or has expired.
	CacheDelete CacheEventKind = "delete"
	// CacheReady is delivered once, when the watch covers all shards and has delivered any current values.
	CacheReady CacheEventKind = "ready"
	// CacheReset means that the watch could not resume where it was interrupted, because changes were compacted
	// or the server has lost some. Discard the keys received from Shard; its current values follow.
	CacheReset CacheEventKind = "reset"
)

// CacheEvent is one notification from a watch.
type CacheEvent struct {
	Kind    CacheEventKind
	Shard   uint32
	Key     string
	Value   []byte
	Offset  int64     // position in the shard
	Version int64     // for a put, the version to pass to PutIf or DeleteIf
	Expires time.Time // zero if the value never expires
}

// rewatchDelay is the pause before an interrupted watch is resumed.
const rewatchDelay = 50 * time.Millisecond

// Watch iterates over the changes to a key or prefix of a durable cache, in order within each shard. It resumes after
// connection failures without gaps or repeats. The watch ends when the loop exits or after it yields an error, such
// as that of ctx.
func (c *Cache) Watch(ctx context.Context, key string, opts WatchOptions) iter.Seq2[CacheEvent, error] {
	return func(yield func(CacheEvent, error) bool) {
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, fail := context.WithCancelCause(ctx)
		defer fail(nil)
		defer context.AfterFunc(c.c.ctx, func() { fail(ErrClosed) })()
		requests, err := c.watchRequests(ctx, key, opts)
		if err != nil {
			fail(err)
		}
		events := make(chan CacheEvent)
		for _, request := range requests {
			w := &shardWatch{c: c.c, request: request, events: events}
			wg.Go(func() { fail(w.run(ctx)) })
		}
		for starting := len(requests); ; {
			select {
			case <-ctx.Done():
				yield(CacheEvent{}, context.Cause(ctx))
				return
			case e := <-events:
				if e.Kind == CacheReady {
					starting--
				}
				if (e.Kind != CacheReady || starting == 0) && !yield(e, nil) {
					return
				}
			}
		}
	}
}

// watchRequests returns one request for each shard that can hold a matching key.
func (c *Cache) watchRequests(ctx context.Context, key string, opts WatchOptions) ([]wire.CacheWatch, error) {
	if !utf8.ValidString(key) {
		return nil, errInvalidKey
	}
	view, err := c.shardsView(ctx)
	if err != nil {
		return nil, err
	}
	m := wire.CacheWatch{CacheScope: c.scope, Retained: opts.Current, History: wire.Some("")}
	if !opts.Prefix {
		m.Key, m.Shard = wire.Some(key), wire.Some(wire.ShardOf([]byte(key), view.Shards, view.Routing))
		return []wire.CacheWatch{m}, nil
	}
	requests := make([]wire.CacheWatch, view.Shards)
	for i := range requests {
		m.Prefix, m.Shard = wire.Some(key), wire.Some(uint32(i))
		requests[i] = m
	}
	return requests, nil
}

// shardWatch follows one shard across reconnections.
type shardWatch struct {
	c              *Client
	request        wire.CacheWatch // resumes after the last delivered event
	events         chan<- CacheEvent
	started, ready bool
	leaderHint     string // address from the last redirect; used for one attempt
}

func (w *shardWatch) run(ctx context.Context) error {
	for b := w.c.newBackoff(); ; {
		before, start := w.request.FromOffset, time.Now()
		err := w.follow(ctx)
		if w.request.FromOffset != before || time.Since(start) > w.c.cfg.BackoffMax {
			b = w.c.newBackoff()
		}
		if redirect, ok := errors.AsType[*notLeaderError](err); ok {
			if w.leaderHint, err = w.c.redirectAddr(map[string]bool{}, redirect.node, redirect.addr); err == nil {
				err = &Error{Code: CodeNotLeader, Class: ClassRedirect}
			}
		}
		switch {
		case err == nil:
			err = await.Sleep(ctx, rewatchDelay)
		case shouldRetry(err, true) && !errors.Is(err, ErrNotFound): // a re-created cache has unrelated offsets
			w.c.maybeFailOver(err)
			err = b.wait(ctx, err)
		}
		if err != nil {
			return err
		}
	}
}

// follow opens the watch and delivers events until it is interrupted.
func (w *shardWatch) follow(ctx context.Context) error {
	cn, err := w.c.connectAny(ctx, w.leaderHint, roleEvents, 0)
	w.leaderHint = ""
	if err != nil {
		return err
	}
	id, streams := cn.awaitEventStream()
	w.request.SubscriptionID = wire.Some(id)
	started, err := expect[*wire.CacheWatchStarted](cn.roundTrip(ctx, &w.request))
	var q transport.ReceiveStream
	if err == nil {
		select {
		case q = <-streams:
		case <-ctx.Done():
		case <-cn.q.Context().Done():
		case <-time.After(helloTimeout):
		}
	}
	if q == nil {
		cn.cancelAwait(id, streams)
		if cursor, ok := errors.AsType[*CursorError](err); ok && cursor.Reason == string(wire.CursorDiverged) {
			// Lost changes cannot be undone one by one, so start again from the current values.
			w.request.FromOffset, w.request.Retained = wire.Opt[uint64]{}, true
			return nil
		}
		return err
	}
	defer q.CancelRead(noError)
	defer context.AfterFunc(ctx, func() { q.CancelRead(noError) })()
	if started.Resnapshot { // ask again, because only a retained watch says where its snapshot ends
		w.request.FromOffset, w.request.Retained = wire.Opt[uint64]{}, true
		return nil
	}
	if w.started && w.request.Retained {
		w.emit(ctx, CacheEvent{Kind: CacheReset})
	}
	w.started, w.request.History.Value = true, started.History
	return w.receive(ctx, &requestStream{cn: cn, in: bufio.NewReader(q)}, started)
}

// receive delivers the events from in, which is used only for reading.
func (w *shardWatch) receive(ctx context.Context, in *requestStream, started *wire.CacheWatchStarted) error {
	for n := uint64(0); ; n++ {
		if n == started.RetainedCount.Value {
			w.request.Retained, w.request.FromOffset = false, wire.Some(w.request.FromOffset.Or(started.ResumeOffset))
			if !w.ready {
				w.ready = true
				w.emit(ctx, CacheEvent{Kind: CacheReady})
			}
		}
		m, err := w.readMessage(ctx, in)
		if _, failed := m.(*wire.Error); failed {
			return responseError(m)
		}
		if moved, ok := m.(*wire.ShardMoved); ok && moved.ResumeFrom.Set && !w.request.Retained {
			// The last event may be old enough for the records after it to have been compacted.
			w.request.FromOffset.Value = max(w.request.FromOffset.Value, moved.ResumeFrom.Value)
		}
		change, ok := m.(*wire.CacheEvent)
		if !ok {
			return err // nil if the watch lagged or the shard moved
		}
		e := CacheEvent{Kind: CachePut, Key: change.Key, Value: change.Value, Offset: clampInt64(change.Offset)}
		e.Version = clampInt64(cmp.Or(change.Version, change.Offset))
		if change.Value == nil {
			e.Kind, e.Version = CacheDelete, NoVersion
		}
		if change.ExpiresAtMillis != 0 {
			e.Expires = time.UnixMilli(clampInt64(change.ExpiresAtMillis))
		}
		w.emit(ctx, e)
		if !w.request.Retained {
			w.request.FromOffset = wire.Some(change.Offset + 1)
		}
	}
}

// readMessage returns the next message that is not a history token.
func (w *shardWatch) readMessage(ctx context.Context, in *requestStream) (wire.Message, error) {
	for {
		m, err := in.readMessage(ctx)
		history, ok := m.(*wire.History)
		if !ok {
			return m, err
		}
		w.request.History.Value = history.Token
	}
}

func (w *shardWatch) emit(ctx context.Context, e CacheEvent) {
	if ctx.Err() != nil {
		return // an earlier event may have been dropped
	}
	e.Shard = w.request.Shard.Value
	select {
	case w.events <- e:
	case <-ctx.Done():
	}
}
