package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
	"github.com/felixlog/felix/mirror/internal/mirrortest"
)

// checkedLog fails the test unless its appends are valid and contiguous.
type checkedLog struct {
	t          *testing.T
	topic      *metadata.Topic
	start, end ids.Offset
	committed  ids.Offset // the end at the last Commit, unless the followers were lagging
	batches    []batch
	open       []broker.ProducerState

	followersLag                     bool
	uncommittedBytes, excessSegments int
	halfFull, nearlyFull, tiered     bool
	readErr, startErr                error
	failedAppend                     int // counts down to an append that fails
}

var errDiskFull = errors.New("the disk is full")

func newCheckedLog(t *testing.T) *checkedLog {
	return &checkedLog{t: t, failedAppend: 1000, topic: &metadata.Topic{
		Config: kafkaconfig.DefaultTopicConfig(), Mirror: &metadata.MirroredTopic{Shards: make([]metadata.MirroredShard, 1)},
	}}
}

func (l *checkedLog) Topic() *metadata.Topic                   { return l.topic }
func (l *checkedLog) OpenTransactions() []broker.ProducerState { return slices.Clone(l.open) }
func (l *checkedLog) ExcessSegments() int                      { return l.excessSegments }
func (l *checkedLog) IsDiskNearlyFull() bool                   { return l.nearlyFull }
func (l *checkedLog) IsTiered() bool                           { return l.tiered }
func (l *checkedLog) HasAmpleDisk() bool                       { return !l.halfFull && !l.nearlyFull }

func (l *checkedLog) UncommittedBytes(limit int) int             { return min(l.uncommittedBytes, limit) }
func (l *checkedLog) Settle(context.Context) (ids.Offset, error) { return l.end, nil }

func (l *checkedLog) Bounds() broker.Bounds {
	b := broker.Bounds{Start: l.start, LastStable: l.committed, HighWatermark: l.committed, End: l.end}
	if len(l.open) > 0 {
		b.LastStable = min(b.LastStable, l.open[0].TxnStart)
	}
	return b
}

func (l *checkedLog) LastBatch() ([]byte, error) {
	if l.readErr != nil || l.start == l.end {
		return nil, l.readErr
	}
	return l.batches[len(l.batches)-1].data, nil
}

func (l *checkedLog) Commit(bool) {
	if !l.followersLag {
		l.committed = l.end
	}
}

func (l *checkedLog) AppendBatch(h recordbatch.Header, data []byte) error {
	if h.IsControl() || recordbatch.CheckCRC(data) != nil {
		l.t.Fatalf("appended an invalid batch: %+v", h)
	}
	return l.store(h, data)
}

func (l *checkedLog) AppendMarker(at ids.Offset, m recordbatch.Marker, timestamp int64) error {
	data, err := m.Build(timestamp)
	if err != nil {
		return err
	}
	recordbatch.SetBaseOffset(data, int64(at))
	h, err := recordbatch.ParseHeader(data)
	return errors.Join(err, l.store(h, data))
}

func (l *checkedLog) store(h recordbatch.Header, data []byte) error {
	if ids.Offset(h.BaseOffset) != l.end || h.NextOffset() <= h.BaseOffset {
		l.t.Fatalf("appended offsets %d to %d at %d", h.BaseOffset, h.LastOffset(), l.end)
	}
	if l.failedAppend--; l.failedAppend == 0 {
		return errDiskFull
	}
	isProducer := func(p broker.ProducerState) bool { return p.ID == h.ProducerID }
	if h.IsControl() {
		l.open = slices.DeleteFunc(l.open, isProducer)
	} else if h.IsTransactional() && !slices.ContainsFunc(l.open, isProducer) {
		l.open = append(l.open, broker.ProducerState{ID: h.ProducerID, Epoch: h.ProducerEpoch, TxnStart: l.end})
	}
	l.end, l.batches = ids.Offset(h.NextOffset()), append(l.batches, batch{h, data})
	return nil
}

