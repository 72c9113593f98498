package txn

import (
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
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

func TestPauseAndResumeCheckThePartition(t *testing.T) {
	runService(t, func(ctx context.Context, s *serviceFixture, f *fixture) {
		const last = metadata.TransactionsPartitions - 1
		for partition, want := range map[int32]error{-1: errBadMessage, 0: nil, last: nil, last + 1: errBadMessage} {
			f.want(errorOf(s.Pause(ctx, partition, time.Minute)), want)
			f.want(errorOf(s.Resume(partition)), want)
		}
	})
}

// A coordinator that cannot commit may have a successor, which would not be paused.
func TestPauseAndResumeFailWhileTheLogCannotCommit(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		f.log.Pause()
		f.want(f.Add(ctx, key, f.producer, partitions), ErrNotAvailable)
		f.want(errorOf(f.Pause(ctx, ShardOf(key), time.Minute)), ErrNotAvailable)
		f.want(errorOf(f.Resume(ShardOf(key))), ErrNotAvailable)
		f.log.Resume()
		f.pause(ctx)
		f.want(errorOf(f.Resume(ShardOf(key))), nil)
	})
}

func TestRestoreFencesTheProducerAndKeepsOnlyADecidedCommit(t *testing.T) {
	for name, c := range map[string]struct {
		decided bool
		want    State
		epoch   int16 // of the markers
	}{
		"ongoing": {want: CompleteAbort, epoch: 1},
		"decided": {decided: true, want: CompleteCommit},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(ctx context.Context, f *fixture) {
				f.unreachable.Store(true)
				if f.want(f.Add(ctx, key, f.producer, partitions), nil); c.decided {
					f.must(f.End(ctx, key, f.producer, true, false))
				}
				saved, err := f.Describe(ctx, key)
				f.want(err, nil)
				value, err := FenceRecord(encodeValue(&saved))
				f.want(err, nil)
				f.load(value)
				f.unreachable.Store(false)
				f.want(f.AwaitMarkers(ctx, ShardOf(key)), nil)
				f.wantState(c.want, Producer{f.producer.ID, math.MaxInt16})
				f.wantMarker(Producer{f.producer.ID, c.epoch}, c.decided)

				// The old cluster may have given the producer any later epoch.
				for _, epoch := range []int16{0, 1, 2, math.MaxInt16} {
					f.want(f.Add(ctx, key, Producer{f.producer.ID, epoch}, partitions), ErrFenced)
				}
				if p := f.must(f.Init(ctx, key, "", NoProducer, timeoutMs)); p.ID == f.producer.ID {
					t.Errorf("got %v, want a new producer ID", p)
				}
			})
		})
	}
}

func TestFenceRecordRejectsAValueThatItCannotParse(t *testing.T) {
	testutil.ExpectNewerFormat(t, errorOf(FenceRecord([]byte{99})))
}
