package delivery

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"

	"go.uber.org/zap"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// hubKey identifies the subscriptions that can share frames.
type hubKey struct {
	shard  Shard
	format wire.Flags
}

func (s *Subscription) hubKey() hubKey { return hubKey{s.Shard, s.Flags & formatFlags} }

// hub fans out one shard's newly committed records to its live subscriptions. It buffers no records: when the high
// watermark advances it reads the log from its own position, so a delayed hub loses nothing.
type hub struct {
	hubKey
	m       *Manager
	id      ids.ShardID
	topic   *metadata.Topic
	writers int // see offerToAll

	waiter  broker.Waiter // registered only by run
	encoder frameEncoder  // owned by run while running is true, otherwise guarded by mu

	mu      sync.Mutex // guards the fields below
	subs    []*Subscription
	next    ids.Offset // all earlier events have been offered to subs
	running bool       // run is active or about to start
	woken   bool       // wake was called while running, so run must read again
	waiting bool       // waiter is registered with the shard
	retired bool       // the hub was removed from the manager and cannot be joined
}

// join adds s to its shard's hub. It returns false if s must first replay more of the log, and ErrClosed if s is
// closed. A subscription that is ahead of the hub may join; it skips the events that it has already sent.
func (m *Manager) join(s *Subscription) (joined bool, err error) {
	h := m.lockHub(s)
	defer h.mu.Unlock()
	h.skipToEndIfUnusedLocked()
	if h.next > s.replayEnd {
		return false, nil
	}
	if !s.becomeLive(h) {
		return false, ErrClosed
	}
	h.subs = append(h.subs, s)
	if !h.running && !h.waiting {
		h.running = true
		m.opts.Go(h.run) // registers the waiter
	}
	return true, nil
}

// lockHub returns the hub for s's shard with its lock held, retrying if the hub is retired concurrently.
func (m *Manager) lockHub(s *Subscription) *hub {
	for {
		h := m.getOrCreateHub(s)
		h.mu.Lock()
		if !h.retired {
			return h
		}
		h.mu.Unlock()
	}
}

func (m *Manager) getOrCreateHub(s *Subscription) *hub {
	m.mu.Lock()
	defer m.mu.Unlock()
	if h := m.hubs[s.hubKey()]; h != nil {
		return h
	}
	if m.tenantMemory[s.Topic.Tenant] == nil {
		m.tenantMemory[s.Topic.Tenant] = m.opts.QueueMemory.Child(budget.Unlimited)
	}
	h := &hub{m: m, hubKey: s.hubKey(), id: s.ShardID, topic: s.Topic, next: s.Shard.Bounds().HighWatermark}
	h.writers = runtime.GOMAXPROCS(0)
	h.encoder = m.newEncoder(h.id, h.next)
	h.encoder.format = h.format
	h.encoder.decompressSlots = m.decompressSlots
	h.encoder.memory = m.tenantMemory[s.Topic.Tenant]
	h.waiter.Notify = h.wake
	m.hubs[h.hubKey] = h
	return h
}

// retireUnusedHub removes a shard's hub if it is idle and has no subscriptions. Such a hub remains when a subscription
// closes during replay.
func (m *Manager) retireUnusedHub(key hubKey) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if h := m.hubs[key]; h != nil {
		h.mu.Lock()
		defer h.mu.Unlock()
		if !h.running {
			h.retireIfEmptyLocked()
		}
	}
}

// skipToEndIfUnusedLocked moves an idle hub without subscriptions to the high watermark. A joining subscription then
// replays the earlier records at its own pace instead of overflowing its queue.
func (h *hub) skipToEndIfUnusedLocked() {
	if len(h.subs) > 0 || h.running {
		return
	}
	if end := h.shard.Bounds().HighWatermark; end > h.next {
		h.next = end
		h.encoder.seek(end)
	}
}

// remove detaches s from the hub and retires the hub if no subscriptions remain.
func (h *hub) remove(s *Subscription) {
	h.m.mu.Lock()
	defer h.m.mu.Unlock()
	h.mu.Lock()
	defer h.mu.Unlock()
	if i := slices.Index(h.subs, s); i >= 0 {
		h.subs = slices.Delete(h.subs, i, i+1)
	}
	h.retireIfEmptyLocked()
}

// tryRetire retires the hub unless it has subscriptions, and reports whether run must exit.
func (h *hub) tryRetire() bool {
	h.m.mu.Lock()
	defer h.m.mu.Unlock()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.retireIfEmptyLocked()
	h.running = !h.retired
	return h.retired
}

