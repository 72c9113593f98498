package log

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

// testRecord is a decoded record in comparable form.
type testRecord struct {
	Offset    int64
	Timestamp int64
	Key       string
	Value     string
	Null      bool
}

// readRecords returns the records of l, starting with the batch that contains from.
func readRecords(l *Log, from ids.Offset, maxBytes int) ([]testRecord, error) {
	var out []testRecord
	end := l.Bounds().End
	for from < end {
		chunks, n, err := l.Read(from, end, maxBytes, true, nil)
		if err != nil {
			return nil, err
		}
		if n == 0 {
			return out, nil // compaction removed the remaining records
		}
		for _, c := range chunks {
			for rest := c.Data; len(rest) > 0; {
				h, batch, tail, err := recordbatch.Next(rest)
				if err != nil {
					return nil, err
				}
				opened, err := recordbatch.DecompressRecords(nil, h, batch, 1<<20)
				if err != nil {
					return nil, err
				}
				it := recordbatch.Records(h, opened)
				for it.Next() {
					r := it.Record
					out = append(out, testRecord{r.Offset, r.Timestamp, string(r.Key), string(r.Value), r.Value == nil})
				}
				if err := it.Err(); err != nil {
					return nil, err
				}
				from, rest = ids.Offset(h.NextOffset()), tail
			}
			c.Ref.Release()
		}
	}
	return out, nil
}

func mustReadRecords(t testing.TB, l *Log, from ids.Offset) []testRecord {
	t.Helper()
	out, err := readRecords(l, from, 1<<20)
	if err != nil {
		t.Fatalf("read: %v", err)
	}
	return out
}

// keyedBatch builds a batch from alternating keys and values. An empty value becomes a tombstone.
func keyedBatch(t testing.TB, o recordbatch.BuilderOptions, ts int64, pairs ...string) AppendInput {
	t.Helper()
	b := recordbatch.NewBuilder(nil, o)
	for i := 0; i < len(pairs); i += 2 {
		var v []byte
		if pairs[i+1] != "" {
			v = []byte(pairs[i+1])
		}
		b.Append(ts+int64(i/2), []byte(pairs[i]), v)
	}
	batch, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	h, err := recordbatch.ParseHeader(batch)
	if err != nil {
		t.Fatal(err)
	}
	return AppendInput{Batch: batch, Header: h}
}

func enableCompaction(c *Config) {
	c.Compact, c.Delete, c.SegmentBytes, c.DeleteRetention = true, false, 900, time.Hour
}

// syncAndMaintain syncs l, treats all its records as committed, and runs Maintain.
func (e *env) syncAndMaintain(l *Log) MaintainResult {
	e.t.Helper()
	if err := l.Sync(); err != nil {
		e.t.Fatal(err)
	}
	l.SetFloor(l.Bounds().End)
	res, err := l.Maintain(e.t.Context())
	if err != nil {
		e.t.Fatalf("maintain: %v", err)
	}
	return res
}

// rollAndSeal rolls the active segment, syncs it and writes its index and producer snapshot.
func rollAndSeal(t testing.TB, l *Log) {
	t.Helper()
	rollWithoutSync(t, l)
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	if err := l.sealPending(); err != nil {
		t.Fatal(err)
	}
}

func TestCompactKeepsNewestAtItsOffset(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction))
	l := e.open()
	for _, in := range []AppendInput{
		keyedBatch(t, recordbatch.BuilderOptions{}, 100, "a", "1", "b", "1"),
		keyedBatch(t, recordbatch.BuilderOptions{Codec: recordbatch.CodecLZ4}, 200, "a", "2", "c", "1"),
		keyedBatch(t, recordbatch.BuilderOptions{}, 300, "b", ""),
		keyedBatch(t, recordbatch.BuilderOptions{}, 400, "a", "3", "a", "4"),
	} {
		if _, err := l.Append(in); err != nil {
			t.Fatal(err)
		}
	}
	rollAndSeal(t, l)
	if _, err := l.Append(keyedBatch(t, recordbatch.BuilderOptions{}, 500, "c", "active")); err != nil {
		t.Fatal(err)
	}
	res := e.syncAndMaintain(l)
	want := []testRecord{
		{3, 201, "c", "1", false}, {4, 300, "b", "", true}, {6, 401, "a", "4", false}, {7, 500, "c", "active", false},
	}
	if res.Compacted != 1 || res.ReclaimedBytes <= 0 {
		t.Errorf("result %+v", res)
	}
	for from := range ids.Offset(8) {
		i := 0
		for i < len(want) && want[i].Offset < int64(from) {
			i++
		}
		// Read returns entire batches, which may include records before from.
		got := mustReadRecords(t, l, from)
		for len(got) > 0 && got[0].Offset < int64(from) {
			got = got[1:]
		}
		if diff := cmp.Diff(want[i:], got); diff != "" {
			t.Errorf("from %d (-want +got):\n%s", from, diff)
		}
	}
	if res := e.syncAndMaintain(l); res.Compacted != 0 {
		t.Errorf("a second pass over a clean log rewrites %d segments", res.Compacted)
	}
	_, l = e.restart(l, false)
	if diff := cmp.Diff(want, mustReadRecords(t, l, 0)); diff != "" {
		t.Errorf("after a restart (-want +got):\n%s", diff)
	}
}

