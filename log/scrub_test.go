package log

import (
	"bytes"
	"strings"
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

// EIO is reported as corruption of one segment, and inspection continues.
func TestInspectUnreadableBlocks(t *testing.T) {
	topic := ids.TopicID{9, 9}
	disk := vfstest.NewMem()
	e := newEnv(t, disk, withConfig(func(c *Config) { c.SegmentBytes = 1000 }))
	for n := range int32(2) {
		id := ids.ShardID{Topic: topic, Partition: n}
		l, err := Open(Options{
			Shared: e.shared, Dir: "data/shards/" + id.String(), Shard: id, Name: "x", Config: e.config,
		})
		if err != nil {
			t.Fatal(err)
		}
		appendMany(t, l, 12)
		if err := l.Close(true); err != nil {
			t.Fatal(err)
		}
	}
	if err := e.journal.Close(); err != nil {
		t.Fatal(err)
	}
	whole, err := Inspect(disk, "data", InspectOptions{VerifyAll: true}, nil)
	if err != nil || whole.Verdict() != Clean {
		t.Fatalf("%+v, %v", whole, err)
	}
	segments := whole.Shards[0].Segments
	for name, tt := range map[string]struct {
		base    ids.Offset
		verdict Verdict
	}{"sealed": {segments[0].Base, Damaged}, "active": {segments[len(segments)-1].Base, Damaged}} {
		t.Run(name, func(t *testing.T) {
			bad := offsetName(whole.Shards[0].Dir, tt.base, segmentSuffix)
			faulty := vfstest.NewFault(disk, vfstest.Rule{Err: syscall.EIO, Match: func(op vfstest.Op) bool {
				return op.Kind == vfstest.OpRead && op.Path == bad && op.Off > 0 // the header can be read
			}})
			r, err := Inspect(faulty, "data", InspectOptions{VerifyAll: true, Workers: 1}, nil)
			if err != nil {
				t.Fatal(err)
			}
			s := r.Shards[0]
			if s.Verdict != tt.verdict || r.Shards[1].Verdict != Clean || len(s.Segments) != len(segments) {
				t.Errorf("got %+v", r)
			}
			if f := s.Findings; len(f) != 1 || f[0].File != bad || f[0].Regions != 1 || f[0].Bytes == 0 ||
				!strings.Contains(f[0].Reason, "input/output error") {
				t.Errorf("got findings %+v", f)
			}
		})
	}
}

// FuzzScrub checks that scrub terminates with consistent counts on any input, and that scanFile accepts every segment
// that scrub finds valid.
func FuzzScrub(f *testing.F) {
	disk := vfstest.NewMem()
	e := newEnv(f, disk)
	l := e.open()
	appendMany(f, l, 12)
	if err := l.Close(true); err != nil {
		f.Fatal(err)
	}
	good := readFile(f, disk, segmentFiles(f, disk)[0])
	f.Add(good, int64(-1))
	f.Add(good, l.end.Load())
	f.Add(good[:len(good)-7], l.end.Load())
	hole := bytes.Clone(good)
	clear(hole[len(hole)/3 : len(hole)/2])
	f.Add(hole, l.end.Load())
	swapped := append(bytes.Clone(good), good[segmentHeaderBytes:]...) // offsets repeat
	f.Add(swapped, int64(-1))
	flipped := bytes.Clone(good)
	flipped[30] ^= 1
	f.Add(flipped, int64(5))
	f.Add([]byte{}, int64(0))
	f.Fuzz(func(t *testing.T, b []byte, next int64) {
		if b = bytes.Clone(b); len(b)%3 != 0 {
			rechecksumAll(b) // so that inputs reach the parser
		}
		disk := vfstest.NewMem()
		if err := disk.MkdirAll(testDir, 0o700); err != nil {
			t.Fatal(err)
		}
		name := offsetName(testDir, 0, segmentSuffix)
		overwriteFile(t, disk, name, b)
		r := newRecovery(recoveryInput{
			fs: disk, dir: testDir, name: "x", interval: DefaultIndexIntervalBytes, producers: 10, batches: 5,
		})
		out, err := r.scrub(0, ids.Offset(max(next, -1)))
		if err != nil {
			t.Fatal(err)
		}
		if out.regions < 0 || out.corruptBytes < 0 || out.corruptBytes > int64(len(b)) ||
			(out.regions > 0) != (out.reason != nil) || out.position > int64(len(b)) && out.position > segmentHeaderBytes {
			t.Fatalf("got %+v of %d bytes", out, len(b))
		}
		head, _, headErr := parseSegmentHeader(b)
		if headErr != nil || out.regions > 0 {
			if headErr != nil && out.regions == 0 {
				t.Fatalf("got %+v of a file without a header", out)
			}
			return
		}
		file, err := disk.OpenFile(name, 0, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		c := orderChecker{epoch: ids.NoEpoch, allowGaps: head.compacted}
		if good, bad, err := scanFile(file, int64(len(b)), &c, func(int64, *recordbatch.Header, []byte) error { return nil }); err != nil || bad != nil || good != int64(len(b)) {
			t.Fatalf("scrub accepted %d bytes, but scanFile = %d, %v, %v", len(b), good, bad, err)
		}
	})
}

func TestScrubLetsGoOfADeletedSegment(t *testing.T) {
	l := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.SegmentBytes = 8 * scanBytes })).open()
	for range 4 {
		mustAppend(t, l, batchSpec{size: scanBytes})
	}
	rollAndSeal(t, l)
	reads := 0
	err := l.Scrub(func(int) error {
		if reads++; reads > 1 {
			return nil
		}
		l.SetFloor(4)
		if err := l.AdvanceStart(4); err != nil {
			return err
		}
		_, err := l.Maintain(t.Context())
		return err
	})
	if err != nil || reads != 1 || l.Damaged() {
		t.Errorf("got %v after %d reads; damaged: %v", err, reads, l.Damaged())
	}
}
