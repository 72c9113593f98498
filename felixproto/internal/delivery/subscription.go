package delivery

import (
	"context"
	"errors"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// State is the lifecycle state of a Subscription.
type State uint8

// Subscription states. Only subscriptions to durable streams reach CatchingUp, Stalled or Lagged.
const (
	// Replaying is the initial state: the subscription reads the log until it can join the hub and become Live.
	Replaying State = iota
	// Live means that the hub adds frames to the queue.
	Live
	// CatchingUp means that the queue overflowed. The subscription reads the missed records from the log and becomes
	// Live again. If the client stalls first, the records are dropped and the state becomes Stalled or Lagged.
	CatchingUp
	// Stalled is like Live, except that overflowing frames are dropped immediately until the client reads again. It
	// applies to clients that do not support the subscription_lagged message.
	Stalled
	// Lagged means that the subscription will drain its queue, send subscription_lagged and close.
	Lagged
	// Closed is the final state.
	Closed
)

// Params describes a subscription. It does not change after NewSubscription.
type Params struct {
	ID        uint64 // unique within the connection
	Conn      transport.Conn
	ConnID    uint64
	Owner     budget.Owner // charged while the subscription replays the log
	Topic     *metadata.Topic
	Shard     Shard
	ShardID   ids.ShardID
	Flags     wire.Flags // optional event fields to send: offsets, skipped count, timestamps, whole records
	NotifyLag bool       // end with subscription_lagged instead of dropping silently; durable streams only
	Progress  bool       // announce the offsets that hold no event; requires NotifyLag
	Capacity  int        // maximum number of record batches in the queue
	OnClose   func()     // called once, when the subscription closes
	// History is nil unless the client requested history tokens. It is owned like Subscription.w.
	History *HistoryFeed
	// Deleted reports whether the stream was deleted. It is nil if the client does not support stream_deleted.
	Deleted func() bool
	// Moved returns the leader hint if the shard's leadership has changed, and otherwise nil. Moved itself is nil if the
	// client does not support shard_moved.
	Moved func() *wire.ShardMoved
}

// Subscription delivers the events of one shard on one unidirectional stream.
type Subscription struct {
	Params
	m *Manager
	w eventWriter // owned by run while running is true, otherwise guarded by mu

	mu        sync.Mutex // guards the fields below
	state     State
	running   bool       // run is active or about to start, and will see newly queued frames
	hub       *hub       // set once, when the subscription first becomes Live
	replayEnd ids.Offset // earlier events were read from the log; written only by run
	passed    ids.Offset // the hub has offered all earlier events
	queue     frameQueue
	backlog   backlog
	dropped   uint64 // number of records dropped
	shardErr  error  // if not nil, the stream is reset once the queue is drained
}

// NewSubscription returns a subscription that will write the events from offset start onward to out. The caller must
// call Start, and may call TryJoin before that.
func (m *Manager) NewSubscription(out transport.SendStream, start ids.Offset, p Params) *Subscription {
	s := &Subscription{Params: p, m: m, replayEnd: start, running: true, w: eventWriter{
		opts: &m.opts, out: out, flags: p.Flags, metrics: m.metrics.forTenant(p.Topic.Tenant), position: start,
		tcp: p.Conn.IsTCP(), shard: p.Shard, progress: p.Progress, announced: start,
		reservation: budget.Reservation{
			Owner: p.Owner, Conn: p.ConnID,
			OnStall: func() { _ = out.SetWriteDeadline(time.Unix(1, 0)) }, // interrupts the blocked write
		},
	}}
	s.w.writtenEnd.Store(int64(start))
	return s
}

// TryJoin makes the subscription Live if it has nothing to replay. Events are queued but not written until Start.
func (s *Subscription) TryJoin() {
	_, _ = s.m.join(s) // run retries and handles the error
}

// Start begins delivery. The subscription closes itself when the client cancels the stream or disconnects.
func (s *Subscription) Start() {
	ctx := s.w.out.Context()
	context.AfterFunc(ctx, func() {
		if !errors.Is(context.Cause(ctx), transport.ErrStreamClosed) {
			s.w.out.CancelWrite(0) // quic-go keeps a stream that the peer stopped until we cancel it too
		}
		s.Close()
	})
	s.m.opts.Go(s.run)
}

// Status is a snapshot of a subscription's progress.
type Status struct {
	State                      State
	Idle                       bool // no writer goroutine is running
	QueuedBatches, QueuedBytes int
	Dropped                    uint64     // number of records dropped
	Position                   ids.Offset // offset after the last event written
}

// Status returns the subscription's current status.
func (s *Subscription) Status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Status{
		State: s.state, Idle: !s.running, QueuedBatches: s.queue.batches, QueuedBytes: s.queue.bytes,
		Dropped: s.dropped, Position: ids.Offset(s.w.writtenEnd.Load()),
	}
}