func (l *checkedLog) AdvanceStart(to ids.Offset) error {
	if to < l.start || to > l.committed {
		l.t.Fatalf("moved the start of [%d, %d) to %d", l.start, l.committed, to)
	}
	if l.startErr == nil {
		l.start = to
	}
	return l.startErr
}

// partitionTest copies a partition one fetch at a time.
type partitionTest struct {
	t      *testing.T
	source mirrortest.Topic
	log    *checkedLog
	p      partition
	conn   *net.Conn
	now    time.Time

	maxBytes    int    // of a response; the first batch is always whole
	unconfirmed int64  // offsets that the source has above its high watermark
	rewind      int64  // offsets before the requested one with which a response begins
	inFlight    func() // if set, runs between the next request and its response
	reportErr   error
	missed      []string // the reported ranges
}

func newPartitionTest(t *testing.T) *partitionTest {
	c := &partitionTest{t: t, log: newCheckedLog(t), now: time.Unix(1e9, 0), maxBytes: 1 << 20}
	c.log.topic.Mirror.SyncedMs = c.now.UnixMilli()
	c.changeLeader()
	return c
}

// changeLeader continues with only the log and the metadata.
func (c *partitionTest) changeLeader() {
	c.p, c.conn = newPartition(ids.ShardID{}, c.log), new(net.Conn)
}

// beginAt makes the source start at an offset before the mirror begins.
func (c *partitionTest) beginAt(start int64) {
	c.source.Start, c.log.topic.Mirror.Shards[0].Accounted = start, ids.Offset(start)
	c.changeLeader()
}

// write appends one batch for each value to the source.
func (c *partitionTest) write(values ...string) {
	for _, v := range values {
		c.source.Append(recordbatch.BuilderOptions{}, v)
	}
}

// fetch does what a fetcher does with one request.
func (c *partitionTest) fetch() (err error) {
	offset, sent := c.p.fetchOffset(c.conn), c.now
	if c.inFlight != nil {
		c.inFlight()
		c.inFlight = nil
	}
	if s := &c.source; int64(offset) < s.Start || int64(offset) > s.End+c.unconfirmed {
		err = c.p.outOfRange(ids.Offset(s.Start), ids.Offset(s.End))
	} else {
		_, err = c.p.store(c.t.Context(), &fetched{
			offset: offset, conn: c.conn, sent: sent, received: c.now, maxBatchBytes: 1 << 20, reportMissed: c.reportMissed,
		}, &kmsg.FetchResponseTopicPartition{
			LogStartOffset: s.Start, HighWatermark: s.End,
			RecordBatches: s.Read(int64(offset)-c.rewind, c.maxBytes, true),
		})
	}
	c.p.finish(err, c.now)
	return err
}

func (c *partitionTest) reportMissed(_ context.Context, _ ids.ShardID, from, to ids.Offset) error {
	if c.reportErr == nil {
		c.missed, c.log.topic.Mirror.Shards[0].Accounted = append(c.missed, fmt.Sprintf("%d-%d", from, to)), to
	}
	return c.reportErr
}

// copyFor fetches once a second until the time has passed or the partition has failed.
func (c *partitionTest) copyFor(d time.Duration) {
	for end := c.now.Add(d); c.now.Before(end) && c.p.failure == ""; c.now = c.now.Add(time.Second) {
		_ = c.fetch() // the partition keeps the error
	}
}

// copy makes enough fetches to reach the source's end, in no time.
func (c *partitionTest) copy() {
	for i := 0; i < 5 && c.p.failure == ""; i++ {
		_ = c.fetch()
	}
}

// expect checks the committed log, in the form "START: OFFSET=VALUE ... :END". The partition must have failed with a
// reason that contains failure, or not at all if that is empty.
func (c *partitionTest) expect(log, failure string) {
	c.t.Helper()
	parts := []string{fmt.Sprint(c.log.start, ":")}
	for i := range c.log.batches {
		parts = append(parts, recordsOf(c.t, &c.log.batches[i])...)
	}
	if got := strings.Join(append(parts, fmt.Sprint(":", c.log.committed)), " "); got != log {
		c.t.Errorf("the copy is %q, want %q; its last error is %v", got, log, c.p.err)
	}
	if !strings.Contains(c.p.failure, failure) || failure == "" && c.p.failure != "" {
		c.t.Errorf("the failure is %q, want %q", c.p.failure, failure)
	}
}

