package broker

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

// publishIdempotent publishes a batch with a producer ID and sequence number, and waits for the result.
func (tb *testBroker) publishIdempotent(t testing.TB, s *Shard, producer, seq uint64, values ...string) PublishResult {
	t.Helper()
	a := newResultChan()
	p := tb.newPublication(t, s, OnCommit, a.complete, values...)
	p.Producer, p.Sequence = producer, seq
	tb.b.Publish(p)
	return <-a
}

// sequenceErrorText formats a SequenceError for comparison, such as "sequence_gap 3".
func sequenceErrorText(err error) string {
	var s *SequenceError
	if !errors.As(err, &s) {
		return fmt.Sprint(err)
	}
	if s.Reason == errcode.SequenceGap {
		return fmt.Sprintf("%s %d", s.Reason, s.Expected)
	}
	return s.Reason.String()
}

func TestIdempotentProducer(t *testing.T) {
	for _, durable := range []bool{true, false} {
		t.Run(fmt.Sprint("durable_", durable), func(t *testing.T) {
			tb := newTestBroker(t, newStubMetadata(), vfstest.NewMem(), log.SyncPeriodic)
			s := tb.shard(t, tb.meta.addStream(t, "t", "s", durable, 1, func(t *metadata.Topic) {
				t.Overrides = map[string]string{"compression.type": "zstd"} // stored bytes differ from sent bytes
			}), 0)
			id := producerID(testCaller, 7)
			type want struct {
				offset ids.Offset
				dup    bool
				err    string
			}
			steps := []struct {
				name   string
				seq    uint64
				values []string
				want   want
			}{
				{"unknown", 1, []string{"x"}, want{ids.NoOffset, false, "unknown_producer"}},
				{"first", 0, []string{"a", "b"}, want{0, false, "<nil>"}},
				{"second", 1, []string{"c", "d", "e"}, want{2, false, "<nil>"}},
				{"retry", 0, []string{"a", "b"}, want{0, true, "<nil>"}},
				{"retry_of_last_batch", 1, []string{"c", "d", "e"}, want{2, true, "<nil>"}},
				{"gap", 3, []string{"x"}, want{ids.NoOffset, false, "sequence_gap 2"}},
				{"other_payloads", 1, []string{"c", "d", "f"}, want{2, true, "sequence_reused"}},
				{"other_number_of_records", 0, []string{"a"}, want{0, true, "sequence_reused"}},
				{"third", 2, []string{"g"}, want{5, false, "<nil>"}},
			}
			for _, step := range steps {
				r := tb.publishIdempotent(t, s, id, step.seq, step.values...)
				got := want{r.Offset, r.Duplicate, sequenceErrorText(r.Err)}
				if !durable {
					step.want.offset = ids.NoOffset // ephemeral streams report no offsets
				}
				if got != step.want {
					t.Errorf("%s: %+v, want %+v", step.name, got, step.want)
				}
			}
			if got := fmt.Sprint(readValues(t, s, 0)); got != "[a b c d e g]" {
				t.Errorf("written %s", got)
			}
			for seq := uint64(3); seq < 80; seq++ {
				if r := tb.publishIdempotent(t, s, id, seq, "y"); r.Err != nil {
					t.Fatal(r.Err)
				}
			}
			if r := tb.publishIdempotent(t, s, id, 2, "g"); sequenceErrorText(r.Err) != "sequence_expired" {
				t.Errorf("retry of an evicted sequence: %+v", r)
			}
			if r := tb.publishIdempotent(t, s, id, 16, "y"); r.Err != nil || !r.Duplicate {
				t.Errorf("retry of the oldest retained sequence: %+v", r)
			}
			// Duplicates and rejected batches are not counted.
			if n := tb.counter(t, "felix_tenant_published_messages_total", "t"); n != 6+77 {
				t.Errorf("%v records counted", n)
			}
		})
	}
}

func TestProducerStateSurvivesRestartOnlyIfDurable(t *testing.T) {
	meta := newStubMetadata()
	durable, ephemeral := meta.addStream(t, "t", "durable", true, 1), meta.addStream(t, "t", "ephemeral", false, 1)
	fs := vfstest.NewMem()
	id := producerID(testCaller, 7)
	tb := newTestBroker(t, meta, fs, log.SyncPeriodic)
	for seq := range uint64(3) {
		for _, topic := range []*metadata.Topic{durable, ephemeral} {
			if r := tb.publishIdempotent(t, tb.shard(t, topic, 0), id, seq, fmt.Sprint("a", seq), "b"); r.Err != nil {
				t.Fatal(r.Err)
			}
		}
	}
	before := tb
	for _, how := range []string{"killed", "clean"} {
		if how == "clean" {
			before.close()
		}
		tb = newTestBroker(t, meta, fs.ProcessKillImage(), log.SyncPeriodic)
		s := tb.shard(t, durable, 0)
		if r := tb.publishIdempotent(t, s, id, 1, "a1", "b"); r.Err != nil || !r.Duplicate || r.Offset != 2 {
			t.Errorf("%s: retry: %+v", how, r)
		}
		if r := tb.publishIdempotent(t, s, id, 1, "a1", "c"); sequenceErrorText(r.Err) != "sequence_reused" {
			t.Errorf("%s: reused sequence: %+v", how, r)
		}
		if r := tb.publishIdempotent(t, s, id, 4, "x"); sequenceErrorText(r.Err) != "sequence_gap 3" {
			t.Errorf("%s: sequence gap: %+v", how, r)
		}
		if r := tb.publishIdempotent(t, s, id, 3, "next"); r.Err != nil || r.Offset != 6 {
			t.Errorf("%s: next sequence: %+v", how, r)
		}
		if r := tb.publishIdempotent(t, tb.shard(t, ephemeral, 0), id, 3,
			"x"); sequenceErrorText(r.Err) != "unknown_producer" {
			t.Errorf("%s: ephemeral stream: %+v", how, r)
		}
	}
}

