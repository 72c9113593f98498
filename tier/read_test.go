package tier

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

const (
	testCacheBytes = 16 << 20
	// Each object has 1 MB.
	recordsPerObject, testValueBytes = 10, 100_000
)

// readFixture is a Service with one tiered shard, and no leader.
type readFixture struct {
	*Service
	store    *storetest.Memory
	disk     *vfstest.Mem
	diskFull atomic.Bool
	image    *metadata.Image
	tier     *metadata.Tier
}

func (f *readFixture) Image() *metadata.Image { return f.image }
func (*readFixture) Changed() <-chan struct{} { return nil }

func (*readFixture) Propose(context.Context, metadata.Command) (metadata.Result, error) {
	return metadata.Result{}, errors.ErrUnsupported
}

func newReadFixture(t *testing.T, objects int, downloadRate int64) *readFixture {
	f := &readFixture{store: storetest.NewMemory(), disk: vfstest.NewMem()}
	dir := layout{"c"}.shardDir(testShard)
	w := newTestWriter(f.store, dir, defaultPageEntries)
	for i := range objects {
		id := objectID{Offset: ids.Offset(i * recordsPerObject), Generation: 1}
		object, x := buildObject(t, id.Offset, 1, recordsPerObject, testValueBytes)
		must(t, w.add(t.Context(), x.entry(id)))
		f.store.Set(dir+id.name(recordsSuffix), object)
	}
	must(t, w.finish(t.Context()))
	f.tier = &metadata.Tier{Generation: 1, Version: 1, End: w.head.end()}
	w.describe(f.tier)
	topic := &metadata.Topic{ID: testShard.Topic, Name: "t", Partitions: make([]metadata.Partition, 5), TierGeneration: 1}
	topic.Partitions[testShard.Partition].Tier = f.tier
	b := metadata.NewBuilder(metadata.NewImage(nil))
	b.SetClusterID("c")
	if err := b.PutTopic(topic); err != nil {
		t.Fatal(err)
	}
	f.image = b.Build(1)
	f.Service = New(Options{
		Config:   Config{Store: f.store, CacheDir: "cache", CacheBytes: testCacheBytes, DownloadBytesPerSecond: downloadRate},
		Metadata: f, FS: f.disk, DiskFull: f.diskFull.Load, Pool: buf.NewPool(1 << 20), Memory: budget.New(1 << 20),
		Logger: zap.NewNop(),
	})
	t.Cleanup(func() {
		f.Close()
		if files, _ := f.disk.ReadDir("cache"); f.opts.Memory.Used() != 0 || len(files) > 0 {
			t.Errorf("%d bytes of memory and %d files remain", f.opts.Memory.Used(), len(files))
		}
	})
	return f
}

// read checks the record at off, as a sequential reader with a small limit would read it.
func (f *readFixture) read(ctx context.Context, off ids.Offset) error {
	limits := replica.RemoteLimits{End: f.tier.End, MaxBytes: testValueBytes, FirstWhole: true, LocalStart: f.tier.End}
	for {
		chunks, _, err := f.Read(testShard, f.tier, off, limits, nil)
		if pending, ok := errors.AsType[*replica.DownloadPending](err); ok && pending.Wait(ctx) == nil {
			continue
		}
		if err != nil {
			return err
		}
		result := log.Transfer{Chunks: chunks}
		defer result.Release()
		if h, _, rest, err := recordbatch.Next(chunks[0].Data); err != nil || h.BaseOffset != int64(off) || len(rest) > 0 {
			return fmt.Errorf("offset %d: got %+v and %d more bytes, %w", off, h, len(rest), err)
		}
		return nil
	}
}