// becomeLive attaches the subscription to h. It returns false if the subscription is closed. The caller holds h.mu.
func (s *Subscription) becomeLive(h *hub) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state != Closed {
		s.state, s.hub = Live, h
	}
	return s.state == Live
}

// offer passes a live frame to the subscription without blocking. The caller keeps its reference to f. It returns
// false if the subscription has ended and the hub should remove it.
func (s *Subscription) offer(f *frame, inBurst bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	from := max(f.base, s.replayEnd)
	count := int(f.end() - from)
	switch {
	case s.state == Closed || s.state == Lagged:
		return false
	case count <= 0: // already replayed
	case s.state == CatchingUp:
		s.backlog.end = f.end()
		s.backlog.records += count
	case !s.running && from == f.base && !s.History.stale() && s.w.tryWriteDirect(f, inBurst):
		s.m.metrics.enqueued.Add(float64(count))
	case s.queue.tryPush(f, s.Capacity, s.m.opts.QueueBytes):
		s.m.metrics.enqueued.Add(float64(count))
		s.ensureRunningLocked()
	case !s.Topic.Durable || s.state == Stalled && s.isStalledLocked():
		s.recordDropLocked(from, count)
	default:
		s.startCatchUpLocked(from, f.end())
		s.ensureRunningLocked()
	}
	return true
}

