package txn

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/ids"
)

func (f *fixture) pause(ctx context.Context) ids.Offset {
	f.t.Helper()
	offset, err := f.Pause(ctx, ShardOf(key), time.Minute/2)
	f.want(err, nil)
	return offset
}

func TestPauseDelaysCommitsUntilResume(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		before := f.pause(ctx)
		f.want(f.Add(ctx, key, f.producer, partitions), nil)
		f.want(errorOf(f.End(ctx, key, f.producer, true, false)), ErrConcurrent)
		ended := make(chan error)
		go func() { ended <- errorOf(f.End(ctx, key, f.producer, true, false)) }()
		synctest.Wait()
		if after, err := f.Resume(ShardOf(key)); err != nil || after != before {
			t.Errorf("got %d, %v; want %d", after, err, before)
		}
		f.want(<-ended, nil)
	})
}

func TestPauseWaitsForMarkers(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		f.unreachable.Store(true)
		f.want(f.Add(ctx, key, f.producer, partitions), nil)
		f.must(f.End(ctx, key, f.producer, true, false))
		time.AfterFunc(time.Second, func() { f.unreachable.Store(false) })
		if f.pause(ctx); len(f.markers) == 0 {
			t.Error("Pause returned before the markers were written")
		}
	})
}

func TestResumeReportsCommitAfterPauseEndedEarly(t *testing.T) {
	for name, interrupt := range map[string]func(*fixture){
		"expiry":   func(*fixture) { time.Sleep(time.Minute) },
		"failover": (*fixture).failOver,
	} {
		run(t, func(ctx context.Context, f *fixture) {
			before := f.pause(ctx)
			interrupt(f)
			f.want(f.Add(ctx, key, f.producer, partitions), nil)
			f.must(f.End(ctx, key, f.producer, true, false))
			for range 2 {
				if after, err := f.Resume(ShardOf(key)); err != nil || after == before {
					t.Errorf("%s: got %d, %v", name, after, err)
				}
				f.failOver()
			}
		})
	}
}