func TestThousandReadersStayWithinTheLimitsOfTheCache(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, diskFull := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			const objects = 60
			f := newReadFixture(t, objects, 0)
			f.diskFull.Store(diskFull)
			f.store.SetHook(func(_ context.Context, _ storetest.Op, _ string, do func() error) error {
				time.Sleep(20 * time.Millisecond)
				if memory, disk := f.opts.Memory.Used(), f.cache.usedDiskBytes(); memory > 2*minMemoryBytes || disk > testCacheBytes {
					t.Errorf("using %d bytes of memory and %d on disk", memory, disk)
				}
				return do()
			})
			var readers errgroup.Group
			for i := range 1000 {
				readers.Go(func() error {
					from := ids.Offset(i * 7 % (objects*recordsPerObject - 2))
					return errors.Join(f.read(t.Context(), from), f.read(t.Context(), from+1))
				})
			}
			if err := readers.Wait(); err != nil {
				t.Error(err)
			}
			if files, _ := f.disk.ReadDir("cache"); len(files) > testCacheBytes/1_000_000+1 || diskFull && len(files) > 0 {
				t.Errorf("the cache has %d files", len(files))
			}
		})
	}
}

func TestSequentialReaderGetsChunksInAdvanceWithinTheRateLimit(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, c := range []struct {
		rate     int64
		min, max time.Duration
	}{{0, 0, 13 * time.Second}, {500_000, 39 * time.Second, time.Minute}} {
		synctest.Test(t, func(t *testing.T) {
			f := newReadFixture(t, 20, c.rate)
			f.store.SetHook(func(_ context.Context, _ storetest.Op, _ string, do func() error) error {
				time.Sleep(time.Second)
				return do()
			})
			start := time.Now()
			for off := range f.tier.End {
				if err := f.read(t.Context(), off); err != nil {
					t.Fatal(err)
				}
			}
			if took, bytes := time.Since(start), f.store.BytesRead(); took < c.min || took > c.max || bytes > f.tier.Bytes+2000 {
				t.Errorf("at the rate %d, %d bytes took %v", c.rate, bytes, took)
			}
		})
	}
}

func TestCorruptCacheFileIsNeverServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newReadFixture(t, 1, 0)
		if err := f.read(t.Context(), 0); err != nil {
			t.Fatal(err)
		}
		file, err := f.disk.OpenFile("cache/1", os.O_WRONLY, 0)
		if err == nil {
			_, err = file.WriteAt([]byte{1}, 7)
		}
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(f.read(t.Context(), 0), file.Close()); errcode.Of(err) != errcode.StorageFailed {
			t.Errorf("got %v", err)
		}
		if err := f.read(t.Context(), 0); err != nil {
			t.Errorf("the chunk was not downloaded again: %v", err)
		}
	})
}

func TestCachedChunkIsNotHiddenByOneThatItOverlaps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newReadFixture(t, 1, 0)
		f.cache.putChunk(&chunk{base: 3, end: position{testShard, 1, 5}}, []byte("from before a repair"))
		if err := f.read(t.Context(), 0); err != nil {
			t.Error(err)
		}
	})
}

func TestReaderOfManyRangesDownloadsLittleMoreThanItReads(t *testing.T) {
	testutil.SlowWithRace(t)
	synctest.Test(t, func(t *testing.T) {
		const ranges, objectsPerRange = 12, 5 // one chunk of each range fits into the cache, but two do not
		f := newReadFixture(t, ranges*objectsPerRange, 0)
		for i := range ids.Offset(objectsPerRange * recordsPerObject) {
			for r := range ids.Offset(ranges) {
				if err := f.read(t.Context(), r*objectsPerRange*recordsPerObject+i); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
			}
		}
		if bytes := f.store.BytesRead(); bytes > f.tier.Bytes*3/2 {
			t.Errorf("downloaded %d bytes of %d", bytes, f.tier.Bytes)
		}
	})
}

func TestFailedDownloadIsNotReportedForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newReadFixture(t, 1, 0)
		f.store.SetHook(func(context.Context, storetest.Op, string, func() error) error { return errors.New("timeout") })
		if err := f.read(t.Context(), 0); err == nil || len(f.Status().Problems) != 1 {
			t.Fatalf("got %v and %+v", err, f.Status())
		}
		time.Sleep(failureMemory)
		if f.downloads.forget(); len(f.Status().Problems) > 0 {
			t.Errorf("got %+v", f.Status())
		}
	})
}

func TestCloseWaitsForARequestThatNoReaderAwaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newReadFixture(t, 1, 0)
		var requests atomic.Int32
		f.store.SetHook(func(_ context.Context, _ storetest.Op, _ string, do func() error) error {
			requests.Add(1)
			defer requests.Add(-1)
			time.Sleep(time.Minute)
			return do()
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := f.read(ctx, 0); err == nil {
			t.Error("the read did not wait for the manifest")
		}
		if f.Close(); requests.Load() != 0 {
			t.Error("a request is still running")
		}
	})
}

