package broker

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

// startGeneration starts the next leader epoch with a generation-start batch, and returns the new Shard.
func (tb *testBroker) startGeneration(t *testing.T, old *Shard) *Shard {
	t.Helper()
	tb.meta.changeTopic(t, old.id.Topic, func(topic *metadata.Topic) { topic.Partitions[0].Epoch++ })
	synctest.Wait()
	s := tb.shard(t, old.Topic(), 0)
	Reader{Shard: s}.Bounds() // a consumer may ask before the batch is committed
	batch, err := recordbatch.GenerationStart()
	if err == nil {
		_, err = appendInternal(s, batch)
	}
	testutil.Must(t, err)
	return s
}

func TestReaderHidesGenerationStarts(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		topic := tb.meta.addTopic(t, "orders", 1, nil)
		v := Reader{Shard: tb.shard(t, topic, 0)}
		tb.mustPublish(t, v.Shard, "a", "b")
		for range 2 {
			v = Reader{Shard: tb.startGeneration(t, v.Shard)}
			if hw, n := v.Bounds().HighWatermark, v.Available(2, 1000); hw != 2 || n != 0 {
				t.Fatalf("high watermark %d with %d bytes available, want 2 and none", hw, n)
			}
		}
		woken := make(chan error, 1)
		if waiting, err := v.Wait(&Waiter{Until: 3, Notify: func(err error) { woken <- err }}); !waiting {
			t.Fatalf("a reader at the end does not wait: %v", err)
		}
		tb.mustPublish(t, v.Shard, "c")
		if err := <-woken; err != nil || v.Bounds().HighWatermark != 5 {
			t.Fatalf("after a record: %v, bounds %+v", err, v.Bounds())
		}
		for from, want := range []int64{0, 0, 4, 4, 4} {
			chunks, n, err := v.Read(context.Background(), ids.Offset(from), 1<<20, true, nil)
			if err != nil || len(chunks) != 1 {
				t.Fatalf("read from %d: %d chunks, %v", from, len(chunks), err)
			}
			if h, batch, _, _ := recordbatch.Next(chunks[0].Data); h.BaseOffset != want || n != len(batch) {
				t.Errorf("read from %d: %d bytes at offset %d, want only the batch at %d", from, n, h.BaseOffset, want)
			}
			releaseChunks(chunks)
		}
	})
}

// waits reports whether v would wait for the records below until.
func waits(t *testing.T, v Reader, until ids.Offset) bool {
	t.Helper()
	w := &Waiter{Until: until, Notify: func(error) {}}
	waiting, err := v.Wait(w)
	testutil.Must(t, err)
	v.CancelWait(w)
	return waiting
}

func TestEachIsolationLevelHasItsOwnEnd(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addTopic(t, "t", 1, nil), 0)
		tb.mustPublish(t, s, "a")
		s = tb.startGeneration(t, s)
		wantEnd := func(isolation Isolation, highWatermark, end ids.Offset) {
			t.Helper()
			defer tb.expectBuffersBack(t)()
			v := Reader{Shard: s, Isolation: isolation}
			if b := v.Bounds(); b.HighWatermark != highWatermark || v.End(b) != end {
				t.Errorf("isolation %d: got %+v, want high watermark %d and end %d", isolation, b, highWatermark, end)
			}
			if waits(t, v, end) || v.Available(0, 1) != 1 {
				t.Errorf("isolation %d: a consumer would wait for records that it may read", isolation)
			}
			chunks, n, err := v.Read(t.Context(), end, 1<<20, true, nil)
			releaseChunks(chunks)
			if n != 0 || err != nil || !waits(t, v, end+1) || v.Available(end, 1) != 0 {
				t.Errorf("isolation %d: a consumer at the end reads %d bytes, %v, or does not wait", isolation, n, err)
			}
		}
		wantEnd(ReadStable, 1, 1)
		wantEnd(ReadCommitted, 2, 2) // native readers get the generation start
		appendTransactional(t, s, 0)
		wantEnd(ReadUncommitted, 3, 3)
		wantEnd(ReadStable, 3, 1)
		wantEnd(ReadCommitted, 2, 2)
		tb.mustPublish(t, s, "b")
		if waits(t, Reader{Shard: s}, 4) || !waits(t, Reader{Shard: s}, 6) {
			t.Error("a wait does not end at the offset that was asked for")
		}

		_, err := s.term.Append(log.AppendInput{End: &replica.EndTransaction{ProducerID: 7}})
		testutil.Must(t, err)
		for isolation, want := range map[Isolation]bool{ReadUncommitted: true, ReadStable: true, ReadCommitted: false} {
			chunks, _, err := Reader{Shard: s, Isolation: isolation}.Read(t.Context(), 2, 1, true, nil)
			if got := len(chunkValues(t, chunks, 2)) > 0; err != nil || got != want {
				t.Errorf("isolation %d: got the aborted record = %t, %v; want %t", isolation, got, err, want)
			}
		}
	})
}