func TestTombstonesExpireAfterDeleteRetention(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction))
	l := e.open()
	if _, err := l.Append(keyedBatch(t, recordbatch.BuilderOptions{}, 100, "a", "1", "b", "1", "a", "")); err != nil {
		t.Fatal(err)
	}
	rollAndSeal(t, l)
	e.syncAndMaintain(l)
	want := []testRecord{{1, 101, "b", "1", false}, {2, 102, "a", "", true}}
	if diff := cmp.Diff(want, mustReadRecords(t, l, 0)); diff != "" {
		t.Fatalf("after the first compaction (-want +got):\n%s", diff)
	}
	e.now = e.now.Add(59 * time.Minute)
	if _, err := l.Append(keyedBatch(t, recordbatch.BuilderOptions{}, 900, "c", "1")); err != nil {
		t.Fatal(err)
	}
	rollAndSeal(t, l)
	e.syncAndMaintain(l)
	want = append(want, testRecord{3, 900, "c", "1", false})
	if diff := cmp.Diff(want, mustReadRecords(t, l, 0)); diff != "" {
		t.Fatalf("before the delete horizon (-want +got):\n%s", diff)
	}
	e.now = e.now.Add(2 * time.Minute)
	if _, err := l.Append(keyedBatch(t, recordbatch.BuilderOptions{}, 901, "d", "1")); err != nil {
		t.Fatal(err)
	}
	rollAndSeal(t, l)
	e.syncAndMaintain(l)
	want = []testRecord{{1, 101, "b", "1", false}, {3, 900, "c", "1", false}, {4, 901, "d", "1", false}}
	if diff := cmp.Diff(want, mustReadRecords(t, l, 0)); diff != "" {
		t.Fatalf("after the delete horizon (-want +got):\n%s", diff)
	}
}

func TestDeleteHorizonCountsFromTheLatestClock(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction))
	e.shared.LatestNow = func() time.Time { return e.now.Add(time.Hour) }
	l := e.open()
	for _, key := range []string{"a", "b"} {
		if _, err := l.Append(keyedBatch(t, recordbatch.BuilderOptions{}, 100, key, "")); err != nil {
			t.Fatal(err)
		}
		rollAndSeal(t, l)
		e.syncAndMaintain(l)
		e.now = e.now.Add(61 * time.Minute)
	}
	if got := mustReadRecords(t, l, 0); len(got) != 2 {
		t.Errorf("got %v, want both tombstones", got)
	}
}

func TestCompactionRespectsLagRatioAndHighWatermark(t *testing.T) {
	tests := []struct {
		name   string
		config func(*Config)
		floor  ids.Offset
		ratio  float64
		want   int // segments rewritten
	}{
		{name: "plain", floor: 1 << 40, want: 2},
		{name: "floor_inside_second", floor: 3, want: 1},
		{name: "floor_zero", floor: 0, want: 0},
		{
			name: "min_lag_holds_second", floor: 1 << 40, want: 1,
			config: func(c *Config) { c.MinCompactionLag = 90 * time.Second },
		},
		{name: "ratio_not_reached", floor: 1 << 40, want: 0, config: func(c *Config) { c.MinCleanableRatio = 1.1 }},
		{
			name: "max_lag_beats_ratio", floor: 1 << 40, want: 2,
			config: func(c *Config) { c.MinCleanableRatio, c.MaxCompactionLag = 1.1, time.Minute },
		},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction), withConfig(func(c *Config) {
				if tc.config != nil {
					tc.config(c)
				}
			}))
			l := e.open()
			now := e.now.UnixMilli()
			for i, age := range []int64{120_000, 60_000} {
				in := keyedBatch(t, recordbatch.BuilderOptions{}, now-age, "a", fmt.Sprint(i), "a", fmt.Sprint(i), "a",
					strings.Repeat("x", 500))
				if _, err := l.Append(in); err != nil {
					t.Fatal(err)
				}
				rollAndSeal(t, l)
			}
			l.SetFloor(tc.floor)
			res, err := l.Maintain(t.Context())
			if err != nil || res.Compacted != tc.want {
				t.Errorf("%d segments rewritten, %v; want %d", res.Compacted, err, tc.want)
			}
		})
	}
}

// A producer's sequence number survives the compaction of all its records, even after a restart without snapshots.
func TestCompactKeepsProducers(t *testing.T) {
	disk := vfstest.NewMem()
	e := newEnv(t, disk, withConfig(enableCompaction))
	l := e.open()
	producer := func(seq int32) recordbatch.BuilderOptions {
		return recordbatch.BuilderOptions{Producer: &recordbatch.Producer{ID: 9, Epoch: 1, BaseSequence: seq}}
	}
	for i := range int32(3) {
		if _, err := l.Append(keyedBatch(t, producer(i), 100, "a", "x")); err != nil {
			t.Fatal(err)
		}
	}
	rollAndSeal(t, l)
	if _, err := l.Append(keyedBatch(t, recordbatch.BuilderOptions{}, 101, "a", "newer")); err != nil {
		t.Fatal(err)
	}
	rollAndSeal(t, l)
	e.syncAndMaintain(l)
	if diff := cmp.Diff([]testRecord{{3, 101, "a", "newer", false}}, mustReadRecords(t, l, 0)); diff != "" {
		t.Fatalf("(-want +got):\n%s", diff)
	}
	if err := l.Close(true); err != nil {
		t.Fatal(err)
	}
	entries, err := disk.ReadDir(testDir)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range entries {
		if strings.HasSuffix(f.Name, producersSuffix) {
			if err := disk.Remove(testDir + "/" + f.Name); err != nil {
				t.Fatal(err)
			}
		}
	}
	l = e.open()
	res, err := l.Append(keyedBatch(t, producer(2), 100, "a", "x"))
	if err != nil || !res.Duplicate || res.Base != 2 {
		t.Errorf("retry: %+v, %v", res, err)
	}
	if _, err := l.Append(keyedBatch(t, producer(3), 100, "a", "x")); err != nil {
		t.Errorf("next sequence: %v", err)
	}
}

// history lists every appended record, as a reference for checking a compacted log.
type history struct {
	all []testRecord
}

