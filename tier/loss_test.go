package tier

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/replica"
)

func (f repairFixture) acceptLoss(r Range) error { return f.AcceptLoss(f.t.Context(), f.shard, r) }

// eachBatch reads the whole log.
func (f repairFixture) eachBatch(visit func(recordbatch.Header, []byte)) {
	f.t.Helper()
	for next, reader := f.bounds().Start, f.term().Reader(replica.ReadOptions{}); next < f.bounds().End; {
		chunks, n, err := reader.Read(f.t.Context(), next, 1<<20, true, nil)
		if err != nil || n == 0 {
			f.t.Fatalf("read %d bytes at offset %d: %v", n, next, err)
		}
		transfer := log.Transfer{Chunks: chunks}
		must(f.t, transfer.EachBatch(func(h recordbatch.Header, batch []byte) error {
			visit(h, batch)
			next = ids.Offset(h.NextOffset())
			return nil
		}))
		transfer.Release()
	}
}

// appendTimestamps appends one batch, with a record of valueBytes for each timestamp.
func (f repairFixture) appendTimestamps(valueBytes int, timestamps ...int64) {
	f.t.Helper()
	b, value := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{}), make([]byte, valueBytes)
	for _, ts := range timestamps {
		b.Append(ts, nil, value)
	}
	batch, err := b.Build()
	must(f.t, err)
	f.appendTo(f.shard, log.AppendInput{Batch: batch})
}

func TestReadersContinueAfterAnAcceptedLossAndAllOtherRecordsStay(t *testing.T) {
	for _, loseEntry := range []bool{false, true} {
		for _, lost := range []Range{{0, 10}, {20, 40}, {60, 70}} {
			withSevenObjects(t, 70, func(t *testing.T, f repairFixture) {
				for off := lost.Start; off < lost.End; off += 10 {
					f.loseRecords(off)
				}
				if loseEntry {
					f.loseHead()
				}
				_, _ = f.consume(0) // the reader reports the damage
				f.settle()
				f.expectReaderStopsAt(lost.Start, "accept-loss")
				f.expectProblems("with the damage", OpAudit, OpRead)
				must(t, f.acceptLoss(lost))
				f.expectProblems("after the loss was accepted")
				f.expectAllBut(lost)
				f.expectLost("after the loss was accepted")
				if want := 8 - int64(lost.End-lost.Start)/10; f.tier().Objects != want {
					t.Errorf("%d objects are listed, want %d", f.tier().Objects, want)
				}
			})
		}
	}
}

func TestAcceptLossKeepsARangeUnlessExactlyThatIsLost(t *testing.T) {
	withSevenObjects(t, 45, func(t *testing.T, f repairFixture) {
		putBack := f.loseRecords(0)
		f.loseRecords(20)
		f.loseRecords(40)
		f.loseRecords(60)
		f.settle()
		putBack()
		for name, r := range map[string]Range{
			"intact": {10, 20}, "put back": {0, 10}, "intact before": {10, 30}, "intact after": {20, 40},
			"part of an object": {20, 25}, "partly local": {40, 50}, "local": {60, 70}, "not uploaded": {70, 71},
		} {
			if err := f.acceptLoss(r); errcode.Of(err) != errcode.PolicyViolation {
				t.Errorf("%s: got %v, want PolicyViolation", name, err)
			}
		}
		other := ids.ShardID{Topic: f.shard.Topic, Partition: 1}
		if err := f.AcceptLoss(t.Context(), other, Range{20, 30}); errcode.Of(err) != errcode.NotReady {
			t.Errorf("on a node that does not lead the shard: got %v, want NotReady", err)
		}
		must(t, f.acceptLoss(Range{20, 30}))
		f.expectLost("after the first range", Range{40, 45})
		must(t, f.acceptLoss(Range{40, 45}))
		f.uploadAndTrim(70)
		f.expectAllBut(Range{20, 30}, Range{40, 45})
	})
}

func TestAcceptLossFirstLooksForAnotherObjectWithTheRecords(t *testing.T) {
	withSevenObjects(t, 0, func(t *testing.T, f repairFixture) {
		name := f.objectAt(20, recordsSuffix)
		f.addUnlisted(Range{20, 30})
		f.uploadAndTrim(70)
		f.lose(name)
		if err := f.acceptLoss(Range{20, 30}); errcode.Of(err) != errcode.PolicyViolation {
			t.Errorf("got %v, want PolicyViolation", err)
		}
		f.expectRecords(0, 71)
	})
}