// download waits until the record at off is cached, and for any downloads in advance.
func (f *readFixture) download(t *testing.T, off ids.Offset) {
	t.Helper()
	if _, ok := errors.AsType[*replica.DownloadPending](f.Download(testShard, f.tier, off)); !ok {
		t.Fatalf("no download has started for offset %d", off)
	}
	synctest.Wait()
	if err := f.Download(testShard, f.tier, off); err != nil {
		t.Fatalf("offset %d is not cached after its download: %v", off, err)
	}
}

func TestReadThatFitsNoBatchReturnsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newReadFixture(t, 1, 0)
		f.download(t, 0)
		for maxBytes, want := range map[int]int{testValueBytes: 0, 2 * testValueBytes: 1} {
			chunks, _, err := f.Read(testShard, f.tier, 0, replica.RemoteLimits{End: f.tier.End, MaxBytes: maxBytes}, nil)
			if err != nil || len(chunks) != want {
				t.Errorf("within %d bytes: got %d chunks (%v), want %d", maxBytes, len(chunks), err, want)
			}
			(&log.Transfer{Chunks: chunks}).Release()
		}
	})
}

func TestReaderDownloadsAgainIfItsCacheFileIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newReadFixture(t, 1, 0)
		f.download(t, 0)
		must(t, f.disk.Remove("cache/1"))
		if err := f.read(t.Context(), 0); err != nil {
			t.Errorf("the reader got %v", err)
		}
	})
}

func TestOnlyASequentialReaderCausesDownloadsInAdvance(t *testing.T) {
	const second, third = recordsPerObject, 2 * recordsPerObject
	for name, c := range map[string]struct {
		firstIsCached bool
		from          ids.Offset
		maxBytes      int
		want          bool
	}{
		"start of a chunk":           {false, second, testValueBytes, false},
		"second half of a chunk":     {false, third - 2, testValueBytes, true},
		"after the previous chunk":   {true, second, testValueBytes, true},
		"lookup of a single batch":   {true, third - 2, 1, false},
		"lookup of a record by time": {true, third - 2, blockBytes, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newReadFixture(t, 3, 0)
			if c.firstIsCached {
				f.download(t, 0)
			}
			f.download(t, second)
			limits := replica.RemoteLimits{End: f.tier.End, MaxBytes: c.maxBytes, FirstWhole: true, LocalStart: f.tier.End}
			chunks, _, err := f.Read(testShard, f.tier, c.from, limits, nil)
			must(t, err)
			(&log.Transfer{Chunks: chunks}).Release()
			synctest.Wait()
			if got := f.Download(testShard, f.tier, third) == nil; got != c.want {
				t.Errorf("%s: the next chunk was downloaded: %v, want %v", name, got, c.want)
			}
		})
	}
}

func TestReadsOfACachedChunkDoNotRepeatAFailingDownloadInAdvance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newReadFixture(t, 2, 0)
		f.download(t, 0)
		attempts := hookRequests(f.store, storetest.OpGet, recordsSuffix, failRequest)
		limits := replica.RemoteLimits{
			End: f.tier.End, MaxBytes: testValueBytes, FirstWhole: true, LocalStart: f.tier.End,
		}
		for range 5 {
			chunks, _, err := f.Read(testShard, f.tier, recordsPerObject-1, limits, nil)
			must(t, err)
			(&log.Transfer{Chunks: chunks}).Release()
			synctest.Wait()
		}
		if n := attempts.Load(); n != 1 {
			t.Errorf("%d downloads in advance, want 1: during an outage, each read would add goroutines", n)
		}
	})
}

