package kafkacmd

import (
	"errors"
	"net"
	"sync"
	"time"
)

// dialLimits chooses the timeout of each dial. franz-go sends many requests to an arbitrary broker, and tries the next
// only after the dial has failed. A broker that drops packets must not use up the time of a command that way.
type dialLimits struct {
	command, attempt time.Duration // the timeout of the command, and the maximum for one dial

	mu         sync.Mutex
	slowest    time.Duration // of the successful dials
	reached    map[string]bool
	timedOutAt map[string]time.Time
}

func newDialLimits(command, attempt time.Duration) *dialLimits {
	return &dialLimits{
		command: command, attempt: attempt, reached: map[string]bool{}, timedOutAt: map[string]time.Time{},
	}
}

func (l *dialLimits) timeout(addr string) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.reached) == 0 || l.reached[addr] {
		return l.attempt // the link may be slow or congested
	}
	limit := l.command / 4
	if l.timedOutRecentlyLocked(addr) {
		limit = l.command / 40
	}
	return min(max(limit, 4*l.slowest), l.attempt)
}

func (l *dialLimits) record(addr string, elapsed time.Duration, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err == nil:
		l.reached[addr], l.slowest = true, max(l.slowest, elapsed)
	case !isTimeout(err): // a refusal costs no time, and says nothing about how long a connection takes
	case !l.timedOutRecentlyLocked(addr): // a distant broker thus gets a longer attempt from time to time
		l.timedOutAt[addr] = time.Now()
	}
}

func isTimeout(err error) bool {
	netErr, ok := errors.AsType[net.Error](err)
	return ok && netErr.Timeout()
}

func (l *dialLimits) timedOutRecentlyLocked(addr string) bool {
	return time.Since(l.timedOutAt[addr]) < l.command
}