// appendGap adds a batch without records to the source, as Felix stores a gap.
func (c *partitionTest) appendGap(offsets int32) {
	c.source.Batches = append(c.source.Batches, recordbatch.Empty(c.source.End, offsets, 0))
	c.source.End += int64(offsets)
}

func TestCopyHasEachRecordAtItsOffsetOnTheSource(t *testing.T) {
	for name, tt := range map[string]struct {
		run          func(*partitionTest)
		log, failure string
	}{
		"gap from compaction": {log: "0: 0=a 6=b :7", run: func(c *partitionTest) {
			c.write("a")
			c.source.End += 5
			c.write("b")
		}},
		"gap beyond the span of one batch": {log: "0: 8589934592=a :8589934593", run: func(c *partitionTest) {
			c.source.End = 1 << 33
			c.write("a")
		}},
		"gap beyond the limit": {log: "0: :0", failure: "skips", run: func(c *partitionTest) {
			c.source.End = 1<<44 + 1
			c.write("a")
		}},
		"markers": {log: "0: 0=a 1=b 2=abort 3=commit :4", run: func(c *partitionTest) {
			c.source.AppendInTransaction(1, "a")
			c.source.AppendInTransaction(2, "b")
			c.source.AppendControl(2, mirrortest.AbortMarker)
			c.source.AppendControl(1, mirrortest.CommitMarker)
		}},
		"unknown control batch": {log: "0: 1=a :2", run: func(c *partitionTest) {
			c.source.AppendControl(1, mirrortest.UnknownControl)
			c.write("a")
		}},
		"source that starts above zero": {log: "5: 5=a :6", run: func(c *partitionTest) {
			c.source.End = 5
			c.write("a")
			c.beginAt(5)
		}},
		"empty source that starts above zero": {log: "5: :5", run: func(c *partitionTest) {
			c.source.End = 5
			c.beginAt(5)
		}},
		"start within the first batch": {log: "6: 5=a 6=b :7", run: func(c *partitionTest) {
			c.source.End = 5
			c.source.Append(recordbatch.BuilderOptions{}, "a", "b")
			c.beginAt(6)
			c.source.Stalled = true // other partitions fill the first responses
			c.copy()
			c.source.Stalled = false
		}},
		"followers that have yet to reach the start": {log: "0: 5=a :0", run: func(c *partitionTest) {
			c.source.End, c.log.followersLag = 5, true
			c.write("a")
			c.beginAt(5)
		}},
		"start that the source raises later": {log: "0: 0=a 1=b :2", run: func(c *partitionTest) {
			c.write("a", "b")
			c.copy()
			c.source.Start = 1 // a group may need the record until its offsets have been copied
		}},
		"replica of the source that divides a gap differently": {log: "0: 8=a :9", run: func(c *partitionTest) {
			c.appendGap(4)
			c.copy()
			c.source, c.conn = mirrortest.Topic{}, new(net.Conn)
			c.appendGap(8)
			c.write("a")
		}},
		"records where the source had a gap": {log: "0: :1", failure: "written again", run: func(c *partitionTest) {
			c.appendGap(1)
			c.copy()
			c.source, c.conn = mirrortest.Topic{}, new(net.Conn)
			c.source.Append(recordbatch.BuilderOptions{}, "a", "b")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			c := newPartitionTest(t)
			tt.run(c)
			c.copy()
			c.expect(tt.log, tt.failure)
			if tt.failure == "" && c.p.err != nil || len(c.missed) > 0 {
				t.Errorf("the copy reports the error %v and the missed offsets %v", c.p.err, c.missed)
			}
		})
	}
}