// check verifies that got is a subsequence of the history below upTo and contains the latest value of every live key.
func (h *history) check(got []testRecord, upTo int64) error {
	i := 0
	newest := map[string]int64{}
	for _, r := range h.all {
		if r.Offset < upTo {
			newest[r.Key] = r.Offset
		}
	}
	for _, want := range h.all {
		if want.Offset >= upTo {
			break
		}
		if i < len(got) && got[i].Offset == want.Offset {
			if got[i] != want {
				return fmt.Errorf("record %+v, was %+v", got[i], want)
			}
			i++
			continue
		}
		if newest[want.Key] == want.Offset && !want.Null {
			return fmt.Errorf("record %+v is missing", want)
		}
	}
	if i != len(got) {
		return fmt.Errorf("record %+v was never written, or out of order", got[i])
	}
	return nil
}

// runCompactionWorkload alternates compaction with random appends to keysOf distinct keys, and checks the log against
// h. It tolerates injected I/O errors.
func runCompactionWorkload(t testing.TB, fs vfs.FS, h *history, rnd *rand.Rand, keysOf int) error {
	e, _ := tryEnv(t, fs, withConfig(enableCompaction))
	if e == nil {
		return nil // an injected fault prevented startup
	}
	l, _ := e.tryOpen()
	if l == nil {
		return nil
	}
	for range 6 {
		for range 8 {
			o := recordbatch.BuilderOptions{Codec: recordbatch.Codec(rnd.IntN(5))}
			end := int64(l.Bounds().End)
			var pairs []string
			for i := range 1 + rnd.IntN(4) {
				k, v := fmt.Sprint("key", rnd.IntN(keysOf)), strings.Repeat(fmt.Sprint(end+int64(i), "."), 1+rnd.IntN(12))
				if rnd.IntN(6) == 0 {
					v = ""
				}
				pairs = append(pairs, k, v)
				h.all = append(h.all, testRecord{end + int64(i), 1000 + int64(i), k, v, v == ""})
			}
			if _, err := l.Append(keyedBatch(t, o, 1000, pairs...)); err != nil {
				h.all = h.all[:len(h.all)-len(pairs)/2]
				if !l.isStopped() {
					continue
				}
				return nil
			}
		}
		_ = l.Sync()
		l.SetFloor(l.Bounds().End)
		_, _ = l.Maintain(t.Context())
		got, err := readRecords(l, 0, 700)
		if isInjected(err) {
			if got, err = readRecords(l, 0, 700); isInjected(err) {
				return nil
			}
		}
		if err != nil {
			return err
		}
		if err := h.check(got, int64(l.Bounds().End)); err != nil {
			return err
		}
		e.now = e.now.Add(20 * time.Minute)
	}
	_ = l.Close(true)
	_ = e.journal.Close()
	return nil
}

func TestCompactRandom(t *testing.T) {
	for seed := range uint64(shortOr(8, 30)) {
		disk := vfstest.NewMem()
		h := &history{}
		if err := runCompactionWorkload(t, disk, h, rand.New(rand.NewPCG(seed, 0)), 1+int(seed)); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		l := newEnv(t, disk).open()
		if err := h.check(mustReadRecords(t, l, 0), int64(l.Bounds().End)); err != nil {
			t.Fatalf("seed %d, after a restart: %v", seed, err)
		}
	}
}

// TestCompactFaults fails each file system call of the compaction workload in turn and checks for data loss.
func TestCompactFaults(t *testing.T) {
	testutil.SlowWithRace(t)
	probe := vfstest.NewFault(vfstest.NewMem())
	if err := runCompactionWorkload(t, probe, &history{}, rand.New(rand.NewPCG(1, 1)), 7); err != nil {
		t.Fatal(err)
	}
	for n := int64(1); n <= probe.Calls(); n += int64(shortOr(5, 1)) {
		for _, rule := range []vfstest.Rule{{Nth: n, Err: syscall.EIO}, {Nth: n, Err: syscall.ENOSPC, ShortWrite: true}} {
			mem := vfstest.NewMem()
			faulty := vfstest.NewFault(mem, rule)
			h := &history{}
			if err := runCompactionWorkload(t, faulty, h, rand.New(rand.NewPCG(1, 1)), 7); err != nil {
				t.Fatalf("call %d %v: %v", n, faulty.Fired(), err)
			}
			l := newEnv(t, mem.ProcessKillImage()).open()
			if err := h.check(mustReadRecords(t, l, 0), int64(l.Bounds().End)); err != nil {
				t.Fatalf("call %d %v: after a restart: %v", n, faulty.Fired(), err)
			}
			if want := int64(len(h.all)); int64(l.Bounds().End) < want {
				t.Fatalf("call %d %v: log ends at %d, want %d", n, faulty.Fired(), l.Bounds().End, want)
			}
		}
	}
}

// TestCompactCrash simulates a power loss and a process kill after each disk change of the compaction workload.
func TestCompactCrash(t *testing.T) {
	testutil.SlowWithRace(t)
	disk := vfstest.NewMem()
	h := &history{}
	type image struct {
		disk *vfstest.Mem
		op   vfstest.Op
	}
	var images []image
	n := uint64(0)
	disk.SetHook(func(op vfstest.Op) {
		n++
		images = append(images, image{disk.CrashImage(rand.New(rand.NewPCG(4, n))), op},
			image{disk.ProcessKillImage(), op})
	})
	if err := runCompactionWorkload(t, disk, h, rand.New(rand.NewPCG(2, 2)), 7); err != nil {
		t.Fatal(err)
	}
	disk.SetHook(nil)
	for i, at := range images {
		l, err := newEnv(t, at.disk).tryOpen()
		if err != nil {
			t.Fatalf("image %d, after %v %s: %v", i, at.op.Kind, at.op.Path, err)
		}
		got, err := readRecords(l, 0, 1<<20)
		if err != nil {
			t.Fatalf("image %d, after %v %s: %v", i, at.op.Kind, at.op.Path, err)
		}
		if err := h.check(got, int64(l.Bounds().End)); err != nil {
			t.Fatalf("image %d, after %v %s: %v", i, at.op.Kind, at.op.Path, err)
		}
	}
}