func TestConcurrentRetriesAreWrittenOnce(t *testing.T) {
	for _, mode := range []log.SyncMode{log.SyncPeriodic, log.SyncOnCommit} {
		t.Run(mode.String(), func(t *testing.T) {
			meta := newStubMetadata()
			tb := newTestBroker(t, meta, vfstest.NewMem(), mode)
			s := tb.shard(t, meta.addStream(t, "t", "s", true, 1), 0)
			id := producerID(testCaller, 1)
			for seq := range uint64(50) {
				var wg sync.WaitGroup
				var mu sync.Mutex
				first, again := 0, 0
				for range 4 {
					wg.Go(func() {
						r := tb.publishIdempotent(t, s, id, seq, fmt.Sprint(seq), "z")
						mu.Lock()
						defer mu.Unlock()
						if r.Err != nil || r.Offset != ids.Offset(2*seq) {
							t.Errorf("sequence %d: %+v", seq, r)
						}
						if r.Duplicate {
							again++
						} else {
							first++
						}
					})
				}
				wg.Wait()
				if first != 1 || again != 3 {
					t.Errorf("sequence %d: %d written and %d duplicates, want 1 and 3", seq, first, again)
				}
			}
			if got := len(readValues(t, s, 0)); got != 100 {
				t.Errorf("%d records", got)
			}
		})
	}
}

func TestRetryWaitsForOriginalToCommit(t *testing.T) {
	runWithFakeTime(t, log.SyncOnCommit, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addStream(t, "t", "s", true, 1), 0)
		unblock := tb.b.opts.Shared.FS.(*gateFS).blockSyncs()
		var all []resultChan
		for range 2 {
			a := newResultChan()
			p := tb.newPublication(t, s, OnCommit, a.complete, "x")
			p.Producer = producerID(testCaller, 1)
			tb.b.Publish(p)
			all = append(all, a)
		}
		synctest.Wait()
		if !all[0].pending() || !all[1].pending() {
			t.Error("acknowledged before the sync")
		}
		unblock()
		for i, a := range all {
			if r := <-a; r.Err != nil || r.Offset != 0 || r.Duplicate != (i == 1) {
				t.Errorf("%d: %+v", i, r)
			}
		}
	})
}

// The original is no longer available for comparison, so the retry is assumed to match it.
func TestRetryOfDeletedBatchIsDuplicate(t *testing.T) {
	tb := newTestBroker(t, newStubMetadata(), vfstest.NewMem(), log.SyncPeriodic)
	s := tb.shard(t, tb.meta.addStream(t, "t", "s", true, 1), 0)
	id := producerID(testCaller, 1)
	for seq := range uint64(3) {
		if r := tb.publishIdempotent(t, s, id, seq, "a"); r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	if _, err := s.DeleteRecords(t.Context(), 2); err != nil {
		t.Fatal(err)
	}
	if r := tb.publishIdempotent(t, s, id, 1, "a"); r.Err != nil || !r.Duplicate || r.Offset != 1 {
		t.Errorf("unexpected result %+v", r)
	}
	if r := tb.publishIdempotent(t, s, id, 2, "b"); sequenceErrorText(r.Err) != "sequence_reused" {
		t.Errorf("unexpected result %+v", r)
	}
}

func TestConditionalPublish(t *testing.T) {
	meta := newStubMetadata()
	tb := newTestBroker(t, meta, vfstest.NewMem(), log.SyncPeriodic)
	s := tb.shard(t, meta.addStream(t, "t", "s", true, 1), 0)
	for round := range ids.Offset(20) {
		expected := 3 * round
		var wg sync.WaitGroup
		results := make([]PublishResult, 4)
		for i := range results {
			wg.Go(func() {
				a := newResultChan()
				p := tb.newPublication(t, s, FireAndForget, a.complete, "a", "b", "c")
				p.Expected = expected
				tb.b.Publish(p)
				results[i] = <-a
			})
		}
		wg.Wait()
		written := 0
		for _, r := range results {
			var mismatch *OffsetMismatchError
			switch {
			case r.Err == nil && r.Offset == expected:
				written++
			case !errors.As(r.Err, &mismatch) || mismatch.Tail != int64(expected)+3 || r.Offset != ids.NoOffset:
				t.Errorf("round %d: %+v", round, r)
			}
		}
		if written != 1 || s.Bounds().End != expected+3 {
			t.Errorf("round %d: %d written, end offset %d", round, written, s.Bounds().End)
		}
	}
}

func TestRecordsAreTimestampedAtAppend(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addStream(t, "t", "s", true, 1), 0)
		release := stallNextWrite(t, s)
		tb.publishAsync(t, s, OnCommit, "held")
		waits := tb.publish(t, s, OnCommit, "later")
		time.Sleep(time.Second)
		at := time.Now()
		release()
		if r := <-waits; r.Err != nil {
			t.Fatal(r.Err)
		}
		found, ok, err := s.OffsetForTime(t.Context(), at.UnixMilli())
		if err != nil || !ok || found.Offset != 1 || found.Timestamp != at.UnixMilli() {
			t.Errorf("%+v %v %v", found, ok, err)
		}
	})
}