// Compaction keeps the header of a producer's last batch, which has its sequence number.
func TestBatchThatCompactionHasEmptiedIsStoredUnchanged(t *testing.T) {
	c := newPartitionTest(t)
	emptied := buildBatch(recordbatch.BuilderOptions{Producer: &recordbatch.Producer{ID: 7}}, "a").compacted(t)
	c.source.Batches, c.source.End = [][]byte{emptied.data}, 1
	c.copy()
	if last, _ := c.log.LastBatch(); !slices.Equal(last, emptied.data) {
		t.Errorf("the copy has %x, want %x", last, emptied.data)
	}
}

func TestFailedAppendIsRepeatedWithoutSkippingAnything(t *testing.T) {
	for failed := 1; failed <= 5; failed++ {
		c := newPartitionTest(t)
		c.source.AppendInTransaction(1, "a")
		c.copy()
		c.source.Start, c.source.End = 4, 6
		c.write("b")
		c.source.AppendControl(2, mirrortest.CommitMarker)
		_ = c.fetch() // learns the new start
		c.log.failedAppend = failed
		if err := c.fetch(); !errors.Is(err, errDiskFull) {
			t.Errorf("append %d failed, but the fetch returned %v", failed, err)
		}
		c.copy()
		c.expect("4: 0=a 1=abort 6=b 7=commit :8", "")
		if !slices.Equal(c.missed, []string{"1-4"}) {
			t.Errorf("append %d failed, and the missed offsets are %v, want 1-4 once", failed, c.missed)
		}
	}
}

// Storing a start can fail while appends work, for example on a tiered shard that lacks its oldest segments.
func TestStartThatCannotBeStoredFailsAFetchOnlyIfItMustRise(t *testing.T) {
	for start, want := range map[int64]error{0: nil, 1: errDiskFull} {
		c := newPartitionTest(t)
		c.log.startErr = errDiskFull
		c.write("a", "b")
		c.beginAt(start)
		c.copy()
		if err := c.fetch(); !errors.Is(err, want) {
			t.Errorf("the source starts at %d: got %v, want %v; any error slows the copy down", start, err, want)
		}
	}
}

func TestCopyContinuesOnlyASourceWithTheSameLastBatch(t *testing.T) {
	changes := map[string]func(*partitionTest){
		"local leader":    (*partitionTest).changeLeader,
		"local term":      func(c *partitionTest) { c.log = new(*c.log); c.p.shard = c.log },
		"source's leader": func(c *partitionTest) { c.p.route.epoch++ },
		"connection":      func(c *partitionTest) { c.conn = new(net.Conn) },
		"connection, with earlier batches in each response": func(c *partitionTest) { c.conn, c.rewind = new(net.Conn), 2 },
		"connection, during a request": func(c *partitionTest) {
			c.inFlight = func() { c.conn = new(net.Conn) }
		},
		"connection, with full responses at first": func(c *partitionTest) {
			c.conn, c.source.Stalled = new(net.Conn), true
			c.copy()
			c.source.Stalled = false
		},
	}
	for name, change := range changes {
		for _, rewritten := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", rewritten ", rewritten), func(t *testing.T) {
				c := newPartitionTest(t)
				c.write("a", "b")
				c.copy()
				log, failure := "0: 0=a 1=b 2=c :3", ""
				if rewritten {
					c.source.Truncate(1)
					c.write("x")
					log, failure = "0: 0=a 1=b :2", "partition 0 at offset 2: the source has other records"
				}
				c.write("c")
				change(c)
				c.copy()
				c.expect(log, failure)
			})
		}
	}
}

func TestCopyContinuesIfEitherSideHasRemovedTheLastBatch(t *testing.T) {
	for name, tt := range map[string]struct {
		remove func(*partitionTest)
		log    string
	}{
		"compacted on the source": {func(c *partitionTest) { c.source.Batches = c.source.Batches[:1] }, "0: 0=a 1=b 2=c :3"},
		"deleted on the source":   {func(c *partitionTest) { c.source.Start = 2 }, "0: 0=a 1=b 2=c :3"},
		"deleted here":            {func(c *partitionTest) { c.log.start = 2 }, "2: 0=a 1=b 2=c :3"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newPartitionTest(t)
			c.write("a", "b")
			c.copy()
			tt.remove(c)
			c.changeLeader()
			c.now = c.now.Add(time.Hour)
			c.copy()
			if !c.p.progress.synced.Equal(c.now) || c.p.err != nil {
				t.Errorf("a complete copy lags by %v, with the error %v", c.now.Sub(c.p.progress.synced), c.p.err)
			}
			c.write("c")
			c.copy()
			c.expect(tt.log, "")
		})
	}
}