func TestCompactionStopsWhenPreemptedOrCanceled(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction))
	l := e.open()
	for i := range 20 {
		if _, err := l.Append(keyedBatch(t, recordbatch.BuilderOptions{}, 100, "a", strings.Repeat("x", 300+i))); err != nil {
			t.Fatal(err)
		}
	}
	rollAndSeal(t, l)
	l.SetFloor(l.Bounds().End)
	before := mustReadRecords(t, l, 0)
	l.preemptors.Add(1)
	res, err := l.Maintain(t.Context())
	l.preemptors.Add(-1)
	if err != nil || res.Compacted != 0 {
		t.Errorf("when preempted: %+v, %v", res, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if res, err := l.Maintain(ctx); err != nil || res.Compacted != 0 {
		t.Errorf("when canceled: %+v, %v", res, err)
	}
	if diff := cmp.Diff(before, mustReadRecords(t, l, 0)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if res := e.syncAndMaintain(l); res.Compacted == 0 {
		t.Error("nothing compacted afterwards")
	}
}

func TestCompactionIsRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const bytesPerSecond = 1000 // the limiter's burst is then smaller than a batch
		e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction))
		e.shared.CompactionLimiter = NewCompactionLimiter(bytesPerSecond)
		l := e.open()
		for range 10 {
			mustAppend(t, l, batchSpec{key: "a", size: 300})
		}
		rollAndSeal(t, l)
		l.SetFloor(l.Bounds().End)

		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		start := time.Now()
		if res, err := l.Maintain(ctx); err != nil || res.Compacted != 0 || time.Since(start) != time.Second {
			t.Errorf("Maintain canceled after 1s = %+v, %v after %v", res, err, time.Since(start))
		}

		start = time.Now()
		res := e.syncAndMaintain(l)
		written := l.Bounds().SizeBytes - segmentHeaderBytes // all but the empty active segment
		want := time.Duration(res.CompactedBytes+written) * time.Second / bytesPerSecond
		if got := time.Since(start); res.Compacted == 0 || (got-want).Abs() > 20*time.Millisecond {
			t.Errorf("compaction %+v took %v, want %v", res, got, want)
		}
	})
}

// Several passes with a small offset map give the same result as one pass with a large one.
func TestCompactInMultiplePasses(t *testing.T) {
	result := func(maxKeys int) []testRecord {
		e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction))
		l := e.open()
		rnd := rand.New(rand.NewPCG(6, 6))
		h := &history{}
		for i := range int64(120) {
			k := fmt.Sprint("key", rnd.IntN(25))
			h.all = append(h.all, testRecord{i, 1000, k, fmt.Sprint("value", i), false})
			if _, err := l.Append(keyedBatch(t, recordbatch.BuilderOptions{}, 1000, k, fmt.Sprint("value", i))); err != nil {
				t.Fatal(err)
			}
		}
		rollAndSeal(t, l)
		l.SetFloor(l.Bounds().End)
		for pass := 0; ; pass++ {
			var res MaintainResult
			cfg := e.config
			l.Grant(l.PlanCleanup(cfg, e.now.UnixMilli()))
			c := &cleaner{l: l, ctx: t.Context(), cfg: &cfg, now: e.now.UnixMilli(), res: &res}
			if err := c.run(maxKeys); err != nil {
				t.Fatal(err)
			}
			if err := h.check(mustReadRecords(t, l, 0), 120); err != nil {
				t.Fatalf("%d keys, pass %d: %v", maxKeys, pass, err)
			}
			if res.Compacted == 0 {
				break
			}
			if pass > 60 {
				t.Fatalf("%d keys: compaction did not converge", maxKeys)
			}
		}
		_, l = e.restart(l, true)
		return mustReadRecords(t, l, 0)
	}
	whole := result(1000)
	if len(whole) != 25 {
		t.Fatalf("%d records for 25 keys", len(whole))
	}
	for _, maxKeys := range []int{25, 10, 3} {
		if diff := cmp.Diff(whole, result(maxKeys)); diff != "" {
			t.Errorf("%d keys at a time (-want +got):\n%s", maxKeys, diff)
		}
	}
}

func TestCompactMergesSegments(t *testing.T) {
	disk := vfstest.NewMem()
	e := newEnv(t, disk, withConfig(enableCompaction))
	l := e.open()
	for i := range 30 {
		if _, err := l.Append(keyedBatch(t, recordbatch.BuilderOptions{}, 1000, "same", strings.Repeat("x", 300+i))); err != nil {
			t.Fatal(err)
		}
	}
	rollAndSeal(t, l)
	before := len(l.view.Load().segments)
	for range 6 { // each pass merges the output of the previous one
		e.syncAndMaintain(l)
		if _, err := l.Append(keyedBatch(t, recordbatch.BuilderOptions{}, 1000, "same", "y")); err != nil {
			t.Fatal(err)
		}
		rollAndSeal(t, l)
	}
	e.syncAndMaintain(l)
	after := len(l.view.Load().segments)
	if before < 10 || after > 4 {
		t.Errorf("%d segments, were %d", after, before)
	}
	if n := len(segmentFiles(t, disk)); n != after {
		t.Errorf("%d files for %d segments", n, after)
	}
	if got := mustReadRecords(t, l, 0); len(got) != 1 || got[0].Offset != 35 {
		t.Errorf("%+v", got)
	}
	// Reading at a removed offset returns the next surviving record.
	for from := range ids.Offset(36) {
		if got := mustReadRecords(t, l, from); len(got) != 1 || got[0].Offset != 35 {
			t.Fatalf("from %d: %+v", from, got)
		}
	}
	_, l = e.restart(l, true)
	if b := l.Bounds(); b.Start != 0 || b.End != 36 {
		t.Errorf("%+v", b)
	}
}

