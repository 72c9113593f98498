package access

import (
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/testutil"
)

func TestGuessingDelaysOnlyItsSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := New(nil, time.Now)
		attempt := func(user, from string, result error) time.Duration {
			start := time.Now()
			at := Attempt{User: user, From: netip.MustParseAddr(from)}
			if err := a.LimitGuesses(t.Context(), at, func() error { return result }); !errors.Is(err, result) {
				t.Fatal(err)
			}
			return time.Since(start)
		}
		var guessing, spraying time.Duration
		for i := range 70 {
			guessing += attempt("victim", fmt.Sprint("2001:db8::", i), ErrBadCredentials)
		}
		var delayed int // a few addresses may share the attacker's bucket
		for i := range 100 {
			delayed += int(attempt("victim", fmt.Sprint("192.0.2.", i), nil) / time.Second)
		}
		for i := range 700 {
			spraying += attempt(fmt.Sprint(i), "198.51.100.1", ErrBadCredentials)
		}
		if guessing != time.Minute || spraying < time.Minute || delayed > 1 {
			t.Errorf("guessing took %s, spraying %s, and %d other clients were delayed", guessing, spraying, delayed)
		}
	})
}

func TestBurstOfAttemptsIsLimitedOnlyIfTheyFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, at := New(nil, time.Now), Attempt{User: "shop", From: netip.MustParseAddr("192.0.2.1")}
		burst := func(n int, result error) int32 {
			var checked atomic.Int32
			var wg sync.WaitGroup
			for range n {
				wg.Go(func() {
					_ = a.LimitGuesses(t.Context(), at, func() error {
						checked.Add(1)
						time.Sleep(10 * time.Millisecond)
						return result
					})
				})
			}
			wg.Wait()
			return checked.Load()
		}
		if right, wrong, after := burst(120, nil), burst(120, ErrBadCredentials), burst(1, nil); right != 120 ||
			wrong != 15 || after != 1 {
			t.Errorf("checked %d right passwords, %d wrong ones and then %d right; want 120, 15 and 1", right, wrong, after)
		}
	})
}

func TestAttemptsDoNotQueueForeverBehindSlowChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, at := New(nil, time.Now), Attempt{User: "shop"}
		for range checksPerAddress {
			go func() { _ = a.LimitGuesses(t.Context(), at, func() error { <-t.Context().Done(); return nil }) }()
		}
		synctest.Wait()
		if err := a.LimitGuesses(t.Context(), at, func() error { return nil }); !errors.Is(err, ErrThrottled) {
			t.Errorf("got %v", err)
		}
	})
}

func TestOnlyAFailedCheckCountsAsAGuess(t *testing.T) {
	for result, delay := range map[error]time.Duration{nil: 0, ErrThrottled: 0, ErrBadCredentials: time.Second} {
		synctest.Test(t, func(t *testing.T) {
			a, start := New(nil, time.Now), time.Now()
			for range 11 {
				if err := a.LimitGuesses(t.Context(), adminAttempt, func() error { return result }); !errors.Is(err, result) {
					t.Fatalf("got %v, want %v", err, result)
				}
			}
			testutil.ExpectElapsed(t, start, delay)
		})
	}
}