func TestCopyWaitsWhileItsLastBatchCannotBeCompared(t *testing.T) {
	c := newPartitionTest(t)
	c.write("a")
	c.copy()
	c.changeLeader()
	synced := c.p.progress.synced
	c.log.readErr = errors.New("too many open files")
	c.copyFor(time.Minute)
	if !errors.Is(c.p.err, c.log.readErr) {
		t.Errorf("the error is %v, want that of the read", c.p.err)
	}
	c.write("b")
	c.copyFor(time.Minute)
	c.log.readErr, c.source.Stalled = nil, true
	c.copyFor(time.Minute)
	c.expect("0: 0=a :1", "")
	if !c.p.progress.synced.Equal(synced) {
		t.Error("the copy counts as current, although it was not compared with the source")
	}
	c.source.Stalled = false
	c.copy()
	c.expect("0: 0=a 1=b :2", "")
}

func TestLastBatchThatIsTooLargeToCompareDoesNotFailTheCopy(t *testing.T) {
	c := newPartitionTest(t)
	large := buildBatch(recordbatch.BuilderOptions{Codec: recordbatch.CodecGzip}, strings.Repeat("x", 2<<20), "a")
	c.source.Batches, c.source.End = [][]byte{large.data}, 2
	c.copy()
	c.source.Batches[0] = large.compacted(t, 1).data
	c.changeLeader()
	c.copyFor(2 * time.Second)
	if c.p.failure != "" || !errors.Is(c.p.err, recordbatch.ErrDecodedTooLarge) {
		t.Errorf("more memory would let the copy continue, but its error is %v, and its failure %q", c.p.err, c.p.failure)
	}
}

func TestShorterSourceFailsTheCopyOnlyIfItStaysTruncatedForTenSeconds(t *testing.T) {
	for _, lost := range []int{1, 2} {
		c := newPartitionTest(t)
		c.write("a", "b", "c")
		c.copy()
		whole := c.source
		// A new leader has the records, but its high watermark has yet to reach them.
		c.source.Truncate(3 - lost)
		c.unconfirmed = int64(lost)
		c.copyFor(time.Minute)
		if !errors.Is(c.p.err, errSourceBehind) {
			t.Errorf("with a low high watermark, the error is %v", c.p.err)
		}
		c.unconfirmed = 0
		for range 2 { // short episodes do not add up
			c.source = whole
			c.source.Truncate(3 - lost)
			c.copyFor(9 * time.Second)
			c.source = whole
			c.copyFor(3 * time.Second)
		}
		c.expect("0: 0=a 1=b 2=c :3", "")
		c.source.Truncate(3 - lost)
		c.copyFor(13 * time.Second)
		c.expect("0: 0=a 1=b 2=c :3", "it was truncated")
	}
}

func TestSourceThatWasShorterIsComparedAgain(t *testing.T) {
	for name, unconfirmed := range map[string]int64{"offset out of range": 0, "low high watermark": 1} {
		for fetches := 1; fetches <= 2; fetches++ {
			t.Run(fmt.Sprint(name, fetches), func(t *testing.T) {
				c := newPartitionTest(t)
				c.write("a", "b")
				c.copy()
				c.source.Truncate(1)
				c.unconfirmed = unconfirmed
				for range fetches {
					_ = c.fetch()
				}
				c.write("x", "y")
				c.copy()
				c.expect("0: 0=a 1=b :2", "written again")
			})
		}
	}
}

