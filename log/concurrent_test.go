package log

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

// withConstantEviction makes every append start a checkpoint, and leaves no memory for indexes.
func withConstantEviction(e *env) {
	e.shared.MaxBacklogBytes, e.shared.Memory = 1, budget.NewNode(100)
}

// TestConcurrentReadsAndMaintenance runs readers concurrently with appends, syncs, retention and compaction.
func TestConcurrentReadsAndMaintenance(t *testing.T) {
	for _, compact := range []bool{false, true} {
		e := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) {
			c.SegmentBytes, c.RetentionBytes, c.Compact, c.Delete = 3000, 12000, compact, !compact
		}), func(e *env) { e.shared.Syncer = NewSyncer(SyncPeriodic, time.Millisecond, 2) },
			withShared(func(s *Shared) { s.Tail = NewTailCache(nil, 5000, s.Pool, nil) }), withConstantEviction,
			withRounds(40<<10))
		e.shared.Syncer.Start()
		l := e.open()
		var done atomic.Bool
		var wg sync.WaitGroup
		for g := range 3 {
			wg.Go(func() {
				rnd := rand.New(rand.NewPCG(uint64(g), 5))
				for !done.Load() {
					readSome(t, l, rnd, compact)
				}
			})
		}
		wg.Go(func() {
			for !done.Load() {
				if _, err := l.Maintain(t.Context()); err != nil {
					t.Errorf("maintain: %v", err)
				}
				if _, err := l.SyncNow(); err != nil {
					t.Errorf("sync: %v", err)
				}
				l.Producers(func(ProducerState) bool { return true })
			}
		})
		for i := range 3000 {
			in := keyedBatch(t, recordbatch.BuilderOptions{
				Producer: &recordbatch.Producer{ID: int64(i % 5), BaseSequence: int32(i / 5)},
			}, int64(1000+i),
				fmt.Sprint("key", i%17), fmt.Sprint("value", i))
			in.Epoch = ids.LeaderEpoch(i / 500)
			if _, err := l.Append(in); err != nil {
				t.Errorf("append: %v", err)
				break
			}
			l.SetFloor(l.Bounds().End)
			if i%400 == 399 {
				if err := l.AdvanceStart(l.Bounds().Start + 3); err != nil {
					t.Errorf("advance: %v", err)
				}
			}
		}
		done.Store(true)
		wg.Wait()
		if err := l.Close(true); err != nil {
			t.Error(err)
		}
		e.shared.Syncer.Close()
	}
}

// readSome performs a random read and lookups on a log that is changing, and checks checksums and offset order. gaps
// allows missing offsets, as in a compacted log.
func readSome(t *testing.T, l *Log, rnd *rand.Rand, gaps bool) {
	b := l.Bounds()
	if b.Start > b.End || b.DurableEnd > b.End {
		t.Errorf("%+v", b)
	}
	from := b.Start + ids.Offset(rnd.Int64N(int64(b.End-b.Start)+1))
	chunks, _, err := l.Read(from, b.End, 1+rnd.IntN(6000), true, nil)
	if err != nil {
		if errcode.Of(err) != errcode.OffsetOutOfRange {
			t.Errorf("read: %v", err)
		}
		return
	}
	next := int64(-1)
	for _, c := range chunks {
		for rest := c.Data; len(rest) > 0; {
			h, batch, tail, err := recordbatch.Next(rest)
			if err != nil || recordbatch.CheckCRC(batch) != nil {
				t.Errorf("Read returned a corrupt batch: %v", err)
				return
			}
			if next >= 0 && h.BaseOffset != next && !(gaps && h.BaseOffset > next) {
				t.Errorf("batch at %d after one that ends at %d", h.BaseOffset, next)
			}
			next, rest = h.NextOffset(), tail
		}
		c.Ref.Release()
	}
	l.Available(from, b.End, 10_000)
	if _, _, err := l.OffsetForTime(1000+rnd.Int64N(3000), b.End); err != nil &&
		errcode.Of(err) != errcode.OffsetOutOfRange {
		t.Errorf("OffsetForTime: %v", err)
	}
	l.EndOfEpoch(ids.LeaderEpoch(rnd.IntN(6)))
}

// A reader must not combine a segment size loaded before a roll with the last block's checksum loaded after it. That
// would falsely report corruption.
func TestConcurrentReadsAndRolls(t *testing.T) {
	testutil.SlowWithRace(t)
	e := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.SegmentBytes, c.IndexIntervalBytes = 1500, 256 }),
		withConstantEviction)
	e.shared.Syncer.Start()
	defer e.shared.Syncer.Close()
	l := e.open()
	mustAppend(t, l, batchSpec{size: 100})
	var done atomic.Bool
	var wg sync.WaitGroup
	for g := range 4 {
		wg.Go(func() {
			rnd := rand.New(rand.NewPCG(uint64(g), 2))
			for !done.Load() {
				end := l.Bounds().End
				from := max(0, end-1-ids.Offset(rnd.IntN(8)))
				chunks, n, err := l.Read(from, end, 1+rnd.IntN(2000), true, nil)
				if err != nil || n == 0 {
					t.Errorf("from %d of %d: %d bytes, %v", from, end, n, err)
					return
				}
				for _, c := range chunks {
					c.Ref.Release()
				}
			}
		})
	}
	for range 4000 {
		mustAppend(t, l, batchSpec{size: 100})
	}
	done.Store(true)
	wg.Wait()
}

// Reads below the high watermark must succeed while the log is repeatedly extended and truncated back to it.
func TestConcurrentReadsAndTruncation(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.SegmentBytes = 1500 }), withShared(func(s *Shared) {
		s.Tail = NewTailCache(nil, 3000, s.Pool, nil)
	}), withConstantEviction)
	e.shared.Syncer.Start()
	defer e.shared.Syncer.Close()
	l := e.open()
	m := newModel()
	for range 20 {
		if err := m.append(l, batchSpec{size: 100}.input(t)); err != nil {
			t.Fatal(err)
		}
	}
	mark := m.end
	var done atomic.Bool
	var wg sync.WaitGroup
	for g := range 3 {
		wg.Go(func() {
			rnd := rand.New(rand.NewPCG(uint64(g), 1))
			for !done.Load() {
				from := ids.Offset(rnd.Int64N(int64(mark)))
				chunks, n, err := l.Read(from, mark, 1+rnd.IntN(3000), true, nil)
				if err != nil || n == 0 {
					t.Errorf("from %d: %d bytes, %v", from, n, err)
					return
				}
				h, err := recordbatch.ParseHeader(chunks[0].Data)
				if err != nil || ids.Offset(h.BaseOffset) != from {
					t.Errorf("from %d: batch at %d, %v", from, h.BaseOffset, err)
				}
				for _, c := range chunks {
					c.Ref.Release()
				}
			}
		})
	}
	for i := range 60 {
		for range 1 + i%12 {
			mustAppend(t, l, batchSpec{size: 100 + i, epoch: ids.LeaderEpoch(i)})
		}
		if err := l.TruncateTo(mark); err != nil {
			t.Error(err)
			break
		}
	}
	done.Store(true)
	wg.Wait()
	if err := m.check(l, mark); err != nil {
		t.Error(err)
	}
	if _, _, err := l.Read(mark+1, mark+2, 10, true, nil); errcode.Of(err) != errcode.OffsetOutOfRange {
		t.Errorf("reading truncated offsets: %v", err)
	}
}
