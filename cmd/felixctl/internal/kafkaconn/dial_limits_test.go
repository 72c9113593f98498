package kafkaconn

import (
	"os"
	"syscall"
	"testing"
	"time"
)

func TestOnlyATimeoutShortensTheNextDial(t *testing.T) {
	for err, want := range map[error]time.Duration{
		syscall.ECONNREFUSED: 2500 * time.Millisecond, os.ErrDeadlineExceeded: 250 * time.Millisecond,
	} {
		limits := newDialLimits(10*time.Second, 5*time.Second)
		limits.record("near", time.Millisecond, nil)
		limits.record("far", 300*time.Millisecond, err)
		if got := limits.timeout("far"); got != want {
			t.Errorf("after %v, the limit is %v, want %v", err, got, want)
		}
	}
}