// retireIfEmptyLocked removes the hub from the manager if it has no subscriptions. The caller also holds Manager.mu.
func (h *hub) retireIfEmptyLocked() {
	if len(h.subs) > 0 || h.retired {
		return
	}
	h.retired = true
	delete(h.m.hubs, h.hubKey)
	h.waiting = h.waiting && !h.shard.CancelWait(&h.waiter)
}

// wake is the shard's callback. It is called when the high watermark advances, or with an error when this node stops
// serving the shard.
func (h *hub) wake(err error) {
	h.mu.Lock()
	wasRunning := h.running
	h.waiting, h.running, h.woken = false, true, wasRunning
	h.mu.Unlock()
	switch {
	case err != nil:
		h.fail(err)
	case wasRunning:
	case h.topic.Durable:
		h.m.opts.Go(h.run) // do not delay the publish ack that this goroutine is about to send
	default:
		h.run() // read now, before the ephemeral stream's ring buffer overwrites the records
	}
}

// run delivers committed records until it reaches the high watermark, then registers the waiter and returns.
func (h *hub) run() {
	for more := true; more; {
		frames, err := h.readPage()
		if err == nil {
			more, err = h.deliver(frames)
		}
		if err != nil {
			h.fail(err)
			return
		}
	}
}

// readPage encodes the next page of the log. If an ephemeral stream has overwritten the hub's position, it skips to
// the oldest record. On a durable stream that case is an error, which ends the subscriptions.
func (h *hub) readPage() ([]*frame, error) {
	frames, err := h.encoder.readPage(context.Background(), h.shard) // no single subscriber may cancel it
	if download, ok := errors.AsType[*broker.DownloadPending](err); ok {
		return nil, download.Wait(context.Background())
	}
	if start, ok := logStartOf(err); ok && !h.topic.Durable {
		h.m.metrics.overrun.Inc()
		h.encoder.next = start
		return nil, nil
	}
	return frames, err
}

// deliver offers frames to every subscription and releases them. It reports whether run should read another page.
func (h *hub) deliver(frames []*frame) (more bool, err error) {
	h.mu.Lock()
	inBurst := len(frames) > 1 || h.m.bursts.Load() > 0
	eventsEnd := h.next
	for _, f := range frames {
		h.subs, eventsEnd = offerToAll(h.subs, f, inBurst, h.writers), f.end()
		f.release()
	}
	h.next = h.encoder.next
	if h.next > eventsEnd {
		for _, s := range h.subs {
			s.pass(h.next)
		}
	}
	if len(h.subs) == 0 {
		h.mu.Unlock()
		return !h.tryRetire(), nil
	}
	defer h.mu.Unlock()
	if len(frames) > 0 || h.woken || h.shard.Bounds().HighWatermark > h.next {
		h.woken = false
		return true, nil
	}
	// Wait checks the high watermark again, so a concurrent commit is not missed.
	h.waiter.Until = h.next + 1
	h.waiting, err = h.shard.Wait(&h.waiter)
	h.running = !h.waiting && err == nil
	return h.running, err
}

// minWritesPerCore is the number of socket writes that repays waking another core.
const minWritesPerCore = 16

// offerToAll offers f to subs, and returns those that remain live. Outside a burst a small frame is written at once, so
// it divides a large fan-out among up to the given number of goroutines.
func offerToAll(subs []*Subscription, f *frame, inBurst bool, writers int) []*Subscription {
	half := len(subs) / 2
	if inBurst || writers < 2 || half < minWritesPerCore {
		return slices.DeleteFunc(subs, func(s *Subscription) bool { return !s.offer(f, inBurst) })
	}
	var second []*Subscription
	var wg sync.WaitGroup
	wg.Go(func() { second = offerToAll(subs[half:], f, false, writers/2) })
	live := offerToAll(subs[:half], f, false, writers/2)
	wg.Wait()
	live = append(live, second...)
	clear(subs[len(live):])
	return live
}

// fail retires the hub and ends all its subscriptions because the shard can no longer be read.
func (h *hub) fail(err error) {
	h.m.mu.Lock()
	h.mu.Lock()
	subs := h.subs
	h.subs, h.running = nil, false
	h.retireIfEmptyLocked()
	h.mu.Unlock()
	h.m.mu.Unlock()
	for _, s := range subs {
		s.abortAfterDrain(err)
	}
	if len(subs) > 0 {
		h.m.opts.Logger.Info("subscriptions ended", zap.String("tenant", h.topic.Tenant),
			zap.Stringer("shard", h.id), zap.Int("subscriptions", len(subs)), zap.Error(err))
	}
}
