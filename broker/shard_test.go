package broker

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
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
	if _, _, err := s.Read(context.Background(), 1, 1<<20, true, nil); !errors.As(err, &outOfRange) || !outOfRange.TooOld() {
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
func (tb *testBroker) setLeader(t *testing.T, topic *metadata.Topic, leader ids.BrokerID, epoch ids.LeaderEpoch) {
	t.Helper()
	moved := *topic
	moved.Partitions = []metadata.Partition{ledBy(leader, epoch)}
	tb.meta.update(func(b *metadata.Builder) {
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
		_, _, errs["read"] = old.Read(context.Background(), 0, 1<<20, true, nil)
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

// writeHistory returns a shard with the given steps applied. A number starts that leader epoch, "deleteN" deletes the
// records below N, and anything else is a record.
func (tb *testBroker) writeHistory(t *testing.T, name, steps string) *replica.Term {
	t.Helper()
	topic := tb.meta.addStream(t, "t", name, true, 1, func(topic *metadata.Topic) { copy(topic.ID[:], name) })
	for step := range strings.FieldsSeq(steps) {
		text, deletes := strings.CutPrefix(step, "delete")
		switch n, err := strconv.Atoi(text); {
		case err != nil:
			tb.mustPublish(t, tb.shard(t, topic, 0), step)
		case deletes:
			if _, err := tb.shard(t, topic, 0).DeleteRecords(t.Context(), ids.Offset(n)); err != nil {
				t.Fatal(err)
			}
		default:
			tb.setLeader(t, topic, self, ids.LeaderEpoch(n))
			synctest.Wait()
			topic = tb.meta.Image().TopicByID(topic.ID)
		}
	}
	return tb.shard(t, topic, 0).Term()
}

func TestHistoryTokenFindsWhereLogsDiverge(t *testing.T) {
	const many = "a 1 b 2 c 3 d 4 e 5 f 6 g 7 h 8 i 9 j"
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		for i, tt := range []struct {
			name, before, after string
			want                ids.Offset
		}{
			{"the log has grown", "a 1 b", "a 1 b c 2 d", 3},
			{"the tail was lost", "a b c d", "a b", 2},
			{"the tail was replaced", "a b c d", "a b 1 c d e", 2},
			{"an epoch was repeated", "a 1 b c", "a 1 x c d", 1},
			{"several epochs were repeated", "a 1 b 2 c 3 d", "a 1 x 2 y 3 z", 1},
			{"an epoch was skipped", "a 1 b 2 c", "a 1 b x 1000 y", 2},
			{"nothing is shared", "a b", "x b", 0},
			{"the token is longer than its limit", many, many + " 10 k", 10},
			{"all marks were lost", many, "a 1 x y z", 0},
			{"retention removed the marked record", "a 1 b c d", "a 1 b c d delete3", 4},
			{"the new leader has deleted less", "a 1 b c delete2", "a 1 b c", 3},
			{"an emptied log is intact", "a b delete2", "a b 1 c", 2},
			{"an emptied log was rolled back", "a b delete2", "a 1 x y", 0},
		} {
			token := tb.writeHistory(t, fmt.Sprint("before", i), tt.before).History().Token
			got, err := tb.writeHistory(t, fmt.Sprint("after", i), tt.after).SharedEnd(token)
			if got != tt.want || err != nil {
				t.Errorf("%s: got offset %d, %v; want %d", tt.name, got, err, tt.want)
			}
		}
	})
}