func TestWaitBeyondTheEndOutlastsEarlierRecords(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		v := Reader{Shard: tb.shard(t, tb.meta.addTopic(t, "t", 1, nil), 0)}
		var woken bool
		_, err := v.Wait(&Waiter{Until: 2, Notify: func(error) { woken = true }})
		testutil.Must(t, err)
		for _, want := range []bool{false, true} {
			if tb.mustPublish(t, v.Shard, "v"); woken != want {
				t.Errorf("with %d records, notified = %t", v.Bounds().End, woken)
			}
		}
	})
}

// The consumer has missed no record, so an error would make it reset its offset or stop for no reason.
func TestConsumerAtTheEndSurvivesTheDeletionOfGenerationStarts(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addTopic(t, "t", 1, map[string]string{"retention.ms": "1000"}), 0)
		tb.mustPublish(t, s, "a", "b")
		v := Reader{Shard: tb.startGeneration(t, s)}
		if v.Bounds().HighWatermark != 2 || v.InDeletedGap(2) {
			t.Errorf("before the deletion, offset 2 is not the end: %+v", v.Bounds())
		}
		time.Sleep(2 * time.Minute)
		if b := v.Bounds(); b.Start != 3 || b.HighWatermark != 3 {
			t.Fatalf("got %+v, want an empty log at offset 3", b)
		}
		chunks, _, err := v.Read(t.Context(), 2, 1000, true, nil)
		if err != nil || len(chunks) != 1 || v.Available(2, 1000) == 0 {
			t.Fatalf("a consumer in the gap waits, or gets %d chunks, %v", len(chunks), err)
		}
		if h, _ := recordbatch.ParseHeader(chunks[0].Data); h.RecordCount != 0 || h.NextOffset() != 3 {
			t.Errorf("got %+v, want an empty batch that ends at the log start offset", h)
		}
		_, _, err = v.Read(t.Context(), 1, 1000, true, nil)
		wantKind(t, "a consumer that has missed a record", err, errcode.OffsetOutOfRange)
		if v.InDeletedGap(3) {
			t.Error("the log start offset is in the gap")
		}
		if (Reader{Shard: tb.shard(t, tb.meta.addStream(t, "t", "memory", false, 1), 0)}).InDeletedGap(0) {
			t.Error("an ephemeral shard has a gap")
		}
	})
}

func TestUploadedGenerationStartIsNoGap(t *testing.T) {
	runTiered(t, func(f *tierFixture) {
		f.write(1)
		f.s = f.startGeneration(t, f.s)
		f.upload(2)
		if (Reader{Shard: f.s}).InDeletedGap(1) {
			t.Error("an offset that is in the object store counts as deleted")
		}
		_, err := f.s.DeleteRecords(f.t.Context(), 1)
		if err != nil || (Reader{Shard: f.s}).InDeletedGap(1) {
			t.Errorf("the log start offset counts as deleted: %v", err)
		}
	})
}

// A deletion in a tiered shard reaches the metadata before the log. A consumer must not skip those records unnoticed.
func TestRecordsThatAreDeletedOnlyInTheMetadataAreNoGap(t *testing.T) {
	runTiered(t, func(f *tierFixture) {
		f.write(1, 2, 3)
		f.setConfigs("remote.storage.enable=true")
		l, _ := f.s.term.Tiered()
		testutil.Must(t, f.b.tier.AdvanceStart(f.t.Context(), l, 2))
		if v := (Reader{Shard: f.s}); v.Bounds().Start != 2 || v.InDeletedGap(0) || v.InDeletedGap(1) {
			t.Errorf("with the bounds %+v, a deleted record counts as a gap", v.Bounds())
		}
	})
}