// pass records that the hub has offered all events below next, although the last offsets hold none.
func (s *Subscription) pass(next ids.Offset) {
	if !s.Progress {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.passed = next
	if !s.running && s.w.announced < next {
		s.ensureRunningLocked()
	}
}

// recordDropLocked counts dropped records and logs the subscription's first drop.
func (s *Subscription) recordDropLocked(from ids.Offset, count int) {
	if !s.w.hasDropped.Swap(true) {
		s.log("subscriber fell behind", zap.Int64("offset", int64(from)))
	}
	s.dropped += uint64(count)
	s.m.metrics.dropped.Add(float64(count))
}

// ensureRunningLocked starts the writer goroutine unless it is already running.
func (s *Subscription) ensureRunningLocked() {
	if !s.running && s.state != Closed {
		s.running = true
		s.m.opts.Go(s.run)
	}
}

// run is the writer goroutine. It exits when there is nothing left to write or the subscription ends.
func (s *Subscription) run() {
	err := s.replay()
	if err == nil {
		err = s.drain()
	}
	if err == nil {
		return
	}
	if last := s.finalMessage(); last != nil && !errors.Is(err, errPartialFrame) {
		err = s.finish(last)
	}
	if err != nil {
		s.abort(err)
	}
	s.m.retireUnusedHub(s.hubKey()) // replay may have created a hub after Close
}

// finalMessage returns the message that explains why the shard can no longer be read, or nil if there is none.
func (s *Subscription) finalMessage() wire.Message {
	// After a reset, the client would resume at its old offset in a new stream of the same name.
	if s.Deleted != nil && s.Deleted() {
		return &wire.StreamDeleted{SubscriptionID: s.ID}
	}
	if s.Moved != nil {
		if m := s.Moved(); m != nil {
			m.SubscriptionID = s.ID
			if s.Topic.Durable {
				m.ResumeFrom = wire.Some(uint64(s.w.writtenEnd.Load()))
			}
			return m
		}
	}
	return nil
}

// drain writes queued frames, then the backlog or the final message, until the subscription is idle.
func (s *Subscription) drain() (err error) {
	for frames := []*frame(nil); err == nil; {
		s.mu.Lock()
		frames = s.queue.pop(frames[:0], s.m.opts.WriteBytes)
		state, backlogStart, shardErr := s.state, s.backlog.start, s.shardErr
		// In any other state, some of the offered events have not been queued.
		passed := max(s.passed, s.replayEnd)
		announce := s.Progress && state == Live && passed > s.w.announced
		if len(frames) == 0 {
			s.queue.frames, s.w.directBytes = nil, 0
			s.running = state == Lagged || state == CatchingUp || shardErr != nil || announce
		}
		s.mu.Unlock()
		switch {
		case len(frames) > 0:
			if err = s.History.Update(s.w.writeChunks); err == nil {
				_, err = s.w.writeFrames(frames, s.replayEnd, 0)
			}
			releaseFrames(frames)
		case announce: // the queue was empty, so every event below passed has been written
			if err = s.History.Update(s.w.writeChunks); err == nil {
				err = s.w.writeProgress(passed)
			}
		case state == Lagged:
			return s.finish(&wire.SubscriptionLagged{SubscriptionID: s.ID, ResumeFrom: uint64(backlogStart)})
		case state == CatchingUp && shardErr == nil:
			err = s.catchUp(backlogStart)
		default:
			return shardErr
		}
	}
	return err
}

// finish writes a final message and closes the stream cleanly.
func (s *Subscription) finish(last wire.Message) error {
	defer s.Close()
	if _, err := s.w.out.Write(wire.AppendMessage(nil, last)); err != nil {
		return err
	}
	return s.w.out.Close()
}

// abortAfterDrain makes the subscription abort with err once its queued frames are written.
func (s *Subscription) abortAfterDrain(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.shardErr = err
	s.ensureRunningLocked()
}

// abort resets the stream and closes the subscription. Clients treat the reset as a lost connection and resubscribe.
func (s *Subscription) abort(err error) {
	if _, cancelled := errors.AsType[*transport.StreamError](err); !cancelled && s.Conn.Context().Err() == nil {
		s.log("subscription ended", zap.Stringer("kind", errcode.Of(err)), zap.Error(err))
	}
	s.w.out.CancelWrite(0)
	s.Close()
}

// Close releases the queue, detaches from the hub and calls OnClose. It does not close the stream. It is idempotent.
func (s *Subscription) Close() {
	s.mu.Lock()
	previous, frames, h := s.state, s.queue.frames, s.hub
	s.state, s.queue = Closed, frameQueue{}
	if s.backlog.timer != nil {
		s.backlog.timer.Stop()
	}
	s.mu.Unlock()
	if previous == Closed {
		return
	}
	releaseFrames(frames)
	if h != nil {
		h.remove(s)
	} else {
		s.m.retireUnusedHub(s.hubKey())
	}
	s.OnClose()
	s.m.metrics.disconnected.Inc()
}

// log writes a rate-limited message with fields that identify the subscription.
func (s *Subscription) log(msg string, fields ...zap.Field) {
	s.m.opts.PeerLogger.Info(msg, append([]zap.Field{
		zap.String("tenant", s.Topic.Tenant), zap.String("stream", s.Topic.FullName()),
		zap.Int32("shard", s.ShardID.Partition), zap.Uint64("subscription", s.ID),
	}, fields...)...)
}
