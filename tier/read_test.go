package tier

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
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