func TestAbortedListsTheTransactionsThatOverlapACachedRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newReadFixture(t, 0, 0)
		h, dir := newScriptedHistory(t, "- 1 1 a1 - 2 | a2"), f.bucket(testShard).dir
		for name, data := range h.store.Objects() {
			f.store.Set(dir+name, data)
		}
		w := newTestWriter(f.store, dir, defaultPageEntries)
		w.head = h.head
		must(t, w.finish(t.Context()))
		w.describe(f.tier)
		f.tier.End = h.head.end()
		if _, ok := f.Aborted(testShard, f.tier, 0, 1); ok {
			t.Error("records that are not cached count as committed")
		}
		f.download(t, 0)
		for r, want := range map[Range][]int64{
			{0, 1}: nil, {0, 2}: {1}, {2, 3}: {1}, {3, 4}: {1}, {4, 5}: nil, {4, 6}: {2}, {0, 6}: {1, 2},
		} {
			list, ok := f.Aborted(testShard, f.tier, r.Start, r.End)
			var got []int64
			for _, a := range list {
				got = append(got, a.ProducerID)
			}
			if !ok || !slices.Equal(got, want) {
				t.Errorf("a reader of %v would drop the records of the producers %v (%v), want %v", r, got, ok, want)
			}
		}
		if _, ok := f.Aborted(testShard, f.tier, 0, 7); ok {
			t.Error("the list of one chunk was used for records beyond it")
		}
	})
}

// expectLookups compares the lookups by time below end with the timestamps of the records, from the log start on.
func (f repairFixture) expectLookups(timestamps []int64, end ids.Offset) {
	f.t.Helper()
	start := f.bounds().Start
	remaining := timestamps[min(start, end):end]
	check := func(kind string, ts int64, want int, got log.TimeOffset, ok bool, err error) {
		f.t.Helper()
		isRight := want >= 0 && got.Offset == start+ids.Offset(want) && got.Timestamp == remaining[want]
		if err != nil || ok != (want >= 0) || ok && !isRight {
			f.t.Fatalf("%s %d in the offsets %d to %d: got %+v, %v, %v; want position %d of %v",
				kind, ts, start, end-1, got, ok, err, want, remaining)
		}
	}
	largest := slices.Max(append([]int64{-1}, remaining...))
	for ts := range slices.Max(timestamps) + 2 {
		got, ok, err := f.OffsetForTime(f.t.Context(), f.shard, f.term(), ts, end)
		check("time", ts, slices.IndexFunc(remaining, func(stamp int64) bool { return stamp >= ts }), got, ok, err)
	}
	for _, atLeast := range []int64{0, max(largest, 0), largest + 1} {
		want := -1
		if largest >= atLeast {
			want = slices.Index(remaining, largest)
		}
		got, ok, err := f.MaxTimestamp(f.t.Context(), f.shard, f.term(), atLeast, end)
		check("largest time from", atLeast, want, got, ok, err)
	}
}

func TestLookupsByTimeFindTheFirstMatchAmongTheRecordsThatRemain(t *testing.T) {
	// Each object has two batches of two records.
	for _, timestamps := range [][]int64{
		{1, 2, 3, 3, 2, 4, 4, 5, 6, 1, 1, 1, 1, 1, 1, 7, 8, 8, 2, 9, 3, 3, 3, 3, 1, 10, 1, 1},
		{12, 1, 11, 11, 2, 3, 10, 1, 1, 9, 2, 9, 8, 1, 7, 1, 2, 2, 2, 2, 1, 6, 5, 1, 4, 3, 2, 1},
	} {
		withSmallPages(t, fixtureOptions{segmentBytes: 2 * recordBytes}, func(t *testing.T, f repairFixture) {
			f.expectLookups(timestamps, 0)
			for pair := range slices.Chunk(timestamps, 2) {
				f.appendTimestamps(400, pair...)
			}
			f.appendTimestamps(400, 0, 0)
			f.uploadAndTrim(28)
			for start := range ids.Offset(29) {
				must(t, f.deleteRecords(start))
				for end := ids.Offset(0); end <= 28; end += 4 {
					f.expectLookups(timestamps, end)
				}
			}
		})
	}
}

