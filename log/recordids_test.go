package log

import (
	"fmt"
	"math"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/log/recordbatch"
)

// idRecord describes a record with an ID. An empty value is null.
type idRecord struct {
	id, key, value string
	timestamp      int64 // default: the time of the write
}

func (r idRecord) input(t testing.TB, now time.Time) AppendInput {
	t.Helper()
	plain := keyedBatch(t, recordbatch.BuilderOptions{}, 0, r.key, r.value)
	records := recordbatch.Records(plain.Header, plain.Batch[recordbatch.HeaderSize:])
	records.Next()
	if r.timestamp == 0 {
		r.timestamp = now.UnixMilli()
	}
	id := NewRecordID(r.id, records.Record.Key, records.Record.Value)
	batch, err := id.AppendBatch(nil, recordbatch.BuilderOptions{}, &records.Record, r.timestamp, now.UnixMilli())
	testutil.Must(t, err)
	h, err := recordbatch.ParseHeader(batch)
	testutil.Must(t, err)
	return AppendInput{Batch: batch, Header: h}
}

// expectWrite appends r, and checks the offset of its record and whether it was a repeat.
func (e *env) expectWrite(l *Log, r idRecord, offset ids.Offset, duplicate bool) AppendResult {
	e.t.Helper()
	res, err := l.Append(r.input(e.t, e.now))
	if err != nil || res.Base != offset || res.Next != offset+1 || res.Duplicate != duplicate || res.Reused {
		e.t.Fatalf("%+v: got %+v, %v; want offset %d, duplicate %v", r, res, err, offset, duplicate)
	}
	return res
}

func withIDWindow(c *Config) { c.IDWindow = time.Hour }

func newIDLog(t *testing.T, setups ...envOption) (*env, *Log) {
	e := newEnv(t, vfstest.NewMem(), append(setups, withConfig(withIDWindow))...)
	return e, e.open()
}

// copyLog returns a new follower of l.
func (e *env) copyLog(l *Log) (*env, *Log) {
	e.t.Helper()
	other := newEnv(e.t, vfstest.NewMem())
	other.config, other.now = e.config, e.now
	follower := other.open()
	start, err := l.StartState()
	testutil.Must(e.t, err)
	testutil.Must(e.t, follower.Reset(start))
	for follower.Bounds().End < l.Bounds().End {
		transfer, err := l.ReadTransfer(follower.Bounds().End, 1<<20)
		testutil.Must(e.t, err)
		testutil.Must(e.t, follower.AppendTransfer(&transfer))
		transfer.Release()
	}
	return other, follower
}

func TestRecordIDCoversKeyIDAndValue(t *testing.T) {
	hashes, checksums := map[int64]bool{}, map[int32]bool{}
	for _, id := range []RecordID{
		NewRecordID("ab", nil, nil), NewRecordID("ab", []byte{}, nil), NewRecordID("b", []byte("a"), nil),
		NewRecordID("a", []byte("b"), nil),
	} {
		if !id.Valid() || hashes[id.Hash] || checksums[id.Checksum] {
			t.Errorf("%+v is invalid or not distinct", id)
		}
		hashes[id.Hash], checksums[id.Checksum] = true, true
	}
	for _, value := range [][]byte{{}, {0}, {1}} {
		id := NewRecordID("ab", nil, value)
		if !hashes[id.Hash] || checksums[id.Checksum] {
			t.Errorf("the value %v must change the checksum, and only that: %+v", value, id)
		}
		checksums[id.Checksum] = true
	}
	if (RecordID{Hash: 7}).Valid() || (RecordID{Hash: NativeProducer, Checksum: -1}).Valid() {
		t.Error("an ID without the native bit, or with a negative checksum, is valid")
	}
}