func TestAcceptLossIgnoresOffsetsThatWereDeletedMeanwhile(t *testing.T) {
	for _, start := range []ids.Offset{25, 30, 35} {
		withSevenObjects(t, 70, func(t *testing.T, f repairFixture) {
			f.loseRecords(20)
			must(t, f.deleteRecords(start))
			must(t, f.acceptLoss(Range{20, 30}))
			f.expectAllBut(Range{20, 30})
			f.expectLost("after the loss was accepted")
		})
	}
}

func TestFailedRequestNeverMakesAcceptLossGiveUpOtherRecords(t *testing.T) {
	testutil.SlowWithRace(t)
	accept := func(f repairFixture, lost Range) {
		f.failEachRequest(func() error { return f.acceptLoss(lost) }, func(err error) bool {
			// The store's own message can name accounts and hosts.
			return errcode.Of(err) == errcode.StorageFailed && !strings.Contains(err.Error(), errStoreDown.Error())
		})
		f.expectLost("after the loss was accepted")
	}
	withSevenObjects(t, 70, func(t *testing.T, f repairFixture) {
		f.loseRecords(10)
		accept(f, Range{10, 20})
		f.expectAllBut(Range{10, 20})
	})
	withLargeAmongSmallObjects(t, func(t *testing.T, f repairFixture) {
		f.flipByte(f.objectAt(2, recordsSuffix), chunkBytes+300)
		accept(f, Range{3, 4})
	})
}

// segmentTimeStep is a difference of timestamps, in milliseconds, that starts a new segment.
const segmentTimeStep = 2000 * 24 * 3600 * 1000

// withLargeAmongSmallObjects runs test on five objects for the offsets 0 to 5. The third has two chunks, with the
// offsets 2 and 3. The timestamps of object i are i times segmentTimeStep.
func withLargeAmongSmallObjects(t *testing.T, test func(t *testing.T, f repairFixture)) {
	t.Helper()
	withSmallPages(t, fixtureOptions{segmentBytes: 2 * chunkBytes}, func(t *testing.T, f repairFixture) {
		for i := range int64(6) {
			if i == 2 {
				f.appendTimestamps(chunkBytes, i*segmentTimeStep)
			}
			f.appendTimestamps(recordBytes, i*segmentTimeStep)
		}
		f.uploadAndTrim(6)
		test(t, f)
	})
}

func TestAcceptedLossEndsTheTransactionsWhoseMarkersWereLost(t *testing.T) {
	withSmallPages(t, fixtureOptions{}, func(t *testing.T, f repairFixture) {
		for _, id := range []int64{1, 2} {
			opts := recordbatch.BuilderOptions{Producer: &recordbatch.Producer{ID: id}, Transactional: true}
			b := recordbatch.NewBuilder(nil, opts)
			b.Append(f.now().UnixMilli(), nil, recordValue(f.bounds().End))
			batch, err := b.Build()
			must(t, err)
			verification, _ := f.logs[0].BeginVerification(id, 0)
			f.appendTo(f.shard, log.AppendInput{Batch: batch, Verification: verification})
		}
		f.produce(13)
		f.newTerm()
		f.appendTo(f.shard, log.AppendInput{End: &log.EndTransaction{ProducerID: 1, Commit: true}})
		f.appendTo(f.shard, log.AppendInput{End: &log.EndTransaction{ProducerID: 2}})
		f.produce(20)
		f.settle()
		f.uploadAndTrim(f.tier().End)
		f.loseRecords(10)
		report, err := f.Check(t.Context(), f.shard, false)
		must(t, err)
		must(t, f.acceptLoss(report.Lost[0]))
		committed := map[int64]bool{}
		f.eachBatch(func(h recordbatch.Header, batch []byte) {
			if m, ok := recordbatch.ParseMarker(&h, batch); ok {
				committed[m.ProducerID] = m.Commit
			}
		})
		if len(committed) != 2 || !committed[1] || committed[2] {
			t.Errorf("a backup would get the outcomes %v, want a commit of 1 and an abort of 2", committed)
		}
		f.expectEpochsNeverFall()
	})
}