func TestCompactDropsNullKeysAndKeepsControlBatches(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction))
	l := e.open()
	if _, err := l.Append(batchWithTimestamps(t, recordbatch.BuilderOptions{}, 0, 1000, 1001)); err != nil {
		t.Fatal(err)
	}
	control := keyedBatch(t, recordbatch.BuilderOptions{
		Control: true, Transactional: true, Producer: &recordbatch.Producer{ID: 3, BaseSequence: -1},
	}, 1000, "\x00\x00\x00\x01", "marker")
	control.Origin = OriginCoordinator
	if _, err := l.Append(control); err != nil {
		t.Fatal(err)
	}
	if _, err := l.Append(keyedBatch(t, recordbatch.BuilderOptions{LogAppendTime: true, AppendTime: 5000}, 1, "k", "v", "k", "w")); err != nil {
		t.Fatal(err)
	}
	rollAndSeal(t, l)
	e.syncAndMaintain(l)
	want := []testRecord{{2, 1000, "\x00\x00\x00\x01", "marker", false}, {4, 5000, "k", "w", false}}
	if diff := cmp.Diff(want, mustReadRecords(t, l, 0)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestCompactLeavesCorruptSegmentUnchanged(t *testing.T) {
	disk := vfstest.NewMem()
	e := newEnv(t, disk, withConfig(enableCompaction))
	l := e.open()
	for range 4 {
		if _, err := l.Append(keyedBatch(t, recordbatch.BuilderOptions{}, 1000, "same", strings.Repeat("x", 300))); err != nil {
			t.Fatal(err)
		}
	}
	rollAndSeal(t, l)
	name := segmentFiles(t, disk)[0]
	bad := readFile(t, disk, name)
	bad[200] ^= 1
	overwriteFile(t, disk, name, bad)
	l.SetFloor(4)
	_, err := l.Maintain(t.Context())
	var d *CorruptionError
	if !errors.As(err, &d) || d.File != name {
		t.Errorf("%v", err)
	}
	if now := readFile(t, disk, name); string(now) != string(bad) {
		t.Error("the damaged file was replaced")
	}
	entries, err := disk.ReadDir(testDir)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range entries {
		if strings.HasSuffix(f.Name, cleanedSuffix) {
			t.Errorf("%s is left", f.Name)
		}
	}
}

func TestCorruptHeaderInACompactedSegmentNeverMovesOrHidesRecords(t *testing.T) {
	disk := vfstest.NewMem()
	e := newEnv(t, disk, withConfig(enableCompaction), withConfig(func(c *Config) { c.IndexIntervalBytes = 4096 }))
	l := e.open()
	for _, keys := range []string{"abc", "xyz", "def", "ghi", "xyz"} {
		in := keyedBatch(t, recordbatch.BuilderOptions{}, 1000, keys[:1], "v", keys[1:2], "v", keys[2:], "v")
		if _, err := l.Append(in); err != nil {
			t.Fatal(err)
		}
	}
	rollAndSeal(t, l)
	e.syncAndMaintain(l)
	want, name := mustReadRecords(t, l, 0), segmentFiles(t, disk)[0]
	intact := readFile(t, disk, name)
	for bit := segmentHeaderBytes * 8; bit < len(intact)*8; bit++ {
		bad := slices.Clone(intact)
		bad[bit/8] ^= 1 << (bit % 8)
		overwriteFile(t, disk, name, bad)
		for _, from := range []int64{0, 8} {
			chunks, _, err := l.Read(ids.Offset(from), 15, 1<<20, true, nil)
			if err != nil {
				continue
			}
			first := slices.IndexFunc(want, func(r testRecord) bool { return r.Offset >= from/3*3 })
			rest := want[first:]
			_ = (&Transfer{Chunks: chunks}).EachBatch(func(h recordbatch.Header, _ []byte) error {
				if len(rest) == 0 || h.BaseOffset != rest[0].Offset {
					t.Fatalf("bit %d: a read from %d returned a batch at %d", bit, from, h.BaseOffset)
				}
				rest = rest[h.RecordCount:]
				return nil
			})
			releaseChunks(chunks)
		}
	}
}

// plainBatch is a keyedBatch without a producer or compression.
func plainBatch(t testing.TB, pairs ...string) AppendInput {
	t.Helper()
	return keyedBatch(t, recordbatch.BuilderOptions{}, 1000, pairs...)
}

// sealAfter appends the batches, and then rolls and seals their segment.
func sealAfter(t *testing.T, l *Log, batches ...AppendInput) {
	t.Helper()
	for _, in := range batches {
		wantAppendError(t, l, in, nil)
	}
	rollAndSeal(t, l)
}

// fillerBatch returns a batch that is never superseded. With enableCompaction, two of them do not fit in one segment.
func fillerBatch(t *testing.T, l *Log) AppendInput {
	t.Helper()
	in := plainBatch(t, fmt.Sprint("filler", l.Bounds().End), strings.Repeat("x", 400))
	in.Epoch = max(0, l.Bounds().Epoch)
	return in
}

// wantRecordsBelow checks the offsets of the records and markers below end.
func wantRecordsBelow(t *testing.T, l *Log, end int64, want ...int64) {
	t.Helper()
	var got []int64
	for _, r := range mustReadRecords(t, l, l.Bounds().Start) {
		if r.Offset < end {
			got = append(got, r.Offset)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("the log has offsets %v below %d, want %v", got, end, want)
	}
}

func TestSegmentIsCompactedOnlyOnceItIsSealed(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction))
	l := e.open()
	wantAppendError(t, l, plainBatch(t, "a", "1", "a", "2"), nil)
	rollWithoutSync(t, l)
	l.SetFloor(2)
	if res, err := l.Maintain(t.Context()); err != nil || res.Compacted != 0 {
		t.Errorf("before the sync: %+v, %v", res, err)
	}
	e.syncAndMaintain(l)
	wantRecordsBelow(t, l, 2, 1)
}

