package await

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestSleepEndsWithTheContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cause, start := errors.New("cause"), time.Now()
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Minute, cause)
		defer cancel()
		if err := Sleep(ctx, time.Second); err != nil || time.Since(start) != time.Second {
			t.Errorf("got %v after %v, want nil after 1s", err, time.Since(start))
		}
		if err := Sleep(ctx, time.Hour); !errors.Is(err, cause) || time.Since(start) != time.Minute {
			t.Errorf("got %v after %v, want the cause after 1m", err, time.Since(start))
		}
	})
}

func TestBroadcastClosesOnlyEarlierChannels(t *testing.T) {
	var s Signal
	first, second := s.Next(), s.Next()
	s.Broadcast()
	<-first
	<-second
	select {
	case <-s.Next():
		t.Error("a later channel is closed")
	default:
	}
}
