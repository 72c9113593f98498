package client

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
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
	// Position, if not empty, continues an earlier watch of the same key or prefix; see CacheEvent.Position. Current is
	// then ignored, and the changes since that position can arrive after CacheReady. If a shard cannot continue, the
	// watch reports CacheReset and its current values. A position that is damaged or belongs to another watch causes
	// ErrInvalidPosition.
	Position Position
	// Progress enables CacheProgress events. Set it if the program stores its position.
	Progress bool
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
	// CacheReset means that the watch could not resume where it was interrupted, because changes were compacted,
	// the server has lost some, or the cache was recreated. Discard the keys received from Shard; its current
	// values follow.
	CacheReset CacheEventKind = "reset"
	// CacheProgress means that the position has passed changes to other keys; see WatchOptions.Progress. It comes at
	// most every five seconds for each shard. A program that stores this position avoids a CacheReset at its next start,
	// if those changes have been compacted by then.
	CacheProgress CacheEventKind = "progress"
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

	progress *watchProgress
}

// Position returns the position after this event, for use as WatchOptions.Position. A program that stores it must also
// store each key's Shard, to be able to handle a CacheReset.
func (e CacheEvent) Position() Position {
	if e.progress == nil {
		return ""
	}
	return savedPosition{Scope: e.progress.scope, Shards: e.progress.shards()}.encode()
}

// watchProgress is the immutable position of a watch: base with a list of changes. Sharing base keeps the cost of an
// event independent of the number of shards.
type watchProgress struct {
	scope string
	base  map[uint32]shardPosition

	previous *watchProgress // nil if there are no changes
	changes  int
	shard    uint32
	position shardPosition
}

// shards returns the position of each shard in a new map.
func (p *watchProgress) shards() map[uint32]shardPosition {
	if p.previous == nil {
		return maps.Clone(p.base)
	}
	shards := p.previous.shards()
	shards[p.shard] = p.position
	return shards
}

// with returns the progress after a shard has reached a position.
func (p *watchProgress) with(shard uint32, position shardPosition) *watchProgress {
	if p.changes >= len(p.base) {
		p = &watchProgress{scope: p.scope, base: p.shards()}
	}
	return &watchProgress{
		scope: p.scope, base: p.base, previous: p, changes: p.changes + 1, shard: shard, position: position,
	}
}

// shardUpdate is an event of a shardWatch and its position afterwards. The event has no Kind if only the position has
// changed.
type shardUpdate struct {
	event    CacheEvent
	position shardPosition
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
		scope := c.watchScope(key, opts.Prefix)
		saved, err := opts.Position.decode(scope)
		var requests []wire.CacheWatch
		if err == nil {
			requests, err = c.watchRequests(ctx, key, opts)
		}
		if err != nil {
			yield(CacheEvent{}, cacheAccess(permissionCacheRead, c.scope).explain(err))
			return
		}
		updates, shards := make(chan shardUpdate), map[uint32]shardPosition{}
		for _, request := range requests {
			w := &shardWatch{c: c.c, request: request, updates: updates, watched: len(requests)}
			if saved != nil {
				w.resumeFrom(saved)
			}
			shards[request.Shard.Value] = w.position()
			wg.Go(func() { fail(w.run(ctx)) })
		}
		progress, ok := resetRemovedShards(scope, saved, shards, yield)
		for starting := len(requests); ok; {
			select {
			case <-ctx.Done():
				yield(CacheEvent{}, context.Cause(ctx))
				return
			case u := <-updates:
				e := u.event
				progress = progress.with(e.Shard, u.position)
				if e.Kind == CacheReady {
					starting--
				}
				isInternal := e.Kind == "" || e.Kind == CacheReady && starting > 0 ||
					e.Kind == CacheProgress && !opts.Progress
				e.progress = progress
				ok = isInternal || yield(e, nil)
			}
		}
	}
}

// watchScope returns the scope of a watch's position.
func (c *Cache) watchScope(key string, prefix bool) string {
	kind := "key"
	if prefix {
		kind = "prefix"
	}
	return fmt.Sprintf("%s %q of cache %s/%s of tenant %s", kind, key, c.scope.Namespace, c.scope.Cache, c.scope.TenantID)
}

// resetRemovedShards yields a CacheReset for each saved shard that is not watched, which means that the cache was
// recreated with other shards. It returns the progress afterwards, and false if the loop has ended.
func resetRemovedShards(
	scope string, saved, watched map[uint32]shardPosition, yield func(CacheEvent, error) bool,
) (*watchProgress, bool) {
	// A removed shard stays in the position until its reset, in case the program stops in between.
	remaining := maps.Clone(watched)
	for shard := range saved {
		if _, ok := watched[shard]; !ok {
			remaining[shard] = shardPosition{Next: NoOffset}
		}
	}
	for _, shard := range slices.Sorted(maps.Keys(remaining)) {
		if _, ok := watched[shard]; ok {
			continue
		}
		delete(remaining, shard)
		progress := &watchProgress{scope: scope, base: maps.Clone(remaining)}
		if !yield(CacheEvent{Kind: CacheReset, Shard: shard, progress: progress}, nil) {
			return nil, false
		}
	}
	return &watchProgress{scope: scope, base: watched}, true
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
	updates        chan<- shardUpdate
	watched        int // number of shards that the whole watch covers
	started, ready bool
	cacheID        string // of the cache that request's offset belongs to; empty if unknown
	leaderHint     string // address from the last redirect; used for one attempt
}