// A repair can leave a segment less compacted than the ones after it.
func TestDirtyRangeStartsAtTheFirstOffsetThatIsNotClean(t *testing.T) {
	compacted := func(base, cleanEnd ids.Offset) *segment {
		s := newSegment(base)
		s.compacted, s.cleanEnd = true, cleanEnd
		s.setEnd(base + 10)
		return s
	}
	for _, tc := range []struct{ firstCleanEnd, start, want ids.Offset }{{10, 0, 20}, {9, 0, 9}, {5, 7, 7}} {
		if got := dirtyStart([]*segment{compacted(0, tc.firstCleanEnd), compacted(10, 20)}, tc.start); got != tc.want {
			t.Errorf("%+v: got %d", tc, got)
		}
	}
}

func TestWhenACompactionPassStarts(t *testing.T) {
	const noTimestamps = -1
	now := newEnv(t, vfstest.NewMem()).now.UnixMilli()
	// The log has a clean segment, followed by a dirty one of the same size.
	for _, tc := range []struct {
		name      string
		ratio     float64
		maxLag    time.Duration
		timestamp int64 // of the dirty record
		after     time.Duration
		full      bool
		want      bool
	}{
		{name: "ratio reached", ratio: 0.5, want: true},
		{name: "ratio not reached", ratio: 0.51},
		{name: "full disk", ratio: 1, full: true, want: true},
		{name: "at the maximum lag", ratio: 1, maxLag: time.Second, timestamp: now - 1000},
		{name: "past the maximum lag", ratio: 1, maxLag: time.Second, timestamp: now - 1001, want: true},
		{name: "timestamp 0", ratio: 1, maxLag: time.Second, timestamp: 0, want: true},
		{name: "new segment without timestamps", ratio: 1, maxLag: time.Second, timestamp: noTimestamps},
		{
			name: "old segment without timestamps", ratio: 1, maxLag: time.Second, timestamp: noTimestamps,
			after: 2 * time.Second, want: true,
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			e, reserve := newEnvWithReserve(t)
			enableCompaction(&e.config)
			l, value := e.open(), strings.Repeat("x", 400) // too large for a merge
			sealAfter(t, l, plainBatch(t, "k", value))
			e.syncAndMaintain(l)
			sealAfter(t, l, keyedBatch(t, recordbatch.BuilderOptions{}, tc.timestamp, "k", value))
			e.config.MinCleanableRatio, e.config.MaxCompactionLag = tc.ratio, tc.maxLag
			l.SetConfig(e.config)
			e.now = e.now.Add(tc.after)
			if tc.full {
				reserve.Release()
			}
			if res := e.syncAndMaintain(l); res.Compacted > 0 != tc.want {
				t.Errorf("got %+v, want a pass: %v", res, tc.want)
			}
		})
	}
}

// Merging frees inodes and partly used blocks.
func TestCleanSegmentsAreMergedOnlyOnAFullDisk(t *testing.T) {
	e, reserve := newEnvWithReserve(t)
	enableCompaction(&e.config)
	l, large := e.open(), strings.Repeat("x", 740)
	sealAfter(t, l, plainBatch(t, "a", large))
	sealAfter(t, l, plainBatch(t, "b", large, "b", "small"))
	sealAfter(t, l, plainBatch(t, "c", large, "c", "small"))
	e.syncAndMaintain(l)
	wantIdle := func(bases ...ids.Offset) {
		t.Helper()
		if res := e.syncAndMaintain(l); res != (MaintainResult{}) {
			t.Errorf("a pass ran: %+v", res)
		}
		wantSegments(t, l, bases...)
	}
	wantIdle(0, 1, 3, 5)
	reserve.Release()
	e.syncAndMaintain(l)
	wantIdle(0, 1, 5)
	wantRecordsBelow(t, l, 5, 0, 2, 4)
}

func TestMergedSegmentStaysWithinTheSizeLimit(t *testing.T) {
	size := segmentHeaderBytes + 2*int64(len(plainBatch(t, "a", "1").Batch))
	for limit, want := range map[int64][]ids.Offset{size: {0, 2}, size - 1: {0, 1, 2}} {
		e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction), withConfig(func(c *Config) { c.SegmentBytes = limit }))
		l := e.open()
		sealAfter(t, l, plainBatch(t, "a", "1"))
		sealAfter(t, l, plainBatch(t, "b", "1"))
		e.syncAndMaintain(l)
		wantSegments(t, l, want...)
	}
}

// The index stores relative offsets in 32 bits.
func TestMergedSegmentStaysWithinTheOffsetLimit(t *testing.T) {
	for end, want := range map[ids.Offset][]ids.Offset{math.MaxInt32: {0}, math.MaxInt32 + 2: {0, 1 << 30}} {
		e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction))
		l := e.open()
		for _, to := range []ids.Offset{1 << 30, end} {
			if err := l.AppendTransfer(&Transfer{From: l.Bounds().End, End: to, CompactedEnd: to}); err != nil {
				t.Fatal(err)
			}
			rollAndSeal(t, l)
		}
		e.syncAndMaintain(l)
		wantSegments(t, l, append(want, end)...)
	}
}

func TestRecordIsSupersededOnlyByARecordWithItsKey(t *testing.T) {
	for name, tc := range map[string]struct {
		key   string
		later AppendInput
	}{
		"no key":            {"", batchSpec{}.input(t)},
		"key of the marker": {"\x00\x00\x00\x01", AppendInput{End: &EndTransaction{ProducerID: 1, Commit: true}}},
	} {
		t.Run(name, func(t *testing.T) {
			e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction))
			l := e.open()
			sealAfter(t, l, plainBatch(t, tc.key, "old", tc.key, "new"), tc.later)
			e.syncAndMaintain(l)
			wantRecordsBelow(t, l, 2, 1)
		})
	}
}

// withOneKeyPerPass makes the offset map of a compaction pass full after one key.
func withOneKeyPerPass(e *env) { e.shared.MaxCompactionKeys = 1 }