func TestLookupsByTimeInALargeObjectReadOnlyTheChunksThatCanMatch(t *testing.T) {
	testutil.SlowWithRace(t)
	timestamps := [8]int64{1, 2, 6, 3, 5, 1, 4, 2}
	withLargeObject(t, timestamps, func(t *testing.T, f repairFixture) {
		lookUp := func(ts int64, want ids.Offset) {
			t.Helper()
			got, ok, err := f.OffsetForTime(t.Context(), f.shard, f.term(), ts, 8)
			if err != nil || !ok || got.Offset != want {
				t.Errorf("time %d: got %+v, %v, %v; want offset %d", ts, got, ok, err, want)
			}
		}
		largest := func(start, want ids.Offset) {
			t.Helper()
			must(t, f.deleteRecords(start))
			got, ok, err := f.MaxTimestamp(t.Context(), f.shard, f.term(), 0, 8)
			if err != nil || !ok || got.Offset != want {
				t.Errorf("largest time from offset %d: got %+v, %v, %v; want offset %d", start, got, ok, err, want)
			}
		}
		object := f.objectAt(0, recordsSuffix)
		f.flipByte(object, 300)
		if got, _, err := f.OffsetForTime(t.Context(), f.shard, f.term(), 2, 8); errcode.Of(err) != errcode.StorageFailed {
			t.Errorf("the lookup has skipped a corrupt chunk: got %+v and %v", got, err)
		}
		const thirdChunk = 2*chunkBytes + 300
		f.flipByte(object, thirdChunk)
		lookUp(3, 2)
		largest(1, 2)
		must(t, f.deleteRecords(5))
		if got, _, err := f.MaxTimestamp(t.Context(), f.shard, f.term(), 5, 8); errcode.Of(err) != errcode.StorageFailed {
			t.Errorf("the largest timestamp may be in a corrupt chunk: got %+v and %v", got, err)
		}
		f.flipByte(object, thirdChunk) // it is intact again
		f.sleep(downloadBackoff)
		largest(5, 6)
		largest(7, 7)

		f.lose(object)
		if got, _, err := f.MaxTimestamp(t.Context(), f.shard, f.term(), 0, 8); errcode.Of(err) != errcode.StorageFailed {
			t.Errorf("without the object: got %+v and %v", got, err)
		}
	})
}

// withRisingTimes runs test on seven objects, in which each record's timestamp is its offset.
func withRisingTimes(t *testing.T, test func(t *testing.T, f repairFixture)) {
	t.Helper()
	withSmallPages(t, fixtureOptions{}, func(t *testing.T, f repairFixture) {
		for off := range int64(71) {
			f.produceTo(f.shard, 1, off, recordbatch.BuilderOptions{})
		}
		f.uploadAndTrim(70)
		test(t, f)
	})
}

func TestLookupByTimeFailsOnlyIfDamageCouldHideItsResult(t *testing.T) {
	const fails, none = -2, -1
	type lookup struct {
		ts        int64
		end, want ids.Offset
	}
	loseEntry := func(off ids.Offset) func(repairFixture) {
		return func(f repairFixture) {
			f.loseRecords(off)
			f.loseHead()
			_ = f.repairRange(Range{0, 70}) // it returns the gap
		}
	}
	for name, c := range map[string]struct {
		damage  func(repairFixture)
		lookups []lookup
	}{
		"object": {func(f repairFixture) { f.loseRecords(20) }, []lookup{
			{19, 70, 19}, {20, 70, fails}, {29, 70, fails}, {30, 70, 30}, {20, 20, none},
		}},
		"page": {func(f repairFixture) { f.losePage(Range{20, 40}) }, []lookup{
			{19, 70, 19}, {39, 70, fails}, {40, 70, 40}, {25, 20, none},
		}},
		"head": {repairFixture.loseHead, []lookup{{69, 70, fails}, {70, 70, none}, {0, 0, none}}},
		"gap": {loseEntry(20), []lookup{
			{19, 70, 19}, {25, 70, fails}, {65, 70, fails}, {25, 20, none},
		}},
		"gap at the end": {loseEntry(60), []lookup{{59, 70, 59}}},
		"lost commits": {func(f repairFixture) {
			f.produceTo(f.shard, 10, 75, recordbatch.BuilderOptions{})
			old := f.tier()
			f.uploadAndTrim(80)
			f.restoreTier(old)
		}, []lookup{{75, 80, fails}, {75, 70, none}}},
	} {
		withRisingTimes(t, func(t *testing.T, f repairFixture) {
			c.damage(f)
			for _, l := range c.lookups {
				found, ok, err := f.OffsetForTime(t.Context(), f.shard, f.term(), l.ts, l.end)
				got := found.Offset
				if errcode.Of(err) == errcode.StorageFailed {
					got = fails
				} else if must(t, err); !ok {
					got = none
				}
				if got != l.want {
					t.Errorf("%s: the lookup %+v returned %+v, %v, %v", name, l, found, ok, err)
				}
			}
		})
	}
}

