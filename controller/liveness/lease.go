package liveness

import (
	"math"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Lease is a broker's time-limited permission to serve shards that no quorum protects. The zero Lease is not valid.
// It is safe for concurrent use.
type Lease struct{ grant atomic.Pointer[grant] }

type grant struct {
	sent   instant
	length time.Duration
}

// Valid reports whether the lease is held. It takes no lock and normally makes no system call.
func (l *Lease) Valid() bool { return l.Remaining() > 0 }

// Remaining returns the time until the lease lapses, or 0 if it is not held.
func (l *Lease) Remaining() time.Duration {
	g := l.grant.Load()
	if g == nil {
		return 0
	}
	return max(g.length-g.sent.elapsed(), 0)
}

// instant is a point in time from which durations include the time that the machine was suspended, which Go's
// monotonic clock omits.
type instant struct {
	monotonic, wall time.Time
	boot            time.Duration
}

// clockTolerance is the difference between the wall clock and the monotonic clock that does not suggest a suspension.
const clockTolerance = time.Millisecond

func currentInstant() instant {
	now := time.Now()
	boot, _ := bootTime() // zero on failure, which can only shorten the lease
	return instant{monotonic: now, wall: now.Round(0), boot: boot}
}

// elapsed returns the time since i. Reading the boot-time clock is a system call, so it is read only if the wall clock
// has jumped, as it does after a suspension. The wall clock never determines the result.
func (i instant) elapsed() time.Duration {
	now := time.Now()
	d := now.Sub(i.monotonic)
	if (now.Sub(i.wall) - d).Abs() < clockTolerance {
		return d
	}
	boot, err := bootTime()
	if err != nil {
		return math.MaxInt64
	}
	return max(d, boot-i.boot)
}

func bootTime() (time.Duration, error) {
	var ts unix.Timespec
	err := unix.ClockGettime(bootClock, &ts)
	return time.Duration(ts.Nano()), err
}