func TestNextPassContinuesInsideABatch(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction), withOneKeyPerPass)
	l := e.open()
	sealAfter(t, l, plainBatch(t, "a", "1", "a", "2", "b", "1", "b", "2"))
	e.syncAndMaintain(l)
	wantRecordsBelow(t, l, 4, 1, 2, 3)
	e.syncAndMaintain(l)
	wantRecordsBelow(t, l, 4, 1, 3)
}

func TestPassRewritesOnlyTheSegmentsThatItsOffsetMapReaches(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction), withOneKeyPerPass)
	l := e.open()
	sealAfter(t, l, fillerBatch(t, l))
	sealAfter(t, l, fillerBatch(t, l))
	for pass, want := range []int{1, 1, 0} {
		if res := e.syncAndMaintain(l); res.Compacted != want {
			t.Errorf("pass %d rewrote %d segments, want %d", pass, res.Compacted, want)
		}
	}
}

// Dropping it earlier would bring back the value that it deletes.
func TestExpiredTombstoneStaysUntilTheOffsetMapReachesIt(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction), withOneKeyPerPass)
	l := e.open()
	sealAfter(t, l, plainBatch(t, "a", "1"), plainBatch(t, "b", "1"), plainBatch(t, "a", ""))
	for _, want := range [][]int64{{0, 1, 2}, {0, 1, 2}, {1}} {
		e.syncAndMaintain(l)
		wantRecordsBelow(t, l, 3, want...)
		e.now = e.now.Add(2 * time.Hour)
	}
}

func TestTombstoneIsDroppedOnlyIfExpiredPermittedAndBelowThePurgeFloor(t *testing.T) {
	horizon := newEnv(t, vfstest.NewMem()).now.Add(time.Hour).UnixMilli()
	// The tombstone has offset 1.
	for _, tc := range []struct {
		name       string
		now        int64
		permit     Permit
		purgeFloor ids.Offset
		dropped    bool
	}{
		{"permitted by time", horizon, Permit{PurgeTime: horizon}, 2, true},
		{"permitted by offset", horizon, Permit{PurgeEnd: 2}, 2, true},
		{"not permitted", horizon, Permit{PurgeTime: horizon - 1, PurgeEnd: 1}, 2, false},
		{"not expired", horizon - 1, Permit{PurgeTime: horizon}, 2, false},
		{"at the purge floor", horizon, Permit{PurgeTime: horizon}, 1, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction))
			l := e.open()
			l.RequirePermits()
			l.SetPurgeFloor(tc.purgeFloor)
			l.Grant(Permit{CompactEnd: 100})
			sealAfter(t, l, plainBatch(t, "a", "1", "a", ""), fillerBatch(t, l))
			e.syncAndMaintain(l)
			sealAfter(t, l, fillerBatch(t, l))
			e.now = time.UnixMilli(tc.now)
			l.Grant(tc.permit)
			e.syncAndMaintain(l)
			want, purgedEnd := []int64{1}, ids.Offset(0)
			if tc.dropped {
				want, purgedEnd = nil, 2
			}
			if wantRecordsBelow(t, l, 2, want...); l.PurgedEnd() != purgedEnd {
				t.Errorf("the purged end is %d, want %d", l.PurgedEnd(), purgedEnd)
			}
		})
	}
}

func TestUndecodableBatchProtectsOnlyLaterTombstones(t *testing.T) {
	// Offsets 1 and 2 cannot be decoded, and 0 and 3 are tombstones. No segment is merged with another.
	for start, want := range map[ids.Offset][]int64{0: {3}, 2: {3}, 3: nil} {
		e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction))
		l := e.open()
		sealAfter(t, l, plainBatch(t, "earlier", ""), undecodableBatches(t)["malformed"],
			plainBatch(t, "later", ""), fillerBatch(t, l))
		if err := l.AdvanceStart(start); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			sealAfter(t, l, fillerBatch(t, l))
			e.syncAndMaintain(l)
			e.now = e.now.Add(2 * time.Hour)
		}
		got := slices.DeleteFunc(batchOffsets(t, l), func(off int64) bool { return off != 0 && off != 3 })
		if !slices.Equal(got, want) {
			t.Errorf("log start %d: tombstones %v are left, want %v", start, got, want)
		}
	}
}

// batchOffsets returns the base offsets of the batches of l, including the empty ones.
func batchOffsets(t *testing.T, l *Log) (offsets []int64) {
	t.Helper()
	for _, batch := range mustReadAll(t, l, l.Bounds().Start) {
		h, _ := recordbatch.ParseHeader(batch) // mustReadAll has parsed it
		offsets = append(offsets, h.BaseOffset)
	}
	return offsets
}

func TestUndecodableBatchInAnUnchangedSegmentProtectsTombstones(t *testing.T) {
	for name, raiseLimit := range map[string]bool{"still undecodable": false, "decodable in the next pass": true} {
		t.Run(name, func(t *testing.T) {
			e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction),
				withShared(func(s *Shared) { s.MaxDecodedBytes = 1 << 10 }))
			l := e.open()
			sealAfter(t, l, undecodableBatches(t)["oversized"], fillerBatch(t, l))
			e.syncAndMaintain(l)
			sealAfter(t, l, fillerBatch(t, l), plainBatch(t, "deleted", ""))
			e.syncAndMaintain(l)
			if raiseLimit {
				e.shared.MaxDecodedBytes = 1 << 20
			}
			for range 2 {
				sealAfter(t, l, plainBatch(t, "other", "1"))
				e.syncAndMaintain(l)
				e.now = e.now.Add(2 * time.Hour)
			}
			if got := mustReadRecords(t, l, 4)[0]; got != (testRecord{4, 1000, "deleted", "", true}) {
				t.Errorf("got %+v instead of the tombstone", got)
			}
		})
	}
}

