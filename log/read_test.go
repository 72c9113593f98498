package log

import (
	"bytes"
	"errors"
	"math"
	"strings"
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

// TestReadLimits checks Read against the model for every combination of offset range and size limit.
func TestReadLimits(t *testing.T) {
	for _, interval := range []int{1, 300, 100_000} {
		e := newEnv(t, vfstest.NewMem(),
			withConfig(func(c *Config) { c.SegmentBytes, c.IndexIntervalBytes = 3000, interval }))
		l := e.open()
		m := newModel()
		for i := range 24 {
			size := 30
			if i%5 == 0 {
				size = 1500
			}
			if err := m.append(l, batchSpec{records: 1 + i%3, size: size / (1 + i%3)}.input(t)); err != nil {
				t.Fatal(err)
			}
		}
		for _, from := range m.batches {
			for _, limit := range m.batches {
				for _, maxBytes := range []int{0, 1, 120, 1600, 2000, 1 << 20} {
					for _, whole := range []bool{false, true} {
						compareRead(t, l, m, from.base, limit.next, maxBytes, whole)
					}
				}
			}
		}
	}
}

// compareRead checks that one Read returns a non-empty prefix of the batches that the model expects.
func compareRead(t *testing.T, l *Log, m *model, from, limit ids.Offset, maxBytes int, whole bool) {
	t.Helper()
	chunks, n, err := l.Read(from, limit, maxBytes, whole, nil)
	if err != nil {
		t.Fatalf("from %d to %d, %d bytes: %v", from, limit, maxBytes, err)
	}
	var got, want []byte
	for _, c := range chunks {
		got = append(got, c.Data...)
		c.Ref.Release()
	}
	for _, b := range m.batches {
		if b.base < from {
			continue
		}
		if b.next > limit || len(want)+len(b.bytes) > maxBytes && (!whole || len(want) > 0) {
			break
		}
		want = append(want, b.bytes...)
	}
	if n != len(got) || !bytes.HasPrefix(want, got) || len(got) == 0 && len(want) > 0 {
		t.Fatalf("Read(%d, %d, %d, %v): got %d bytes (n = %d), want %d",
			from, limit, maxBytes, whole, len(got), n, len(want))
	}
}

// Read returns the valid batches before a corrupt one, and the next Read returns the error.
func TestReadStopsBeforeCorruption(t *testing.T) {
	for _, interval := range []int{1, 100_000} {
		for _, where := range []int{60, 5} { // in the records, in the header
			disk := vfstest.NewMem()
			e := newEnv(t, disk, withConfig(func(c *Config) { c.IndexIntervalBytes = interval }))
			l := e.open()
			want := appendMany(t, l, 10)
			name := segmentFiles(t, disk)[0]
			b := readFile(t, disk, name)
			at := segmentHeaderBytes
			for _, batch := range want[:6] {
				at += len(batch)
			}
			b[at+where] ^= 1
			overwriteFile(t, disk, name, b)
			h, err := recordbatch.ParseHeader(want[6])
			if err != nil {
				t.Fatal(err)
			}
			got, err := readAll(l, 0, 1<<20)
			var d *CorruptionError
			if !errors.As(err, &d) || d.Position != int64(at) {
				t.Fatalf("interval %d: %v", interval, err)
			}
			wantBatches(t, got, want[:6])
			// Later batches are still readable if they have their own index entry.
			if got, err := readAll(l, ids.Offset(h.NextOffset()), 1<<20); interval == 1 && (err != nil || len(got) != 3) {
				t.Errorf("after the corrupt batch: %d batches, %v", len(got), err)
			}
		}
	}
}

func TestReadReportsShortFileAsCorruption(t *testing.T) {
	disk := vfstest.NewMem()
	l := newEnv(t, disk).open()
	appendMany(t, l, 5)
	name := segmentFiles(t, disk)[0]
	overwriteFile(t, disk, name, readFile(t, disk, name)[:300])
	var d *CorruptionError
	if _, err := readAll(l, 0, 1<<20); !errors.As(err, &d) || d.Position != 300 {
		t.Errorf("%v", err)
	}
}

func TestReadIOErrorIsTransient(t *testing.T) {
	disk := vfstest.NewFault(vfstest.NewMem())
	l := newEnv(t, disk).open()
	want := appendMany(t, l, 5)
	disk.Add(vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpRead }, Nth: 1, Err: syscall.EIO})
	dst := []Chunk{{Data: []byte("mine")}}
	out, n, err := l.Read(0, 3, 1<<20, true, dst)
	if errcode.Of(err) != errcode.StorageFailed || n != 0 || len(out) != 1 || string(out[0].Data) != "mine" {
		t.Errorf("%v, %d bytes, %d chunks", err, n, len(out))
	}
	wantBatches(t, mustReadAll(t, l, 0), want)
}