// expectLargestTime checks the offset that MaxTimestamp finds below end. want is ids.NoOffset if it must find none.
func (f repairFixture) expectLargestTime(when string, atLeast int64, end, want ids.Offset) {
	f.t.Helper()
	got, ok, err := f.MaxTimestamp(f.t.Context(), f.shard, f.term(), atLeast, end)
	if err != nil || ok != (want != ids.NoOffset) || ok && got.Offset != want {
		f.t.Errorf("%s: got %+v, %v, %v; want offset %d, which the damage cannot change", when, got, ok, err, want)
	}
}

func TestLargestTimestampNeedsNoPageThatCannotChangeIt(t *testing.T) {
	withRisingTimes(t, func(_ *testing.T, f repairFixture) {
		f.losePage(Range{0, 20})
		f.expectLargestTime("without the first page", 0, 70, 69)
		f.losePage(Range{20, 40})
		f.expectLargestTime("without the last page, if a local record is later", 40, 40, ids.NoOffset)
	})
	withSmallPages(t, fixtureOptions{}, func(_ *testing.T, f repairFixture) {
		f.produceTo(f.shard, 71, 5, recordbatch.BuilderOptions{})
		f.uploadAndTrim(30)
		f.losePage(Range{20, 40})
		f.expectLargestTime("without a page that only repeats the largest timestamp", 0, 30, 0)
	})
}

func TestLargestTimestampNeedsNoRecordsThatAreAllOlderThanALocalOne(t *testing.T) {
	testutil.SlowWithRace(t)
	withLargeObject(t, [8]int64{1, 2, 6, 3, 5, 1, 5, 2}, func(t *testing.T, f repairFixture) {
		const local = 2 * segmentTimeStep
		f.appendTimestamps(1, 6)
		f.appendTimestamps(1, local) // each of these two begins a segment
		f.appendTimestamps(1, 2*local)
		f.uploadAndTrim(10)
		object := f.objectAt(0, recordsSuffix)
		putBack := f.lose(object)
		f.expectLargestTime("without an object that begins at the log start", local, 8, ids.NoOffset)
		must(t, f.deleteRecords(1))
		f.expectLargestTime("without an object whose maximum the next one has too", local, 10, ids.NoOffset)
		putBack()
		f.flipByte(object, chunkBytes+300)
		f.flipByte(object, 2*chunkBytes+300)
		must(t, f.deleteRecords(2))
		f.expectLargestTime("with a corrupt chunk that begins at the log start", local, 8, ids.NoOffset)
		must(t, f.deleteRecords(5))
		f.expectLargestTime("with a corrupt chunk whose maximum the next one has too", local, 8, ids.NoOffset)
	})
}

func TestLookupByTimeInACachedSmallObjectSucceedsDuringAnOutage(t *testing.T) {
	withRisingTimes(t, func(t *testing.T, f repairFixture) {
		f.expectRecords(0, 71)
		f.failStore("", "")
		got, ok, err := f.OffsetForTime(t.Context(), f.shard, f.term(), 25, 70)
		if err != nil || !ok || got.Offset != 25 {
			t.Errorf("got %+v, %v, %v; want offset 25 from the cache", got, ok, err)
		}
	})
}

func TestLookupThatFindsDamageHasItRepaired(t *testing.T) {
	withRisingTimes(t, func(t *testing.T, f repairFixture) {
		f.losePage(Range{20, 40})
		if got, ok, err := f.MaxTimestamp(t.Context(), f.shard, f.term(), 0, 70); err != nil || !ok || got.Offset != 69 {
			t.Errorf("the largest timestamp does not depend on the page: got %+v, %v, %v", got, ok, err)
		}
		must(t, f.deleteRecords(5))
		if got, ok, err := f.MaxTimestamp(t.Context(), f.shard, f.term(), 0, 20); err != nil || !ok || got.Offset != 19 {
			t.Errorf("the page is for local records: got %+v, %v, %v", got, ok, err)
		}
		if _, _, err := f.MaxTimestamp(t.Context(), f.shard, f.term(), 0, 30); errcode.Of(err) != errcode.StorageFailed {
			t.Errorf("without the page: got %v", err)
		}
		f.settle()
		if got, ok, err := f.MaxTimestamp(t.Context(), f.shard, f.term(), 0, 30); err != nil || !ok || got.Offset != 29 {
			t.Errorf("after the time for a repair: got %+v, %v, %v", got, ok, err)
		}
	})
}