func TestLostObjectNoLongerDelaysRetention(t *testing.T) {
	for name, giveUp := range map[string]func(f repairFixture){
		"accepted loss": func(f repairFixture) { must(f.t, f.acceptLoss(Range{0, 10})) },
		"lost entry":    func(f repairFixture) { f.loseHead(); _ = f.repairRange(Range{0, 30}) },
	} {
		withSmallPages(t, fixtureOptions{configs: []string{"retention.ms=3600000"}}, func(t *testing.T, f repairFixture) {
			// The first object would never expire, and keeps the second from expiring.
			for _, age := range []time.Duration{-1000 * time.Hour, 2 * time.Hour, 0} {
				f.produceTo(f.shard, 10, f.now().Add(-age).UnixMilli(), recordbatch.BuilderOptions{})
			}
			f.produce(1)
			f.uploadAndTrim(30)
			f.loseRecords(0)
			giveUp(f)
			f.settle()
			f.expectOffsets(name, 20, 30, 30)
		})
	}
}

func TestAcceptedLossDoesNotMakeLaterRecordsExpire(t *testing.T) {
	withSevenObjects(t, 70, func(t *testing.T, f repairFixture) {
		f.configure("retention.ms=3600000")
		for off := ids.Offset(0); off < 70; off += 10 {
			f.loseRecords(off)
		}
		must(t, f.acceptLoss(Range{0, 70}))
		f.settle()
		f.expectOffsets("within the retention time", 0, 70, 70)
	})
}

// withLargeObject runs test when the only object has four chunks. Each of the first three has a large batch of two
// records, and the last has the offsets 6 and 7. The timestamps are those of the records.
func withLargeObject(t *testing.T, timestamps [8]int64, test func(t *testing.T, f repairFixture)) {
	t.Helper()
	withSmallPages(t, fixtureOptions{segmentBytes: 3*chunkBytes + 2*recordBytes}, func(t *testing.T, f repairFixture) {
		for i, valueBytes := range []int{chunkBytes / 2, chunkBytes / 2, chunkBytes / 2, 1} {
			f.appendTimestamps(valueBytes, timestamps[2*i:2*i+2]...)
		}
		f.appendTimestamps(2*recordBytes, 0)
		f.uploadAndTrim(8)
		test(t, f)
	})
}

func TestOnlyTheCorruptChunksOfAnObjectAreGivenUp(t *testing.T) {
	testutil.SlowWithRace(t)
	for name, chunks := range map[string][]int{"middle": {2, 1}, "ends": {3, 0}} {
		withLargeObject(t, [8]int64{}, func(t *testing.T, f repairFixture) {
			object, bytes := f.objectAt(0, recordsSuffix), f.tier().Bytes
			want := []int64{0, 2, 4, 6, 8}
			for _, i := range chunks {
				f.flipByte(object, i*chunkBytes+300)
				must(t, f.acceptLoss(Range{ids.Offset(2 * i), ids.Offset(2*i + 2)}))
				want = slices.DeleteFunc(want, func(off int64) bool { return off == int64(2*i) })
				if got := f.tier().Bytes; got < bytes || got > bytes+recordBytes {
					t.Errorf("%s: retention counts %d bytes for an object of %d", name, got, bytes)
				}
			}
			var got []int64
			f.eachBatch(func(h recordbatch.Header, _ []byte) {
				if h.RecordCount > 0 {
					got = append(got, h.BaseOffset)
				}
			})
			if !slices.Equal(got, want) {
				t.Errorf("%s: read the batches at %v, want %v", name, got, want)
			}
		})
	}
}

// A lifecycle rule of the bucket has this effect.
func TestLossOfAPageWithAllOfItsObjectsCanBeAccepted(t *testing.T) {
	for _, lost := range []Range{{0, 20}, {20, 40}, {40, 60}} {
		withSevenObjects(t, 70, func(t *testing.T, f repairFixture) {
			f.losePage(lost)
			f.loseRecords(lost.Start)
			f.loseRecords(lost.Start + 10)
			if report, err := f.Check(t.Context(), f.shard, false); err != nil || !slices.Equal(report.Lost, []Range{lost}) {
				t.Fatalf("the check returned %+v and %v, so an operator cannot give up the offsets %v", report, err, lost)
			}
			must(t, f.acceptLoss(lost))
			f.expectAllBut(lost)
		})
	}
}
