package projectiontest

import (
	"bytes"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/replica/projection"
)

// CheckReplay checks that live, a snapshot of the running machine's durable state, can be rebuilt from l: from the
// whole log, and after partial and full compaction with and without tombstones. load must load a new machine from the
// given copy of l and return its snapshot. No writes may be pending.
func CheckReplay[S any](tb testing.TB, l *Log, live S, load func(*Log) S, opts ...cmp.Option) {
	tb.Helper()
	var all recorder
	term := l.Replica.Term()
	if err := projection.Replay(tb.Context(), term, &all); err != nil {
		tb.Fatalf("read log: %v", err)
	}
	n := len(all.records)
	for _, c := range []compaction{{0, true}, {n / 2, true}, {n / 2, false}, {n, true}, {n, false}} {
		if diff := cmp.Diff(live, load(c.run(tb, all.records, term.ReadLimit())), opts...); diff != "" {
			tb.Errorf("state differs after compacting %d of %d records, keepTombstones=%t (-live +replayed):\n%s",
				c.records, n, c.keepTombstones, diff)
		}
	}
}

// recorder collects a log's records. Replay calls no other method than Apply.
type recorder struct {
	projection.Machine
	records []projection.Record
}

func (m *recorder) Apply(_ *projection.Tx, r *projection.Record) error {
	m.records = append(m.records, projection.Record{
		Offset: r.Offset, Timestamp: r.Timestamp, Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value),
	})
	return nil
}

// compaction describes a compaction of the first records of a log.
type compaction struct {
	records        int
	keepTombstones bool
}

// run returns a new log with the surviving records at their original offsets.
func (c compaction) run(tb testing.TB, records []projection.Record, end ids.Offset) *Log {
	tb.Helper()
	latest := map[string]int{}
	for i, r := range records[:c.records] {
		latest[string(r.Key)] = i
	}
	l := &Log{end: end}
	for i, r := range records {
		if i < c.records && (latest[string(r.Key)] != i || r.Value == nil && !c.keepTombstones) {
			continue
		}
		b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{BaseOffset: int64(r.Offset)})
		b.Append(r.Timestamp, r.Key, r.Value)
		data, err := b.Build()
		if err != nil {
			tb.Fatal(err)
		}
		l.batches = append(l.batches, storedBatch{data, r.Offset + 1})
	}
	l.open().Commit()
	return l
}
