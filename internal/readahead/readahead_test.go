package readahead

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestResultsAndErrorsComeInOrderWhileReadsOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n, limit = 100, 9
		errOdd := errors.New("odd")
		var started atomic.Int32
		read := func(_ context.Context, i int) (int, error) {
			started.Add(1)
			time.Sleep(time.Second - time.Duration(i)) // later reads finish first
			if i%2 == 1 {
				return i, errOdd
			}
			return i, nil
		}
		want, start := 0, time.Now()
		for got, err := range Each(t.Context(), n, limit, read) {
			if got != want || errors.Is(err, errOdd) != (want%2 == 1) {
				t.Fatalf("result %d is %d, %v", want, got, err)
			}
			synctest.Wait()
			if ahead := int(started.Load()) - want - 1; ahead != min(want, limit, n-1-want) {
				t.Fatalf("%d reads are ahead of result %d", ahead, want)
			}
			want++
		}
		if elapsed := time.Since(start); want != n || elapsed > 13*time.Second {
			t.Errorf("got %d results in %v", want, elapsed)
		}
	})
}

func TestEndOfTheLoopCancelsAndAwaitsTheReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var canceled atomic.Int32
		for i := range Each(t.Context(), 100, 9, func(ctx context.Context, i int) (int, error) {
			if i > 2 {
				<-ctx.Done()
				time.Sleep(time.Second)
				canceled.Add(1)
			}
			return i, nil
		}) {
			if i == 2 {
				break
			}
		}
		if n := canceled.Load(); n != 2 {
			t.Errorf("%d reads were canceled, want 2", n)
		}
	})
}