func TestLookupByTimeContinuesAfterRecordsThatAreDeletedMeanwhile(t *testing.T) {
	withRisingTimes(t, func(t *testing.T, f repairFixture) {
		f.store.SetHook(func(_ context.Context, _ storetest.Op, name string, do func() error) error {
			if strings.HasSuffix(name, recordsSuffix) {
				if err := f.deleteRecords(25); err != nil {
					return err
				}
			}
			return do()
		})
		if got, ok, err := f.OffsetForTime(t.Context(), f.shard, f.term(), 5, 70); err != nil || !ok || got.Offset != 25 {
			t.Errorf("got %+v, %v, %v; want the new log start, 25", got, ok, err)
		}
	})
}

func TestLookupsByTimeDoNotNeedALargeObjectOfOlderRecords(t *testing.T) {
	withLargeAmongSmallObjects(t, func(t *testing.T, f repairFixture) {
		f.loseRecords(2)
		must(t, f.deleteRecords(3))
		got, ok, err := f.OffsetForTime(t.Context(), f.shard, f.term(), 3*segmentTimeStep, 6)
		if err != nil || !ok || got.Offset != 4 {
			t.Errorf("got %+v, %v, %v; want offset 4", got, ok, err)
		}
		if got, ok, err := f.MaxTimestamp(t.Context(), f.shard, f.term(), 0, 6); err != nil || !ok || got.Offset != 5 {
			t.Errorf("largest time: got %+v, %v, %v; want offset 5", got, ok, err)
		}
	})
}

func TestLookupByTimeFindsNothingInTheStoreOnceTieringIsOff(t *testing.T) {
	withRisingTimes(t, func(t *testing.T, f repairFixture) {
		f.configure("remote.storage.enable=false", "remote.log.delete.on.disable=true")
		if got, ok, err := f.OffsetForTime(t.Context(), f.shard, f.term(), 0, 70); ok || err != nil {
			t.Errorf("got %+v, %v, %v", got, ok, err)
		}
	})
}

// The pages that a copy makes up do not know their timestamps.
func TestCopyFindsTheLargestTimestampWithoutAManifest(t *testing.T) {
	const objects = rebuiltPageObjects + 10
	withNode(t, func(t *testing.T, node *nodeFixture) {
		f := repairFixture{node}
		for i := range int64(objects + 1) {
			f.appendTimestamps(1, i*segmentTimeStep)
		}
		f.uploadAndTrim(objects)
		f.becomeCopy()
		f.loseHead()
		got, ok, err := f.MaxTimestamp(t.Context(), f.shard, f.term(), 0, objects)
		if err != nil || !ok || got.Offset != objects-1 {
			t.Errorf("got %+v, %v, %v; want the last uploaded record", got, ok, err)
		}
	})
}

// openHookFS calls beforeRead before a file is opened for reading.
type openHookFS struct {
	vfs.FS
	beforeRead func()
}

func (h *openHookFS) OpenFile(name string, flag int, perm os.FileMode) (vfs.File, error) {
	if flag == os.O_RDONLY {
		h.beforeRead()
	}
	return h.FS.OpenFile(name, flag, perm)
}

func TestReaderDownloadsAgainIfItsChunkIsEvictedDuringTheRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newReadFixture(t, 2, 0)
		opts, disk := f.opts, &openHookFS{FS: f.disk}
		opts.FS, opts.CacheBytes = disk, recordsPerObject*testValueBytes*3/2 // the second chunk reuses the file
		f.Close()
		f.Service = New(opts)
		disk.beforeRead = sync.OnceFunc(func() { f.download(t, recordsPerObject) })
		if err := f.read(t.Context(), 0); err != nil {
			t.Errorf("the reader got %v", err)
		}
	})
}
