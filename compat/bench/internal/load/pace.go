package load

import (
	"context"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// burstInterval is how long pace sleeps between bursts. Unlike a Go timer, nanosleep is accurate to about 60 µs.
const burstInterval = 200 * time.Microsecond

// spinTime is how long pace busy-waits before each send in exact mode.
const spinTime = 20 * time.Microsecond

// maxExactRate is the highest rate for exact mode. Above it, the sender would spin for most of the time.
const maxExactRate = 10_000

// pace calls send at a constant rate for d or until ctx is done, and returns the number of calls. In exact mode it
// wakes for each call on a dedicated thread without timer slack; otherwise it sends in bursts. The schedule never
// shifts after a delay, which avoids coordinated omission.
func pace(ctx context.Context, exact bool, rate float64, d time.Duration, send func(i int64, intended time.Time)) int64 {
	if exact {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		_ = unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0)
		defer func() { _ = unix.Prctl(unix.PR_SET_TIMERSLACK, 0, 0, 0, 0) }()
	}
	start := time.Now()
	total := int64(rate * d.Seconds())
	for i := range total {
		intended := start.Add(time.Duration(float64(i) / rate * float64(time.Second)))
		for {
			ahead := time.Until(intended)
			if ahead <= 0 {
				break
			}
			if exact {
				if ahead > spinTime {
					ts := unix.NsecToTimespec(int64(ahead - spinTime))
					_ = unix.Nanosleep(&ts, nil)
				}
				continue
			}
			ts := unix.NsecToTimespec(int64(burstInterval))
			_ = unix.Nanosleep(&ts, nil) // the loop resumes an interrupted sleep
		}
		if ctx.Err() != nil {
			return i
		}
		send(i, intended)
	}
	return total
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }
