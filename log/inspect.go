package log

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/log/redo"
)

// Verdict is the result of inspecting a log or journal: how recovery would treat it at startup.
type Verdict uint8

// Verdicts in order of increasing severity.
const (
	// Clean means that the files need no repair.
	Clean Verdict = iota
	// WouldRepair means that recovery would succeed after discarding unsynced data or rebuilding an index.
	WouldRepair
	// Damaged means that a sealed segment, or the part of the active one before its checkpoint, is corrupt.
	// Only VerifyAll detects this. The log would open, unless
	// Shared.VerifyAllOnOpen is set, but reads of the corrupt records would fail.
	Damaged
	// WouldRefuse means that recovery would fail.
	WouldRefuse
)

var verdictNames = [...]string{"clean", "would repair", "damaged", "would refuse"}

// String returns the verdict in words.
func (v Verdict) String() string {
	if int(v) < len(verdictNames) {
		return verdictNames[v]
	}
	return "unknown"
}

// InspectOptions configures Inspect.
type InspectOptions struct {
	// Shards selects the logs to inspect. Nil selects all.
	Shards func(ids.ShardID) bool
	// VerifyAll also verifies the sealed segments, which recovery skips.
	VerifyAll bool
	// ReportMissing also reports logs that have synced records but no directory. Shards must then exclude deleted
	// topics, because their files are removed before their journal entries.
	ReportMissing bool
	// IgnoreJournal inspects the logs as if the journal had been lost.
	IgnoreJournal bool
	// Copied is as in RedoOptions.
	Copied bool
	// Workers is the number of logs or segments read concurrently. Default GOMAXPROCS.
	Workers int
}

// Finding describes a problem that Inspect found in one file.
type Finding struct {
	Verdict  Verdict
	File     string
	Position int64 // byte position of the first problem
	Reason   string
	// Bytes is the amount of record data that a repair would discard, or that is unreadable.
	Bytes int64
	// Regions is the number of corrupt byte ranges in the file, or 0 if they were not counted.
	Regions int
}

// SegmentReport describes one segment.
type SegmentReport struct {
	Base, End    ids.Offset
	Bytes        int64
	MaxTimestamp int64 // milliseconds, or -1 if no record has a timestamp
	Compacted    bool
	Sealed       bool
}

// ShardReport is the result of inspecting one log.
type ShardReport struct {
	Shard      ids.ShardID
	Dir        string
	Verdict    Verdict
	Findings   []Finding
	Start, End ids.Offset
	// Mark is the offset up to which the journal records the log as synced, or -1 if unknown.
	Mark      ids.Offset
	Epoch     ids.LeaderEpoch
	Producers int
	Bytes     int64 // total size of the segments
	Scanned   int64 // bytes read and verified
	Segments  []SegmentReport
	// ProducerIDs lists the idempotent producers, if the log can be opened.
	ProducerIDs []int64

	entry    journal.Entry
	replayed map[string][]redo.Entry // by segment file
}

// Report is the result of inspecting a data directory.
type Report struct {
	// JournalVerdict and Journal describe the journal. If it cannot be opened, neither can any log.
	JournalVerdict Verdict
	Journal        []Finding
	Shards         []ShardReport
}

// Verdict returns the most severe verdict in the report.
func (r *Report) Verdict() Verdict {
	v := r.JournalVerdict
	for i := range r.Shards {
		v = max(v, r.Shards[i].Verdict)
	}
	return v
}

// Inspect performs a read-only dry run of recovery on the logs in dataDir, with the entries of the redo log laid over
// their segments; see also CheckRedo. Corruption is described in the report; an error means that the files could not be
// read. If progress is not nil, it is called after each log, never concurrently.
func Inspect(
	fsys vfs.FS, dataDir string, opts InspectOptions, progress func(done, total int, shard *ShardReport),
) (*Report, error) {
	report := &Report{}
	view, err := journal.Load(fsys, path.Join(dataDir, "journal"))
	var damaged *journal.CorruptionError
	switch {
	case opts.IgnoreJournal:
		view = nil
	case errors.As(err, &damaged):
		report.JournalVerdict = WouldRefuse
		report.Journal = []Finding{{
			Verdict: WouldRefuse, File: damaged.File, Position: damaged.Position, Reason: damaged.Reason.Error(),
		}}
		view = nil
	case err != nil:
		return nil, fmt.Errorf("journal: %w", err)
	case view.TornBytes > 0:
		report.JournalVerdict = WouldRepair
		report.Journal = []Finding{{
			Verdict: WouldRepair, File: path.Join(dataDir, "journal"), Reason: "torn write at the end of the journal",
			Bytes: view.TornBytes,
		}}
	}
	shards, err := listShards(fsys, path.Join(dataDir, "shards"), opts.Shards)
	if err != nil {
		return nil, err
	}
	shards = addMissingShards(shards, view, path.Join(dataDir, "shards"), opts)
	contents, err := redo.Load(fsys, path.Join(dataDir, "shards"), redo.IDs(recordedRedo(view)))
	if err != nil {
		return nil, err
	}
	report.Shards = make([]ShardReport, len(shards))
	in := &inspection{
		fs: fsys, view: view, entries: contents.Logs, opts: opts, report: report, progress: progress, shards: shards,
	}
	return report, in.run()
}

// shardDir pairs a shard with its log directory.
type shardDir struct {
	shard ids.ShardID
	dir   string
}

// listShards returns the log directories under dir.
func listShards(fsys vfs.FS, dir string, want func(ids.ShardID) bool) ([]shardDir, error) {
	topics, err := fsys.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var out []shardDir
	for _, t := range topics {
		topic, err := ids.ParseTopicID(t.Name)
		if err != nil || !t.IsDir {
			continue
		}
		parts, err := fsys.ReadDir(path.Join(dir, t.Name))
		if err != nil {
			return nil, err
		}
		for _, p := range parts {
			id, ok := ids.ParseShardDir(topic, p.Name)
			if ok && p.IsDir && (want == nil || want(id)) {
				out = append(out, shardDir{id, path.Join(dir, t.Name, p.Name)})
			}
		}
	}
	return out, nil
}

// addMissingShards adds the shards that have synced records but no directory, and sorts the result.
func addMissingShards(found []shardDir, view *journal.View, dir string, opts InspectOptions) []shardDir {
	if view != nil && opts.ReportMissing {
		for _, id := range view.Shards() {
			if view.Get(id).Mark > 0 && (opts.Shards == nil || opts.Shards(id)) {
				found = append(found, shardDir{id, path.Join(dir, id.Topic.String(), id.DirName())})
			}
		}
	}
	slices.SortFunc(found, func(a, b shardDir) int {
		return cmp.Or(a.shard.Topic.Compare(b.shard.Topic), cmp.Compare(a.shard.Partition, b.shard.Partition),
			cmp.Compare(a.shard.Kind, b.shard.Kind))
	})
	return slices.Compact(found)
}
