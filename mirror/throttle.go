package mirror

import (
	"context"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/await"
)

// maxCredit is how much unused time a throttle keeps. It covers the duration of a fetch.
const maxCredit = time.Second / fetchesPerSecond

// throttle limits a byte rate. The size of a response is known only afterwards, so each one delays the next request. It
// is safe for concurrent use.
type throttle struct {
	mu             sync.Mutex
	bytesPerSecond int64     // 0 means unlimited
	next           time.Time // of the next request
}

func (t *throttle) setRate(bytesPerSecond int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.bytesPerSecond != bytesPerSecond {
		t.bytesPerSecond, t.next = bytesPerSecond, time.Time{}
	}
}

func (t *throttle) charge(bytes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.bytesPerSecond == 0 {
		return
	}
	if earliest := time.Now().Add(-maxCredit); t.next.Before(earliest) {
		t.next = earliest
	}
	t.next = t.next.Add(time.Duration(bytes) * time.Second / time.Duration(t.bytesPerSecond))
}

// wait blocks until the next request may start, or ctx is done.
func (t *throttle) wait(ctx context.Context) error {
	t.mu.Lock()
	delay := time.Until(t.next)
	t.mu.Unlock()
	if delay <= 0 {
		return ctx.Err()
	}
	return await.Sleep(ctx, delay)
}