// All consumers of a shard share a cache, which one of them may update after another has read the bounds.
func TestGenerationStartStaysHiddenFromAConsumerThatWasOvertaken(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addTopic(t, "t", 1, nil), 0)
		tb.mustPublish(t, s, "a")
		v := Reader{Shard: tb.startGeneration(t, s)}
		earlier := v.Shard.Bounds()
		tb.mustPublish(t, v.Shard, "b")
		v.Bounds()
		if got := v.recordsEnd(earlier, earlier.HighWatermark); got != 1 {
			t.Errorf("the high watermark is %d, want the end of the first record", got)
		}
	})
}

func TestSearchForGenerationStartsReleasesItsBuffers(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addTopic(t, "t", 1, nil), 0)
		tb.mustPublish(t, s, "the first batch of an epoch must be read")
		defer tb.expectBuffersBack(t)()
		if b := (Reader{Shard: s}).Bounds(); b.HighWatermark != 1 {
			t.Errorf("got %+v, want high watermark 1", b)
		}
	}, func(o *Options) { o.Shared.Tail = log.NewTailCache(nil, -1, o.Shared.Pool, nil) }) // a cache would keep them
}

func TestHighWatermarkOfALogWithoutRecordsIsItsStart(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		v := Reader{Shard: tb.startGeneration(t, tb.shard(t, tb.meta.addTopic(t, "t", 1, nil), 0))}
		if b := v.Bounds(); b.HighWatermark != 0 {
			t.Errorf("got %+v", b)
		}
	})
}

func TestDeletionOfAllRecordsStopsAtTheConsumersHighWatermark(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addTopic(t, "t", 1, nil), 0)
		tb.mustPublish(t, s, "a", "b")
		v := Reader{Shard: tb.startGeneration(t, s)}
		for _, tt := range []struct{ to, want ids.Offset }{{1, 1}, {ids.NoOffset, 2}} {
			if start, err := v.DeleteRecords(t.Context(), tt.to); err != nil || start != tt.want {
				t.Errorf("deletion up to %d: the log starts at %d, %v; want %d", tt.to, start, err, tt.want)
			}
		}
	})
}

func TestKafkaConsumerReadsNothingFromALeaderWithoutALease(t *testing.T) {
	leaderStream := func(t *metadata.Topic) { t.Consistency = metadata.ConsistencyLeader }
	runCluster(t, log.SyncNone, leaderStream, func(t *testing.T, c *testCluster) {
		n, s := c.leader()
		for _, tt := range []struct {
			leaseAge time.Duration
			want     error
		}{{0, nil}, {testLease, replica.ErrLeaseExpired}} {
			n.leaseAge.Store(int64(tt.leaseAge))
			chunks, _, err := Reader{Shard: s}.Read(t.Context(), 0, 1000, true, nil)
			releaseChunks(chunks)
			wantKind(t, fmt.Sprint("lease of age ", tt.leaseAge), err, errcode.Of(tt.want))
		}
	})
}

// A chunk holds memory that is charged to a budget until it is released.
func TestChunksAfterAGenerationStartAreReleased(t *testing.T) {
	record := internalBatch(t, "k", "v")
	start, err := recordbatch.GenerationStart()
	testutil.Must(t, err)
	for _, tt := range []struct {
		middle   []byte
		wantKept int // chunks, each with one record
	}{{record, 3}, {slices.Concat(record, start, record), 2}, {slices.Concat(start, record), 1}} {
		var chunks []Chunk
		held := 0
		for _, data := range [][]byte{record, tt.middle, record} {
			chunks, held = append(chunks, Chunk{Data: data, Ref: buf.OnRelease(func() { held-- })}), held+1
		}
		kept, n, _ := cutAtGenerationStart(chunks)
		if len(kept) != tt.wantKept || held != tt.wantKept || n != tt.wantKept*len(record) {
			t.Errorf("%d chunks of %d bytes are returned and %d held, want %d", len(kept), n, held, tt.wantKept)
		}
	}
}
