package log

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
)

// CompactionLag describes how far the compaction of a log is behind its writes.
type CompactionLag struct {
	// Bytes is the size of the segments that were written after the log became due for compaction.
	Bytes int64
	// CleanBytes is the size of the compacted segments, which each pass has to read again.
	CleanBytes int64
}

// CompactionLag returns the lag under the policy in cfg at the time now (Unix ms). It omits segments that the policy or
// an open transaction protects. It does no I/O.
func (l *Log) CompactionLag(cfg Config, now int64) (lag CompactionLag) {
	end, ratio := l.PlanCleanup(cfg, now).CompactEnd, cfg.withDefaults().MinCleanableRatio
	segments := l.view.Load().segments
	cleanEnd := dirtyStart(segments, ids.Offset(l.start.Load()))
	var dirtyBytes int64
	due := false
	for _, s := range segments {
		size := s.size.Load() - segmentHeaderBytes
		switch {
		case s.base >= end:
			return lag
		case due:
			lag.Bytes += size
		case s.endOffset() <= cleanEnd:
			lag.CleanBytes += size
		default:
			dirtyBytes += size
			due = float64(dirtyBytes) >= ratio*float64(dirtyBytes+lag.CleanBytes)
		}
	}
	return lag
}

// CompactionLimiter limits the bytes that all compaction passes of a node read and write. It is safe for concurrent
// use.
type CompactionLimiter struct{ bucket *rate.Limiter }

// NewCompactionLimiter returns a limiter for a positive rate in bytes per second.
func NewCompactionLimiter(bytesPerSecond int64) *CompactionLimiter {
	c := &CompactionLimiter{rate.NewLimiter(1, 1)}
	c.SetRate(bytesPerSecond)
	return c
}

// SetRate changes the rate, also for the passes that are running.
func (c *CompactionLimiter) SetRate(bytesPerSecond int64) {
	c.bucket.SetLimit(rate.Limit(bytesPerSecond))
	c.bucket.SetBurst(int(max(1, bytesPerSecond/100))) // 10 ms absorb the overshoot of timers
}

// wait waits for n bytes in steps of the burst size, so that concurrent passes get equal rates whatever the size of
// their batches. Unless all is set, it returns the remainder of less than a step, for the caller's next call.
func (c *CompactionLimiter) wait(ctx context.Context, n int, all bool) (remainder int, _ error) {
	for n >= c.bucket.Burst() || all && n > 0 {
		step := min(n, c.bucket.Burst())
		reservation := c.bucket.ReserveN(time.Now(), step)
		if !reservation.OK() {
			continue // SetRate has just lowered the burst size
		}
		if err := await.Sleep(ctx, reservation.Delay()); err != nil {
			return 0, err
		}
		n -= step
	}
	return n, nil
}