// TestLargeBatches reads and recovers batches that are larger than the read and scan buffers.
func TestLargeBatches(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.SegmentBytes = 64 << 20 }))
	l := e.open()
	var want [][]byte
	for i, size := range []int{100, maxReadBytes + 1000, 50, 3 * scanBytes, scanBytes - 200, 10} {
		in := batchSpec{size: size, timestamp: int64(1000 + i)}.input(t)
		if _, err := l.Append(in); err != nil {
			t.Fatal(err)
		}
		want = append(want, bytes.Clone(in.Batch))
	}
	for _, maxBytes := range []int{1, 1 << 20, 10 << 20} {
		got, err := readAll(l, 0, maxBytes)
		if err != nil {
			t.Fatal(err)
		}
		wantBatches(t, got, want)
	}
	_, l = e.restart(l, false)
	wantBatches(t, mustReadAll(t, l, 0), want)
	if got, ok, err := l.OffsetForTime(1003, math.MaxInt64); !ok || err != nil || got.Offset != 3 {
		t.Errorf("%+v, %v, %v", got, ok, err)
	}
}

func TestAvailable(t *testing.T) {
	for _, tail := range []int64{-1, 1 << 20} {
		e := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.SegmentBytes = 2000 }), withShared(func(s *Shared) {
			s.Tail = NewTailCache(nil, tail, s.Pool, nil)
		}))
		l := e.open()
		m := newModel()
		for range 30 {
			if err := m.append(l, batchSpec{size: 100}.input(t)); err != nil {
				t.Fatal(err)
			}
		}
		size := len(m.batches[0].bytes)
		for from := range ids.Offset(31) {
			for limit := range ids.Offset(31) {
				n := l.Available(from, limit, 1<<30)
				exact := max(0, int(limit-from)) * size
				low, high := exact, exact
				if tail < 0 {
					high += 4 * 300 // a block on either side, and segment headers
				}
				if exact == 0 {
					high = 0
				}
				if n < low || n > high {
					t.Fatalf("tail %d, from %d to %d: %d bytes, want %d to %d", tail, from, limit, n, low, high)
				}
				if most := l.Available(from, limit, 70); most > 70 || most < min(exact, 70) {
					t.Fatalf("at most 70: %d", most)
				}
			}
		}
		if n := l.Available(0, 1<<40, 1<<30); n < 30*size {
			t.Errorf("a limit past the end: %d", n)
		}
		if err := l.AdvanceStart(5); err != nil {
			t.Fatal(err)
		}
		if n := l.Available(4, 30, 1<<30); n != 0 {
			t.Errorf("below the start: %d", n)
		}
	}
}

// An index with valid checksums but wrong entries may cause an error, but never a wrong result.
func TestReadWithWrongIndexEntries(t *testing.T) {
	disk, want := multiSegmentLog(t, false)
	name := segmentFiles(t, disk)[0]
	index := strings.TrimSuffix(name, segmentSuffix) + indexSuffix
	head, x, err := readIndexFile(disk, index)
	if err != nil {
		t.Fatal(err)
	}
	list := x.view()
	if len(list) < 3 {
		t.Fatalf("%d entries", len(list))
	}
	mutations := map[string]func([]indexEntry){
		"position_inside_a_batch": func(l []indexEntry) { l[1].pos += 7 },
		"position_of_another":     func(l []indexEntry) { l[1].pos = l[2].pos - 1 },
		"offset_too_small":        func(l []indexEntry) { l[1].rel-- },
		"offset_too_large":        func(l []indexEntry) { l[1].rel++ },
		"checksum":                func(l []indexEntry) { l[1].prevBlockCRC++ },
		"time":                    func(l []indexEntry) { l[2].maxTimestampBefore = 1 << 50 },
	}
	for what, mutate := range mutations {
		t.Run(what, func(t *testing.T) {
			corrupted := copyDisk(t, disk)
			bad := append([]indexEntry(nil), list...)
			mutate(bad)
			overwriteFile(t, corrupted, index, appendIndexFile(nil, head, bad))
			l := newEnv(t, corrupted).open()
			for from := range l.Bounds().End {
				got, err := readAll(l, from, 500)
				var d *CorruptionError
				if err != nil && !errors.As(err, &d) {
					t.Fatalf("from %d: %v", from, err)
				}
				for _, b := range got {
					if !containsBatch(want, b) {
						t.Fatalf("from %d: a batch that was never written", from)
					}
				}
			}
			if _, _, err := l.OffsetForTime(1005, 1<<40); err != nil {
				var d *CorruptionError
				if !errors.As(err, &d) {
					t.Errorf("OffsetForTime: %v", err)
				}
			}
		})
	}
}

func containsBatch(list [][]byte, b []byte) bool {
	for _, x := range list {
		if bytes.Equal(x, b) {
			return true
		}
	}
	return false
}
