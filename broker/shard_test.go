package broker

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
)

func TestDeleteRecords(t *testing.T) {
	f := newFixture(t, log.SyncPeriodic)
	s := f.shard(t, f.meta.addTopic(t, "orders", 1, nil), 0)
	f.append(t, s, "a", "b", "c")
	var outOfRange *errcode.RangeError
	if _, err := s.DeleteRecords(t.Context(), 4); !errors.As(err, &outOfRange) {
		t.Errorf("past the high watermark: %v", err)
	}
	if start, err := s.DeleteRecords(t.Context(), 2); err != nil || start != 2 {
		t.Errorf("DeleteRecords(2) = %d, %v", start, err)
	}
	if start, err := s.DeleteRecords(t.Context(), 1); err != nil || start != 2 {
		t.Errorf("DeleteRecords(1) = %d, %v, want the start unmoved", start, err)
	}
	if _, _, err := s.Read(1, 1<<20, true, nil); !errors.As(err, &outOfRange) || !outOfRange.TooOld() {
		t.Errorf("read below the start: %v", err)
	}
	if start, err := s.DeleteRecords(t.Context(), ids.NoOffset); err != nil || start != 3 {
		t.Errorf("DeleteRecords(-1) = %d, %v", start, err)
	}
	if b := s.Bounds(); b.Start != 3 || b.HighWatermark != 3 || b.LastStable != 3 || b.End != 3 {
		t.Errorf("bounds %+v, want all 3", b)
	}
}

// setLeader publishes metadata in which leader leads topic's only shard at epoch.
func (tb *testBroker) setLeader(t *testing.T, topic *cluster.Topic, leader ids.BrokerID, epoch ids.LeaderEpoch) {
	t.Helper()
	moved := *topic
	moved.Partitions = []cluster.Partition{ledBy(leader, epoch)}
	tb.meta.update(func(b *cluster.Builder) {
		if err := b.PutTopic(&moved); err != nil {
			t.Fatal(err)
		}
	})
}

func TestShardOfAnEndedTermStaysUnusable(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		topic := tb.meta.addStream(t, "t", "s", true, 1)
		old := tb.shard(t, topic, 0)
		tb.mustPublish(t, old, "a")
		tb.setLeader(t, topic, 2, 1)
		synctest.Wait()
		errs := map[string]error{}
		_, errs["lookup with stale metadata"] = old.b.Shard(topic, 0)
		tb.setLeader(t, topic, self, 2)
		if term, err := old.b.Term(old.ID()); err != nil || term.Ended() != nil {
			t.Fatalf("no new term: %v", err)
		}
		tb.mustPublish(t, tb.shard(t, topic, 0), "b")

		_, errs["wait"] = old.Wait(&Waiter{Until: 1})
		_, _, errs["read"] = old.Read(0, 1<<20, true, nil)
		_, _, errs["offset for time"] = old.OffsetForTime(t.Context(), 0)
		_, errs["delete records"] = old.DeleteRecords(t.Context(), 1)
		errs["check of the new epoch"] = old.CheckEpoch(2)
		errs["confirm"] = old.Confirm(t.Context())
		errs["publish"] = (<-tb.publish(t, old, OnCommit, "c")).Err
		for op, err := range errs {
			if errcode.Of(err) != errcode.NotLeader {
				t.Errorf("%s: got %v, want NotLeader", op, err)
			}
		}
	})
}
