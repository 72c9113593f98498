package client

import (
	"slices"
	"sync"
	"time"
)

const (
	// smallBatchBytes is the size up to which a batch needs no place in the send window.
	smallBatchBytes = 4 << 10
	// minWindowBytes is the size of a new send window. A link of 2 Mbit/s carries it in two seconds.
	minWindowBytes = 512 << 10
	// The window grows with each batch that is acknowledged within fastAck, and shrinks with each that takes slowAck.
	fastAck, slowAck = 2 * time.Second, 5 * time.Second
	// minBytesPerSecond is the rate at which a full window still admits batches. A shard whose leader does not respond
	// therefore cannot block the others, whose acknowledgements then enlarge the window.
	minBytesPerSecond = 64 << 10
)

// sendWindow limits the bytes that a publisher has in flight to all its shards, with slow start as in TCP.
//
// Streams share a link equally. If every shard sent a full batch over a slow link, all of them would arrive late, after
// the server's limit for one frame. A fast link enlarges the window within a few round trips.
//
// Its lock may be acquired while shardWriter.mu is held.
type sendWindow struct {
	mu       sync.Mutex
	growth   int // the size of the window above minWindowBytes
	inFlight int
	openAt   time.Time      // when the next batch is admitted even if the window is full
	waiting  []*shardWriter // served in order, so that a busy shard cannot starve another
}

// acquire admits a batch of sw, or returns how long sw should wait unless it is signaled. If enqueue is set, a writer
// that must wait gets a place in line. It must then try again when it is signaled, or call leave.
func (w *sendWindow) acquire(sw *shardWriter, size int, now time.Time, enqueue bool) (wait time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	isNext := len(w.waiting) == 0 || w.waiting[0] == sw
	if isNext && (w.inFlight < minWindowBytes+w.growth || !now.Before(w.openAt)) {
		w.inFlight += size
		w.openAt = now.Add(time.Duration(size) * time.Second / minBytesPerSecond)
		w.leaveLocked(sw)
		return 0
	}
	if enqueue && !slices.Contains(w.waiting, sw) {
		w.waiting = append(w.waiting, sw)
	}
	if !isNext {
		return slowAck // it is signaled when its turn comes
	}
	return w.openAt.Sub(now)
}

// release returns the bytes of a batch that was in flight for elapsed.
func (w *sendWindow) release(size int, elapsed time.Duration, acknowledged bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	// Only a window that is in use says something about the link.
	inUse := len(w.waiting) > 0 || 2*w.inFlight >= minWindowBytes+w.growth
	switch {
	case elapsed >= slowAck:
		w.growth = max(w.growth-size, 0)
	case acknowledged && elapsed < fastAck && inUse:
		w.growth += size
	}
	w.inFlight -= size
	if len(w.waiting) > 0 {
		w.waiting[0].signal()
	}
}

// leave gives up the place of sw in line, if it has one.
func (w *sendWindow) leave(sw *shardWriter) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.leaveLocked(sw)
}

func (w *sendWindow) leaveLocked(sw *shardWriter) {
	i := slices.Index(w.waiting, sw)
	if i < 0 {
		return
	}
	w.waiting = slices.Delete(w.waiting, i, i+1)
	if i == 0 && len(w.waiting) > 0 {
		w.waiting[0].signal()
	}
}

// admitLocked acquires the place of b in the send window, or returns how long to wait for it. Without
// acknowledgements, the window cannot measure the link.
func (sw *shardWriter) admitLocked(b *batch, now time.Time) (wait time.Duration) {
	size := len(b.encoded)
	if size <= smallBatchBytes || sw.p.opts.Ack == AckNone {
		return 0
	}
	// A writer that has frames to write may block, and must not hold up the line meanwhile.
	if wait = sw.p.window.acquire(sw, size, now, sw.buf == nil); wait == 0 {
		b.windowBytes = size
	}
	return wait
}

// releaseLocked returns the place of b in the send window, if it has one.
func (sw *shardWriter) releaseLocked(b *batch, acknowledged bool) {
	if b.windowBytes > 0 {
		sw.p.window.release(b.windowBytes, time.Since(b.sentAt), acknowledged)
		b.windowBytes = 0
	}
}