func TestRepeatedIDIsStoredOnceWithinTheWindow(t *testing.T) {
	e, l := newIDLog(t)
	r := idRecord{id: "a", key: "k", value: "1"}
	first := e.expectWrite(l, r, 0, false)
	e.expectWrite(l, idRecord{id: "a", key: "other", value: "1"}, 1, false)
	e.now = e.now.Add(time.Hour - time.Millisecond)
	if got := e.expectWrite(l, r, 0, true); got.MaxTimestamp != first.MaxTimestamp {
		t.Errorf("a repeat has the timestamp %d, want %d", got.MaxTimestamp, first.MaxTimestamp)
	}
	if got, err := l.Append(idRecord{id: "a", key: "k", value: "2"}.input(t, e.now)); err != nil || !got.Reused {
		t.Errorf("another value: got %+v, %v", got, err)
	}
	e.now = e.now.Add(time.Millisecond) // the repeats have not extended the window
	e.expectWrite(l, r, 2, false)
	e.expectWrite(l, r, 2, true)
	l.Producers(func(p ProducerState) bool {
		t.Errorf("an ID is listed as the producer %+v", p)
		return true
	})
}

func TestRepeatPassesRejectNewAndStopOffset(t *testing.T) {
	e, l := newIDLog(t)
	in := idRecord{id: "a", value: "1"}.input(t, e.now)
	in.Origin = OriginMirror
	_, err := l.Append(in)
	testutil.Must(t, err)
	for id, want := range map[string]error{"a": nil, "b": errDiskFull} {
		in := idRecord{id: id, value: "1"}.input(t, e.now)
		in.StopOffset, in.RejectNew = 1, errDiskFull
		if got, err := l.Append(in); errcode.Of(err) != errcode.Of(want) || got.Duplicate != (want == nil) {
			t.Errorf("%s: got %+v, %v", id, got, err)
		}
	}
}