func TestOffsetsThatTheSourceDeletedAreReportedBeforeTheyAreSkipped(t *testing.T) {
	for name, tt := range map[string]struct {
		start        int64
		reportErr    error
		missed       string
		log, failure string
	}{
		"nothing missed":            {start: 2, log: "0: 0=a 1=b 2=c :3"},
		"too few for the aborts":    {start: 3, log: "0: 0=a 1=b :2", failure: "2 open transactions"},
		"one offset for each abort": {start: 4, missed: "2-4", log: "4: 0=a 1=b 2=abort 3=abort 4=c :5"},
		"more offsets":              {start: 9, missed: "2-9", log: "9: 0=a 1=b 2=abort 3=abort 9=c :10"},
		"report fails":              {start: 9, reportErr: errors.New("no controller"), log: "0: 0=a 1=b :2"},
		"more than the limit":       {start: 1<<44 + 3, log: "0: 0=a 1=b :2", failure: "skips"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newPartitionTest(t)
			c.source.AppendInTransaction(1, "a")
			c.source.AppendInTransaction(2, "b")
			c.copy()
			c.source.Start, c.source.End, c.reportErr = tt.start, tt.start, tt.reportErr
			c.write("c")
			c.copy()
			c.expect(tt.log, tt.failure)
			if got := strings.Join(c.missed, " "); got != tt.missed {
				t.Errorf("the missed offsets are %q, want %q", got, tt.missed)
			}
		})
	}
}

func TestOffsetOutOfRangeIsAnErrorUnlessTheSourcesStartHasMoved(t *testing.T) {
	c := newPartitionTest(t)
	c.write("a")
	c.copy()
	if err := c.p.outOfRange(1, 1); err != nil {
		t.Errorf("the source has deleted all records, and the error is %v", err)
	}
	if err := c.p.outOfRange(1, 1); err == nil || errors.As(err, new(*failure)) {
		t.Errorf("a source that rejects its own start must be retried after a delay, but the error is %v", err)
	}
}

