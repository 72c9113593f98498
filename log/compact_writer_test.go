package log

import (
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

// switchToCompaction rolls l, changes its cleanup policy to compact and runs one pass.
func switchToCompaction(t *testing.T, e *env, l *Log) {
	t.Helper()
	rollAndSeal(t, l)
	e.config.Compact = true
	l.SetConfig(e.config)
	l.SetFloor(l.Bounds().End)
	if _, err := l.Maintain(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func TestReaderReachesEndAfterLastBatchIsCompactedAway(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	mustAppend(t, l, batchSpec{key: "k"})
	mustAppend(t, l, batchSpec{timestamp: 2000})
	switchToCompaction(t, e, l)
	if batches, records := len(mustReadAll(t, l, 0)), len(mustReadRecords(t, l, 0)); batches != 2 || records != 1 {
		t.Errorf("read %d batches with %d records, want 2 with 1", batches, records)
	}
	if got, ok, err := l.MaxTimestamp(2); !ok || err != nil || got.Offset != 0 {
		t.Errorf("MaxTimestamp = %+v, %v, %v, want offset 0", got, ok, err)
	}
}

func TestCompactionKeepsCommitRecords(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
	for _, header := range []string{"felix.commit", "other", "felix.commit"} {
		b.Append(1000, []byte("entity"), []byte("event"), recordbatch.RecordHeader{Key: []byte(header)})
	}
	batch, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	h, _ := recordbatch.ParseHeader(batch)
	if _, err := l.Append(AppendInput{Batch: batch, Header: h}); err != nil {
		t.Fatal(err)
	}
	switchToCompaction(t, e, l)
	if got := mustReadRecords(t, l, 0); len(got) != 2 || got[0].Offset != 0 || got[1].Offset != 2 {
		t.Errorf("kept %+v, want offsets 0 and 2", got)
	}
}

func TestMinCompactionLagProtectsRecordsWithoutTimestamps(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.MinCompactionLag = time.Hour }))
	l := e.open()
	mustAppend(t, l, batchSpec{key: "k", timestamp: -1})
	mustAppend(t, l, batchSpec{key: "k", timestamp: -1})
	switchToCompaction(t, e, l)
	if got := mustReadRecords(t, l, 0); len(got) != 2 {
		t.Errorf("kept %+v, want both records", got)
	}
}

// undecodableBatches returns batches with valid checksums that cannot be decoded within 1 KiB. Each one sets the key
// "deleted" at time 200 and deletes the key "hidden" at time 201.
func undecodableBatches(t *testing.T) map[string]AppendInput {
	t.Helper()
	build := func(value string, damage func(*AppendInput)) AppendInput {
		in := keyedBatch(t, recordbatch.BuilderOptions{Codec: recordbatch.CodecGzip}, 200, "deleted", value, "hidden", "")
		damage(&in)
		recordbatch.AppendHeader(in.Batch[:0], in.Header)
		recordbatch.UpdateCRC(in.Batch)
		in.Header, _ = recordbatch.ParseHeader(in.Batch)
		return in
	}
	return map[string]AppendInput{
		"oversized":      build(strings.Repeat("x", 2000), func(*AppendInput) {}),
		"malformed":      build("x", func(in *AppendInput) { in.Batch[recordbatch.HeaderSize]++ }),
		"missing_record": build("x", func(in *AppendInput) { in.Header.RecordCount, in.Header.LastOffsetDelta = 3, 2 }),
	}
}

func TestCompactionKeepsUndecodableBatchAndLaterTombstones(t *testing.T) {
	for name, bad := range undecodableBatches(t) {
		t.Run(name, func(t *testing.T) {
			e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction),
				withConfig(func(c *Config) { c.DeleteRetention, c.MinCleanableRatio = 0, 0.001 }))
			l := e.open()
			l.shared.MaxDecodedBytes = 1 << 10
			compactAfter := func(in AppendInput) {
				if _, err := l.Append(in); err != nil {
					t.Fatal(err)
				}
				rollAndSeal(t, l)
				e.syncAndMaintain(l)
			}
			var plain recordbatch.BuilderOptions
			compactAfter(keyedBatch(t, plain, 100, "hidden", "1"))
			compactAfter(bad)
			want, next := mustReadAll(t, l, 0), l.Bounds().End
			compactAfter(keyedBatch(t, plain, 300, "deleted", ""))
			for _, limit := range []int{1 << 10, 1 << 10, 1 << 20, 1 << 20} {
				l.shared.MaxDecodedBytes = limit
				compactAfter(keyedBatch(t, plain, 400, "other", "1"))
				wantBatches(t, mustReadAll(t, l, 0)[:2], want)
				if got := mustReadRecords(t, l, next); len(got) != 2 || !got[0].Null {
					t.Fatalf("limit %d: got %v, want the tombstone and the latest record", limit, got)
				}
			}
		})
	}
}