// The batch CRC does not cover these fields, and a rewrite would compute valid checksums for the wrong values.
func TestCompactionReportsACorruptBatchPrefix(t *testing.T) {
	second := segmentHeaderBytes + int64(len(plainBatch(t, "a", "1").Batch))
	for name, tc := range map[string]struct {
		corrupt  func(batch []byte)
		position int64
	}{
		"base offset in a gap": {func(b []byte) { recordbatch.SetBaseOffset(b, 1) }, segmentHeaderBytes},
		"leader epoch":         {func(b []byte) { recordbatch.SetLeaderEpoch(b, 1) }, second},
		"checksum":             {func(b []byte) { b[batchPrefixBytes-1]++ }, second},
	} {
		t.Run(name, func(t *testing.T) {
			e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction))
			l := e.open()
			sealAfter(t, l, plainBatch(t, "a", "1"), plainBatch(t, "b", "1"), plainBatch(t, "b", "2"))
			e.syncAndMaintain(l)
			file := segmentFiles(t, e.fs)[0]
			bad := readFile(t, e.fs, file)
			tc.corrupt(bad[second:])
			overwriteFile(t, e.fs, file, bad)
			sealAfter(t, l, plainBatch(t, "a", "2"))
			l.SetFloor(4)
			_, err := l.Maintain(t.Context())
			if d, ok := errors.AsType[*CorruptionError](err); !ok || d.File != file || d.Position != tc.position {
				t.Errorf("got %v, want corruption at byte %d", err, tc.position)
			}
			if unchanged := bytes.Equal(readFile(t, e.fs, file), bad); !unchanged || !l.Damaged() {
				t.Errorf("file unchanged = %v, Damaged = %v", unchanged, l.Damaged())
			}
		})
	}
}

func TestSegmentIsVerifiedAgainWhileCompactionScansIt(t *testing.T) {
	f := newRegionFixture(t)
	f.region(true).Ref.Release()
	c, stop := &cleaner{l: f.log, ctx: t.Context(), res: &MaintainResult{}}, errors.New("stop")
	err := c.scan(f.log.view.Load().segments[0], func(int64, *recordbatch.Header, []byte) error {
		f.corrupt() // as if the scan had reloaded a bad page
		f.wantCorruptionFound()
		return stop
	})
	if !errors.Is(err, stop) {
		t.Error(err)
	}
}

func TestInterruptedPassLeavesTheSegmentsOfTheLogUnchanged(t *testing.T) {
	for _, tc := range []struct {
		name      string
		at        vfstest.OpKind // on the new segment's temporary file
		interrupt func(l *Log, cancel func())
		want      error
	}{
		{"canceled", vfstest.OpOpen, func(_ *Log, cancel func()) { cancel() }, nil},
		{"failed", vfstest.OpOpen, func(l *Log, _ func()) { l.fail(syscall.EIO) }, ErrFailed},
		{"closed", vfstest.OpRename, func(l *Log, _ func()) { _ = l.Close(false) }, ErrClosed},
	} {
		t.Run(tc.name, func(t *testing.T) {
			disk := vfstest.NewMem()
			l := newEnv(t, disk, withConfig(enableCompaction)).open()
			sealAfter(t, l, plainBatch(t, "a", "1"))
			sealAfter(t, l, plainBatch(t, "b", "1"))
			l.SetFloor(2)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			disk.SetHook(func(op vfstest.Op) {
				if opOn(tc.at, cleanedSuffix)(op) {
					tc.interrupt(l, cancel)
				}
			})
			if res, err := l.Maintain(ctx); !errors.Is(err, tc.want) || res.Compacted != 0 {
				t.Errorf("got %+v, %v, want %v", res, err, tc.want)
			}
			wantSegments(t, l, 0, 1, 2)
			wantRecordsBelow(t, newEnv(t, copyDisk(t, disk)).open(), 2, 0, 1)
		})
	}
}

func TestCompactionClosesTheFilesThatItReplaces(t *testing.T) {
	disk := &countingFS{FS: vfstest.NewMem()}
	e := newEnv(t, disk, withConfig(enableCompaction))
	l := e.open()
	sealAfter(t, l, plainBatch(t, "a", "1"))
	sealAfter(t, l, plainBatch(t, "a", "2"))
	e.syncAndMaintain(l)
	wantSegments(t, l, 0, 2)
	closeAll(t, e, l)
	if n := disk.open.Load(); n != 0 {
		t.Errorf("%d files are still open", n)
	}
}

func TestIndexOfACompactedSegmentIsChargedToTheBudget(t *testing.T) {
	node := budget.NewNode(64 << 20)
	memory := node.Share(budget.SegmentIndexes)
	e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction), withShared(func(s *Shared) { s.Memory = node }))
	l := e.open()
	sealAfter(t, l, plainBatch(t, "a", "1"))
	replaced := memory.Used() // stays charged until the cache evicts it
	e.syncAndMaintain(l)
	if got, want := memory.Used()-replaced, l.view.Load().segments[0].idx.Load().memory(); got != want {
		t.Errorf("%d bytes are charged for an index of %d", got, want)
	}
}

func TestTombstoneStaysIfThePurgedEndCannotBeStored(t *testing.T) {
	disk := vfstest.NewFault(vfstest.NewMem())
	e := newEnv(t, disk, withConfig(enableCompaction))
	l := e.open()
	sealAfter(t, l, plainBatch(t, "a", ""))
	e.syncAndMaintain(l)
	sealAfter(t, l, plainBatch(t, "b", "1"))
	e.now = e.now.Add(2 * time.Hour)
	l.SetFloor(2)
	disk.Add(vfstest.Rule{Err: syscall.ENOSPC, Match: func(op vfstest.Op) bool {
		return op.Kind == vfstest.OpWrite && !strings.HasPrefix(op.Path, testDir) // the journal
	}})
	if _, err := l.Maintain(t.Context()); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("got %v, want ENOSPC", err)
	}
	wantRecordsBelow(t, l, 2, 0, 1)
	disk.Clear()
	e.syncAndMaintain(l)
	wantRecordsBelow(t, l, 2, 1)
}