// resumeFrom continues as if the saved watch had just been interrupted.
func (w *shardWatch) resumeFrom(saved map[uint32]shardPosition) {
	w.started = true
	p, ok := saved[w.request.Shard.Value]
	if !ok || p.Next == NoOffset {
		w.restart()
		return
	}
	w.request.FromOffset, w.request.Retained = wire.Some(uint64(p.Next)), false
	w.request.History.Value, w.cacheID = p.History, p.ID
}

// restart makes the next attempt begin with a CacheReset and the current values.
func (w *shardWatch) restart() { w.request.FromOffset, w.request.Retained = wire.Opt[uint64]{}, true }

// position returns the position after the last event. There is no offset until all current values have been delivered.
func (w *shardWatch) position() shardPosition {
	if !w.request.FromOffset.Set {
		return shardPosition{Next: NoOffset}
	}
	return shardPosition{Next: clampInt64(w.request.FromOffset.Value), History: w.request.History.Value, ID: w.cacheID}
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
		case isNoShard(err): // a cache never gains shards, so this is another cache
			return errCacheResized(w.request.CacheScope)
		case err == nil:
			err = await.Sleep(ctx, rewatchDelay)
		case shouldRetry(err, true) && !errors.Is(err, ErrNotFound): // a re-created cache has unrelated offsets
			w.c.maybeFailOver(err)
			err = b.wait(ctx, err)
		}
		if err != nil {
			return cacheAccess(permissionCacheRead, w.request.CacheScope).explain(err)
		}
	}
}

// checkShardCount returns an error unless a prefix watch still covers exactly the shards of its cache.
func (w *shardWatch) checkShardCount(ctx context.Context, cn *conn) error {
	view, err := query[*wire.CacheShardsView](ctx, cn,
		&wire.CacheShards{CacheScope: w.request.CacheScope, RequestID: w.c.requestID()})
	if err == nil && int(view.Shards) != w.watched {
		return errCacheResized(w.request.CacheScope)
	}
	return err
}

// follow opens the watch and delivers events until it is interrupted.
func (w *shardWatch) follow(ctx context.Context) error {
	cn, err := w.c.reserveEventConn(ctx, w.leaderHint)
	w.leaderHint = ""
	if err != nil {
		return err
	}
	defer cn.subscriptions.Add(-1)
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
		if _, lost := errors.AsType[*CursorError](err); lost && w.request.FromOffset.Set {
			// Lost changes cannot be undone one by one, so start again from the current values.
			w.restart()
			return nil
		}
		return err
	}
	defer q.CancelRead(noError)
	defer context.AfterFunc(ctx, func() { q.CancelRead(noError) })()
	recreated := w.cacheID != "" && started.CacheID != w.cacheID
	if recreated && w.request.Prefix.Set {
		if err := w.checkShardCount(ctx, cn); err != nil {
			return err
		}
	}
	// Ask again, because only a retained watch says where its snapshot ends.
	if started.Resnapshot || recreated && w.request.FromOffset.Set {
		w.restart()
		return nil
	}
	if w.started && w.request.Retained {
		w.emit(ctx, CacheEvent{Kind: CacheReset})
	}
	w.started, w.request.History.Value = true, started.History
	w.cacheID = started.CacheID
	return w.receive(ctx, &requestStream{cn: cn, in: bufio.NewReader(q)}, started)
}

// receive delivers the events from in, which is used only for reading.
func (w *shardWatch) receive(ctx context.Context, in *requestStream, started *wire.CacheWatchStarted) error {
	for n := uint64(0); ; n++ {
		if n == started.RetainedCount.Value {
			w.request.Retained, w.request.FromOffset = false, wire.Some(w.request.FromOffset.Or(started.ResumeOffset))
			var e CacheEvent
			if !w.ready {
				w.ready, e.Kind = true, CacheReady
			}
			w.emit(ctx, e)
		}
		m, err := w.readMessage(ctx, in)
		if _, failed := m.(*wire.Error); failed {
			return responseError(m)
		}
		if moved, ok := m.(*wire.ShardMoved); ok && moved.ResumeFrom.Set && !w.request.Retained {
			// The last event may be old enough for the records after it to have been compacted.
			w.request.FromOffset.Value = max(w.request.FromOffset.Value, moved.ResumeFrom.Value)
		}
		if progress, ok := m.(*wire.CacheWatchProgress); ok && !w.request.Retained {
			if progress.ResumeFrom > w.request.FromOffset.Value {
				w.request.FromOffset.Value = progress.ResumeFrom
				w.emit(ctx, CacheEvent{Kind: CacheProgress})
			}
			continue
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
		if !w.request.Retained {
			w.request.FromOffset = wire.Some(change.Offset + 1)
		}
		w.emit(ctx, e)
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
	case w.updates <- shardUpdate{e, w.position()}:
	case <-ctx.Done():
	}
}