func TestResponseWithImpossibleOffsetsIsRetried(t *testing.T) {
	for _, tt := range []struct {
		start, highWatermark int64
		valid                bool
	}{{0, 0, true}, {-1, 0, true}, {-1, -1, false}, {1, 0, false}} {
		c := newPartitionTest(t)
		_, err := c.p.store(t.Context(), &fetched{reportMissed: c.reportMissed},
			&kmsg.FetchResponseTopicPartition{LogStartOffset: tt.start, HighWatermark: tt.highWatermark})
		c.p.finish(err, c.now)
		c.expect("0: :0", "")
		if tt.valid != (err == nil) || err != nil && !strings.Contains(err.Error(), "invalid offsets") {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}

func TestBatchesBeforeACorruptOneAreCopied(t *testing.T) {
	c := newPartitionTest(t)
	c.write("a", "b", "c")
	damaged := &c.source.Batches[1][recordbatch.HeaderSize+1]
	*damaged ^= 1
	for range 2 {
		if err := c.fetch(); !errors.Is(err, recordbatch.ErrCRC) {
			t.Errorf("the error is %v, want a wrong checksum", err)
		}
	}
	c.expect("0: 0=a :1", "")
	*damaged ^= 1
	c.copy()
	c.expect("0: 0=a 1=b 2=c :3", "")
}

func TestCompactedCopyFailsIfItMayHaveMissedATombstone(t *testing.T) {
	const retention = time.Hour
	gap, nothing := func(c *partitionTest) { c.source.End++ }, func(*partitionTest) {}
	for name, tt := range map[string]struct {
		retention, away time.Duration // the first defaults to an hour
		meanwhile       func(*partitionTest)
		fails           bool
	}{
		"within the retention":    {away: retention, meanwhile: gap},
		"beyond the retention":    {away: retention + time.Millisecond, meanwhile: gap, fails: true},
		"beyond it, without gaps": {away: 2 * retention, meanwhile: nothing, fails: true},
		"not compacted": {away: 2 * retention, meanwhile: func(c *partitionTest) {
			gap(c)
			c.log.topic.Config.CleanupCompact = false
		}},
		"idle": {away: 2 * retention, meanwhile: func(c *partitionTest) {
			c.copy()
			gap(c)
		}},
		"all copied records were deleted on the source": {away: 2 * retention, meanwhile: func(c *partitionTest) {
			c.source.Start = 1
			gap(c)
		}},
		"all copied records were deleted here": {away: 2 * retention, meanwhile: func(c *partitionTest) {
			c.log.start = 1
			gap(c)
		}},
		"new leader, nothing removed": {away: 2 * retention, meanwhile: (*partitionTest).changeLeader},
		"new leader, a batch removed": {away: 2 * retention, fails: true, meanwhile: func(c *partitionTest) {
			c.changeLeader()
			gap(c)
		}},
		"new leader, a record removed": {away: 2 * retention, fails: true, meanwhile: func(c *partitionTest) {
			c.changeLeader()
			c.source.AppendClaiming(recordbatch.CodecNone, 1, 2)
		}},
		"one fetch behind, nothing removed": {retention: time.Millisecond, away: time.Second, meanwhile: nothing},
		"one fetch behind, a batch removed": {retention: time.Millisecond, away: time.Second, meanwhile: gap, fails: true},
	} {
		t.Run(name, func(t *testing.T) {
			c := newPartitionTest(t)
			config := new(*c.log.topic.Config)
			config.CleanupCompact, config.DeleteRetentionMs = true, cmp.Or(tt.retention, retention).Milliseconds()
			c.log.topic.Config = config
			c.write("a")
			c.copy()
			c.now = c.now.Add(tt.away)
			tt.meanwhile(c)
			c.write("b", "c")
			c.copy()
			if tt.fails {
				c.expect("0: 0=a :1", "delete.retention.ms")
			} else if c.p.err != nil || int64(c.log.end) != c.source.End {
				t.Errorf("the copy stops at offset %d of %d: %v", c.log.end, c.source.End, c.p.err)
			}
		})
	}
}

// A busy source is always ahead. Its copy must neither count as lagging ever more, nor as current.
func TestLagIsTheAgeOfTheLastEndThatTheCopyHasReached(t *testing.T) {
	c := newPartitionTest(t)
	c.maxBytes = 1 // one batch in each response
	began := c.now
	c.write("a", "b")
	for i, want := range []struct {
		synced time.Duration
		copied bool
	}{
		{1 * time.Second, false}, // the first copy begins, and the source ends at 3
		{1 * time.Second, false},
		{1 * time.Second, true}, // the source ends at 5
		{1 * time.Second, true},
		{3 * time.Second, true},
	} {
		c.now = c.now.Add(time.Second)
		c.write("x")
		_ = c.fetch()
		if got := c.p.progress; got.synced.Sub(began) != want.synced || got.copied != want.copied {
			t.Errorf("after %d batches, the copy is complete as of %v, and copied is %v; want %+v",
				i+1, got.synced.Sub(began), got.copied, want)
		}
	}
	c.now, c.maxBytes = c.now.Add(time.Second), 1<<20
	_ = c.fetch()
	if lag := c.now.Sub(c.p.progress.synced); lag != 0 {
		t.Errorf("a complete copy lags by %v", lag)
	}
}

func TestCopyWaitsForDiskSpaceAndNamesTheRemedy(t *testing.T) {
	for name, tt := range map[string]struct {
		log    checkedLog
		copied bool
		remedy string // empty if it must not wait
	}{
		"first copy, uploads lag": {
			log: checkedLog{tiered: true, halfFull: true, excessSegments: 2}, remedy: "uploads",
		},
		"first copy, uploads keep up":         {log: checkedLog{tiered: true, halfFull: true, excessSegments: 1}},
		"first copy, uploads lag, ample disk": {log: checkedLog{tiered: true, excessSegments: 9}},
		"later, uploads lag": {
			log: checkedLog{tiered: true, halfFull: true, excessSegments: 9}, copied: true,
		},
		"nearly full":         {log: checkedLog{nearlyFull: true}, copied: true, remedy: "tier the copy"},
		"nearly full, tiered": {log: checkedLog{nearlyFull: true, tiered: true}, remedy: "keep less on disk"},
		"nearly full, tiered, long transaction": {
			log: checkedLog{
				nearlyFull: true, tiered: true, committed: 5, end: 5, open: []broker.ProducerState{{TxnStart: 3}},
			},
			remedy: "from offset 3",
		},
	} {
		tt.log.topic = newCheckedLog(t).topic
		tt.log.topic.Mirror.Copied = tt.copied
		p := newPartition(ids.ShardID{}, &tt.log)
		waits := p.awaitSpace(time.Unix(1, 0))
		if waits != (tt.remedy != "") || !strings.Contains(p.spaceProblem, tt.remedy) {
			t.Errorf("%s: waits is %v, because of %q; want the remedy %q", name, waits, p.spaceProblem, tt.remedy)
		}
	}
}

func TestRetriesSlowDownUntilOneSucceeds(t *testing.T) {
	c := newPartitionTest(t)
	var delays []time.Duration
	for range 10 {
		c.p.finish(errNoResult, c.now)
		delays = append(delays, c.p.retryAt.Sub(c.now))
	}
	if !slices.IsSorted(delays) || delays[0] != minBackoff || delays[9] != maxBackoff {
		t.Errorf("the delays are %v", delays)
	}
	if c.p.finish(nil, c.now); c.p.retryAt.After(c.now) || c.p.err != nil {
		t.Errorf("after a success, the copy waits for %v, and reports %v", c.p.retryAt.Sub(c.now), c.p.err)
	}
}

// FuzzFetchResponse applies two responses, each over a new connection so that the second is compared with the first.
func FuzzFetchResponse(f *testing.F) {
	encode := func(start, end int64, batches ...batch) []byte {
		p := kmsg.FetchResponseTopicPartition{LogStartOffset: start, HighWatermark: end}
		for _, b := range batches {
			p.RecordBatches = append(p.RecordBatches, b.data...)
		}
		topic := kmsg.FetchResponseTopic{Partitions: []kmsg.FetchResponseTopicPartition{p}}
		return (&kmsg.FetchResponse{Version: fetchByIDVersion, Topics: []kmsg.FetchResponseTopic{topic}}).AppendTo(nil)
	}
	producer := &recordbatch.Producer{ID: 7}
	first := buildBatch(recordbatch.BuilderOptions{BaseOffset: 5, Producer: producer, Transactional: true}, "a", "b")
	marker := buildBatch(recordbatch.BuilderOptions{BaseOffset: 9, Producer: producer, Control: true}, "\x00\x00\x00\x01")
	zipped := buildBatch(recordbatch.BuilderOptions{BaseOffset: 1 << 33, Codec: recordbatch.CodecGzip}, "c")
	f.Add(encode(6, 7, first), encode(6, 1<<34, first, marker, zipped), false)
	f.Add(encode(0, 10, first, marker), encode(1<<62, 1<<62), true)
	f.Fuzz(func(t *testing.T, one, two []byte, fixChecksums bool) {
		l := newCheckedLog(t)
		p := newPartition(ids.ShardID{}, l)
		for _, data := range [][]byte{one, two} {
			resp := kmsg.FetchResponse{Version: fetchByIDVersion}
			if resp.ReadFrom(append([]byte(nil), data...)) != nil {
				return
			}
			results, _ := indexResults(&resp)
			r := results[resultKeyOf(p.name, p.route, resp.Version)]
			if r == nil {
				continue
			}
			for rest := r.RecordBatches; fixChecksums; {
				_, b, tail, err := recordbatch.Next(rest)
				if err != nil {
					break
				}
				recordbatch.UpdateCRC(b)
				rest = tail
			}
			p.checked = link{}
			before, now := l.end, time.Unix(0, 0)
			_, err := p.store(t.Context(), &fetched{
				offset: p.fetchOffset(nil), sent: now, received: now, maxBatchBytes: 1 << 20,
				reportMissed: func(context.Context, ids.ShardID, ids.Offset, ids.Offset) error { return nil },
			}, r)
			if p.finish(err, now); l.end > max(before, ids.Offset(r.HighWatermark)) {
				t.Fatalf("the copy ends at %d, after the source's %d", l.end, r.HighWatermark)
			}
		}
	})
}