func TestOnlyTheBatchOfOneRecordHasAnID(t *testing.T) {
	valid := recordbatch.Producer{ID: NativeProducer | 1, Epoch: epochStamped}
	for name, tc := range map[string]struct {
		producer      recordbatch.Producer
		transactional bool
		pairs         []string
		want          bool
	}{
		"an ID":           {valid, false, []string{"k", "v"}, true},
		"Kafka producer":  {recordbatch.Producer{ID: 1, Epoch: epochStamped}, false, []string{"k", "v"}, false},
		"native producer": {recordbatch.Producer{ID: valid.ID}, false, []string{"k", "v"}, false},
		"two records":     {valid, false, []string{"k", "v", "k", "v"}, false},
		"transaction":     {valid, true, []string{"k", "v"}, false},
	} {
		in := keyedBatch(t, recordbatch.BuilderOptions{Producer: &tc.producer, Transactional: tc.transactional}, 1, tc.pairs...)
		if got := hasRecordID(&in.Header); got != tc.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestIDExpiresByTheTimeOfTheWriteAndNotByTheTimestamp(t *testing.T) {
	for _, age := range []time.Duration{48 * time.Hour, -48 * time.Hour} {
		e, l := newIDLog(t)
		r := idRecord{id: "a", value: "1", timestamp: e.now.Add(-age).UnixMilli()}
		e.expectWrite(l, r, 0, false)
		e.now = e.now.Add(59 * time.Minute)
		e, l = e.copyLog(l)
		if got := e.expectWrite(l, r, 0, true); got.MaxTimestamp != r.timestamp {
			t.Errorf("got the timestamp %d, want %d", got.MaxTimestamp, r.timestamp)
		}
		e.now = e.now.Add(time.Minute)
		e.expectWrite(l, r, 1, false)
	}
}

func TestIDsOutliveTheirRecords(t *testing.T) {
	for _, compact := range []bool{false, true} {
		e, l := newIDLog(t, withConfig(func(c *Config) { c.SegmentBytes, c.Compact = 300, compact }))
		// Compaction removes all but the last record of a key, and gives those tombstones a delete horizon.
		record := func(i int) idRecord {
			return idRecord{id: strconv.Itoa(i), key: strconv.Itoa(i % 4), timestamp: int64(i%2) * 1000}
		}
		const n = 20
		for i := range n {
			e.expectWrite(l, record(i), ids.Offset(i), false)
		}
		testutil.Must(t, l.Sync())
		l.SetFloor(n)
		if !compact {
			testutil.Must(t, l.AdvanceStart(n-1))
		}
		res, err := l.Maintain(t.Context())
		if err != nil || res.Compacted+res.DeletedSegments == 0 {
			t.Fatalf("nothing was removed: %+v, %v", res, err)
		}
		e.now = e.now.Add(59 * time.Minute)
		expectAll := func(e *env, l *Log) {
			t.Helper()
			for i := range n {
				e.expectWrite(l, record(i), ids.Offset(i), true)
			}
		}
		expectAll(e.copyLog(l))
		e, l = e.restart(l, false)
		expectAll(e, l)
		e, l = e.restart(l, true)
		expectAll(e, l)
		e.now = e.now.Add(time.Minute)
		if _, copied := e.copyLog(l); copied.RecordIDs() != 0 {
			t.Errorf("a new copy has loaded %d expired IDs", copied.RecordIDs())
		}
	}
}

func TestIDsSurviveACrashBeforeTheSealAndTheDeletionOfTheirSegment(t *testing.T) {
	for _, checkpoint := range []bool{false, true} {
		e, l := newIDLog(t, withConfig(func(c *Config) { c.SegmentBytes = 300 }))
		for i := range 6 {
			e.expectWrite(l, idRecord{id: strconv.Itoa(i), value: "v"}, ids.Offset(i), false)
		}
		testutil.Must(t, l.forceSync())
		if checkpoint {
			checkpointAndEvict(l)
		}
		if !l.hasSeals() {
			t.Fatal("the rolled segment is already sealed")
		}
		e, l = e.restart(l, false)
		l.SetFloor(4)
		testutil.Must(t, l.AdvanceStart(4))
		if res, err := l.Maintain(t.Context()); err != nil || res.DeletedSegments != 1 {
			t.Fatalf("got %+v, %v", res, err)
		}
		testutil.Must(t, l.TruncateTo(5))
		e.expectWrite(l, idRecord{id: "0", value: "v"}, 0, true)
	}
}

func TestIDsSurviveAnInterruptedDeletionUnderAStaleMark(t *testing.T) {
	e, l := newIDLog(t, withConfig(func(c *Config) { c.SegmentBytes = 300 }))
	stale := journal.Mark{End: 1, Bytes: segmentHeaderBytes}
	for i := range 18 {
		e.expectWrite(l, idRecord{id: strconv.Itoa(i), value: "v"}, ids.Offset(i), false)
		testutil.Must(t, l.Sync())
		testutil.Must(t, l.sealPending())
	}
	second := l.view.Load().segments[1].base
	l.SetFloor(second)
	testutil.Must(t, l.AdvanceStart(second))
	_, err := l.Maintain(t.Context())
	testutil.Must(t, err)
	testutil.Must(t, e.fs.Remove(offsetName(testDir, second, indexSuffix)))
	for range 2 {
		testutil.Must(t, e.journal.RewindMark(testShard, stale))
		e, l = e.restart(l, false)
		e.expectWrite(l, idRecord{id: "0", value: "v"}, 0, true)
		testutil.Must(t, l.Sync())
		testutil.Must(t, l.sealPending())
	}
}

func TestIDsSurviveTheDeletionOfASegmentThatAFullDiskLeftUnsealed(t *testing.T) {
	disk := vfstest.NewFault(vfstest.NewMem())
	e := newEnv(t, disk, withConfig(withIDWindow), withConfig(func(c *Config) { c.SegmentBytes = 300 }))
	l := e.open()
	for i := range 6 {
		e.expectWrite(l, idRecord{id: strconv.Itoa(i), value: "v"}, ids.Offset(i), false)
	}
	testutil.Must(t, l.forceSync())
	l.SetFloor(4)
	testutil.Must(t, l.AdvanceStart(4))
	disk.Add(vfstest.Rule{Match: opIn(vfstest.OpWrite), Err: syscall.ENOSPC})
	if res, _ := l.Maintain(t.Context()); res.DeletedSegments != 1 {
		t.Fatalf("got %+v", res)
	}
	disk.Clear()
	_, err := l.Maintain(t.Context())
	testutil.Must(t, err)
	e, l = e.restart(l, false)
	e.expectWrite(l, idRecord{id: "0", value: "v"}, 0, true)
}

func TestTruncationForgetsOnlyTheIDsOfRemovedRecords(t *testing.T) {
	e, l := newIDLog(t, withConfig(func(c *Config) { c.SegmentBytes = 300 }))
	for i := range 10 {
		e.expectWrite(l, idRecord{id: strconv.Itoa(i), value: "v"}, ids.Offset(i), false)
	}
	testutil.Must(t, l.TruncateTo(5))
	e.expectWrite(l, idRecord{id: "4", value: "v"}, 4, true)
	e.expectWrite(l, idRecord{id: "9", value: "v"}, 5, false)
}

func TestFullTableRejectsNewIDsAndEvictsNone(t *testing.T) {
	for remedy, limit := range map[string]func(*Shared){
		"add partitions":      func(s *Shared) { s.maxRecordIDs = 100 },
		"memory_budget_bytes": func(s *Shared) { s.Memory = budget.NewNode(100_000) },
	} {
		e, l := newIDLog(t, withShared(limit))
		var err error
		for err == nil {
			_, err = l.Append(idRecord{id: fmt.Sprint(l.Bounds().End), value: "v"}.input(t, e.now))
		}
		if errcode.Of(err) != errcode.LimitExceeded || !strings.Contains(err.Error(), remedy) ||
			!strings.Contains(err.Error(), "felix.id.window.ms, which is 3600000") {
			t.Fatalf("got %v, want the limit with the remedy %q", err, remedy)
		}
		end := l.Bounds().End
		for i := range end {
			e.expectWrite(l, idRecord{id: fmt.Sprint(i), value: "v"}, i, true)
		}
		e.now = e.now.Add(time.Hour)
		e.expectWrite(l, idRecord{id: fmt.Sprint(end), value: "v"}, end, false)
	}
}

func TestExpiryAndCloseReleaseTheMemoryOfIDs(t *testing.T) {
	memory := budget.NewNode(1 << 30)
	e, l := newIDLog(t, withShared(func(s *Shared) { s.Memory = memory }))
	expect := func(n int) {
		t.Helper()
		if used := memory.Share(budget.RecordIDs).Used(); used != int64(n)*recordIDMemoryBytes {
			t.Fatalf("%d bytes are charged for %d IDs", used, n)
		}
	}
	const old = 2*expiryStep + 1
	for i := range old + 3 {
		if i == old {
			e.now = e.now.Add(time.Minute)
		}
		e.expectWrite(l, idRecord{id: strconv.Itoa(i), value: "v"}, ids.Offset(i), false)
	}
	testutil.Must(t, l.TruncateTo(old+2))
	expect(old + 2)
	e.now = e.now.Add(59 * time.Minute)
	// One step of expiry does not reach the old entry of this ID, whose later removal must spare the new one.
	again := idRecord{id: strconv.Itoa(old - 1), value: "v"}
	e.expectWrite(l, again, old+2, false)
	_, err := l.Maintain(t.Context())
	testutil.Must(t, err)
	expect(3)
	e.expectWrite(l, again, old+2, true)
	e.expectWrite(l, idRecord{id: strconv.Itoa(old), value: "v"}, old, true)
	testutil.Must(t, l.Close(true))
	expect(0)
}

func TestRecoveryToolsDoNotTakeIDsForProducers(t *testing.T) {
	e, l := newIDLog(t, withConfig(func(c *Config) { c.SegmentBytes = 300 }))
	for i := range 10 {
		e.expectWrite(l, idRecord{id: strconv.Itoa(i), value: "v"}, ids.Offset(i), false)
	}
	testutil.Must(t, l.Close(true))
	testutil.Must(t, e.journal.Close())
	disk := e.fs.(*vfstest.Mem)
	report, salvage := inspect(t, disk, InspectOptions{}).Shards[0], planSalvage(t, disk)
	if report.End != 10 || len(report.ProducerIDs) > 0 || salvage.End != 10 || len(salvage.ProducerIDs) > 0 {
		t.Errorf("got %+v and %+v", report, salvage)
	}
}

func TestLogWithoutWindowRejectsIDs(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	if _, err := e.open().Append(idRecord{id: "a"}.input(t, e.now)); errcode.Of(err) != errcode.NotReady {
		t.Errorf("got %v", err)
	}
}

func TestRecordIDFormat(t *testing.T) {
	now := time.UnixMilli(1_700_000_000_000)
	want := newProducerTable(1, 1)
	for i, r := range []idRecord{{"a", "k", "v", 0}, {"b", "k", "", 1000}} {
		h, err := recordbatch.ParseHeader(testutil.Fixture(t, "record-id-"+r.id, r.input(t, now).Batch))
		testutil.ExpectDecoded(t, r.input(t, now).Header, h, err)
		h.BaseOffset = int64(i)
		want.apply(&h, nil, math.MaxInt64)
	}
	got := newProducerTable(1, 1)
	_, err := got.loadSnapshot(testutil.Fixture(t, "producers-record-ids", want.appendSnapshot(nil, 2)))
	if err != nil || got.len() != 0 || got.recordIDs.n != 2 {
		t.Fatalf("got %d producers and %d IDs, %v", got.len(), got.recordIDs.n, err)
	}
	for i := range 2 {
		if e := *got.recordIDs.at(i); e != *want.recordIDs.at(i) || e.written != now.UnixMilli() {
			t.Errorf("got %+v, want %+v", e, *want.recordIDs.at(i))
		}
	}
}

// BenchmarkMillionRecordIDs reports the memory of a full table, and the longest write while segments roll and their
// snapshots are written. With on_commit, a write includes its sync.
func BenchmarkMillionRecordIDs(b *testing.B) {
	for _, mode := range []SyncMode{SyncPeriodic, SyncOnCommit} {
		b.Run(mode.String(), func(b *testing.B) {
			e := newDiskEnv(b, mode)
			e.shared.Tail, e.shared.maxRecordIDs = NewTailCache(nil, -1, e.shared.Pool, testMetrics), math.MaxInt
			withIDWindow(&e.config)
			l := e.openAt(b.TempDir(), 0)
			defer l.Close(false)
			write := func() time.Duration {
				in, start := idRecord{id: fmt.Sprint(l.Bounds().End), value: "v"}.input(b, time.Now()), time.Now()
				_, err := l.Append(in)
				testutil.Must(b, err)
				return time.Since(start)
			}
			before := liveHeapBytes()
			for range MaxRecordIDs {
				write()
			}
			testutil.Must(b, l.Sync())
			perID := float64(liveHeapBytes()-before) / MaxRecordIDs
			var longest time.Duration
			for b.Loop() {
				// The next write finds the segment full.
				e.config.SegmentBytes = l.active.size.Load()
				l.SetConfig(e.config)
				for rolling := true; rolling; rolling = l.hasSeals() {
					took, start := write(), time.Now()
					if mode == SyncOnCommit {
						_, err := l.SyncNow()
						testutil.Must(b, err)
					}
					longest = max(longest, took+time.Since(start))
					e.config.SegmentBytes = DefaultSegmentBytes
					l.SetConfig(e.config)
					runtime.Gosched()
				}
			}
			b.ReportMetric(perID, "heap-B/ID")
			b.ReportMetric(recordIDMemoryBytes, "charged-B/ID")
			b.ReportMetric(float64(longest.Microseconds())/1000, "longest-write-ms")
		})
	}
}

func TestFollowerKeepsTheIDsThatArriveBeforeItLearnsOfALongerWindow(t *testing.T) {
	for _, window := range []time.Duration{0, time.Second} {
		e, leader := newIDLog(t)
		e.expectWrite(leader, idRecord{id: "a", value: "v"}, 0, false)
		e.now = e.now.Add(time.Minute)
		e.expectWrite(leader, idRecord{id: "b", value: "v"}, 1, false)
		raised := e.config
		e.config.IDWindow = window
		other, follower := e.copyLog(leader)
		testutil.Must(t, follower.Close(true))
		follower = other.open()
		_, err := follower.Maintain(t.Context())
		testutil.Must(t, err)
		follower.SetConfig(raised)
		other.expectWrite(follower, idRecord{id: "a", value: "v"}, 0, true)
		other.expectWrite(follower, idRecord{id: "b", value: "v"}, 1, true)
	}
}

func TestSpareIDsAreNoRepeatsAndMakeRoomForNewOnes(t *testing.T) {
	for _, limit := range []func(*Shared){
		func(s *Shared) { s.maxRecordIDs = 100 }, func(s *Shared) { s.Memory = budget.NewNode(100_000) },
	} {
		e := newEnv(t, vfstest.NewMem(), withShared(limit), withConfig(func(c *Config) { c.IDWindow = time.Millisecond }))
		l := e.open()
		for i := range ids.Offset(2000) {
			e.now = e.now.Add(time.Millisecond)
			e.expectWrite(l, idRecord{id: fmt.Sprint(i / 2), value: "v"}, i, false)
		}
		e.now = e.now.Add(spareTime)
		_, err := l.Maintain(t.Context())
		if err != nil || l.RecordIDs() != 0 {
			t.Errorf("%d IDs remain: %v", l.RecordIDs(), err)
		}
	}
}

func TestReplayUnderALongerWindowKeepsOnlyTheNewestIDs(t *testing.T) {
	memory := budget.NewNode(1 << 30)
	e, l := newIDLog(t, withShared(func(s *Shared) { s.maxRecordIDs, s.Memory = 10, memory }))
	for i := range ids.Offset(30) {
		e.now = e.now.Add(20 * time.Minute)
		e.expectWrite(l, idRecord{id: fmt.Sprint(i), value: "v"}, i, false)
	}
	other := newEnv(t, vfstest.NewMem(), withShared(func(s *Shared) { s.maxRecordIDs, s.Memory = 10, memory }),
		withConfig(func(c *Config) { c.IDWindow = 24 * time.Hour }))
	other.now = e.now
	follower := other.open()
	transfer, err := l.ReadTransfer(0, 1<<20)
	testutil.Must(t, err)
	testutil.Must(t, follower.AppendTransfer(&transfer))
	transfer.Release()
	testutil.Must(t, l.Close(true))
	if used := memory.Share(budget.RecordIDs).Used(); follower.RecordIDs() != 10 || used != 10*recordIDMemoryBytes {
		t.Errorf("got %d IDs in %d bytes", follower.RecordIDs(), used)
	}
	other.expectWrite(follower, idRecord{id: "20", value: "v"}, 20, true)
}

func TestSpareIDsLeaveMostOfTheAccountToOtherLogs(t *testing.T) {
	memory := budget.NewNode(16 << 20)
	e := newEnv(t, vfstest.NewMem(), withShared(func(s *Shared) { s.Memory = memory }),
		withConfig(func(c *Config) { c.IDWindow = time.Millisecond }))
	l, share := e.open(), memory.Share(budget.RecordIDs)
	for i := range ids.Offset(share.Limit() / recordIDMemoryBytes / 3) {
		e.now = e.now.Add(time.Millisecond)
		e.expectWrite(l, idRecord{id: fmt.Sprint(i), value: "v"}, i, false)
	}
	if share.Used() > share.Limit()/4 || l.RecordIDs() < minSpareIDs {
		t.Errorf("%d IDs use %d of %d bytes", l.RecordIDs(), share.Used(), share.Limit())
	}
}

func TestExpiryShrinksTheTableAndKeepsTheOtherIDs(t *testing.T) {
	for _, recent := range []int{3, recordIDsPerChunk} { // only the first makes the index small enough to be rebuilt
		e, l := newIDLog(t)
		const old = 2 * recordIDsPerChunk
		for i := range old + recent {
			if i == old {
				e.now = e.now.Add(time.Minute)
			}
			e.expectWrite(l, idRecord{id: strconv.Itoa(i), value: "v"}, ids.Offset(i), false)
		}
		e.now = e.now.Add(59 * time.Minute)
		for i := old; i < old+recent; i++ {
			e.expectWrite(l, idRecord{id: strconv.Itoa(i), value: "v"}, ids.Offset(i), true)
		}
		table := &l.producers.recordIDs
		if len(table.index) != recent || len(table.chunks) != 1 || table.peak > indexShrinkFactor*recent {
			t.Errorf("%d IDs have %d keys, %d chunks and the peak %d", recent, len(table.index), len(table.chunks), table.peak)
		}
	}
}

func TestStartOfACopyHasOnlyTheIDsBeforeIt(t *testing.T) {
	e, l := newIDLog(t)
	for i := range ids.Offset(2) {
		e.expectWrite(l, idRecord{id: fmt.Sprint(i), value: "v"}, i, false)
	}
	start, err := l.StartState()
	testutil.Must(t, err)
	other, follower := newIDLog(t)
	testutil.Must(t, follower.Reset(start))
	other.expectWrite(follower, idRecord{id: "0", value: "v"}, 0, false) // it has yet to receive the record
}
