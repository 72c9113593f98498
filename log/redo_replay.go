package log

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io/fs"
	"maps"
	"math"
	"os"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/log/redo"
)

// errSegmentMissing means that the last segment of a log is absent, although the log has not been removed.
var errSegmentMissing = errors.New("the segment is missing")

// load reads the files. No writer may be in use.
func (r *Redo) load() (*redo.Contents, error) {
	files, _ := r.opts.Journal.Redo()
	contents, err := redo.Load(r.opts.FS, r.opts.Dir, redo.IDs(files))
	if err == nil && contents.Damage != nil && !r.opts.AcceptDamage {
		return nil, contents.Damage // the files must stay, so that the next start reports the loss
	}
	return contents, err
}

// replay writes the live entries to their segments.
func (r *Redo) replay() error {
	began, j := time.Now(), r.opts.Journal
	files, used := j.Redo()
	contents, err := r.load()
	if err != nil {
		return err
	}
	r.outdated, r.cautious = contents.Found || files != journal.Redo{}, needsCaution(files, r.opts.Copied)
	if len(contents.Logs) == 0 {
		return nil
	}
	if !used { // the journal has been replaced, and would not cancel entries
		if err := j.SetRedo(files); err != nil {
			return err
		}
	}
	shards := slices.SortedFunc(maps.Keys(contents.Logs), ids.ShardID.Compare)
	r.replayedEnds = map[string]int64{}
	for shard, entries := range contents.Logs {
		for list := range redo.BySegment(entries) {
			name := offsetName(ShardDir(r.opts.Dir, shard), list[0].Base, segmentSuffix)
			for i := range list {
				r.replayedEnds[name] = max(r.replayedEnds[name], list[i].End())
			}
		}
	}
	// A few syncs take less time than a syncfs, which would also write back the files of other programs.
	syncEach := r.volume == nil || len(shards) < r.opts.syncfsThreshold
	inParallel(r.opts.Workers, len(shards), func(i int) {
		shard := shards[i]
		written, err := r.replayer(shard).write(contents.Logs[shard], syncEach)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.replayedBytes += written
		if err != nil {
			r.logger.Error("failed to replay the redo log; the log stays closed until that succeeds",
				zap.Stringer("shard", shard), zap.Error(err))
			r.failed[shard] = cloneEntries(contents.Logs[shard])
		} else if written > 0 && !syncEach {
			r.replayed[shard] = nil
		}
	})
	r.logger.Info("replayed the redo log", zap.Int("logs", len(shards)), zap.Int64("bytes", r.replayedBytes),
		zap.Duration("took", time.Since(began)))
	return nil
}

// cutsEntries reports whether a step of recovery removes bytes that the redo log had at the start. That takes damage
// before them. The usual torn write lies beyond all entries.
func (r *Redo) cutsEntries(a repairAction) bool { return r != nil && a.size < r.replayedEnds[a.file] }

// needsCaution reports whether the journal may lack cancellations. One that does not name the laps has been replaced,
// or else their entries are no longer needed.
func needsCaution(files journal.Redo, copied bool) bool { return copied || files.Laps == 0 }

// replayer applies the entries of one log.
type replayer struct {
	fs    vfs.FS
	dir   string
	entry journal.Entry
	// cautious makes it stop at an intact batch that differs from an entry, because that may have been cancelled.
	cautious bool
	journal  *journal.Journal // only write needs it
}

func (r *Redo) replayer(shard ids.ShardID) replayer {
	j := r.opts.Journal
	return replayer{
		fs: r.opts.FS, dir: ShardDir(r.opts.Dir, shard), entry: j.Get(shard), cautious: r.cautious, journal: j,
	}
}

// plan returns the entries that apply to each segment file. rejected reports that caution has excluded some.
func (p replayer) plan(entries []redo.Entry) (files map[string][]redo.Entry, rejected bool, _ error) {
	if len(entries) == 0 || entries[0].Generation < p.entry.Generation {
		return nil, false, nil
	}
	files = map[string][]redo.Entry{}
	for list := range redo.BySegment(entries) {
		name := offsetName(p.dir, list[0].Base, segmentSuffix)
		f, err := p.fs.OpenFile(name, os.O_RDONLY, 0)
		if errors.Is(err, fs.ErrNotExist) {
			// Retention and compaction always leave a later segment, and a deleted topic has no mark. Otherwise the file
			// may have been moved, or be on a volume that is not mounted, and needs its entries when it returns.
			last, err := lastNamedOffset(p.fs, p.dir, segmentSuffix, math.MaxInt64)
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, false, err
			}
			if last < list[0].Base && p.entry.Mark > 0 {
				return nil, false, errSegmentMissing
			}
			continue
		}
		if err != nil {
			return nil, false, err
		}
		n, rejected, err := p.applicable(f, list)
		closeQuietly(f)
		if err != nil {
			return nil, false, err
		}
		if n > 0 {
			files[name] = list[:n]
		}
		if rejected {
			return files, true, nil
		}
	}
	return files, false, nil
}

// applicable returns how many of the entries of one segment apply to the file f.
func (p replayer) applicable(f vfs.File, entries []redo.Entry) (n int, rejected bool, _ error) {
	// Only the stored checksum is compared, so that damage elsewhere in the header does not lose the entries too.
	var identity [4]byte
	if _, err := f.ReadAt(identity[:], segmentHeaderBytes-4); isEOF(err) {
		return 0, false, nil
	} else if err != nil {
		return 0, false, err
	}
	if binary.BigEndian.Uint32(identity[:]) != entries[0].Identity {
		return 0, false, nil // compaction or a repair has replaced the segment with a synced one
	}
	if !p.cautious {
		return len(entries), false, nil
	}
	size, err := f.Size()
	if err != nil {
		return 0, false, err
	}
	intactEnd, end := int64(-1), size
	for i, e := range entries {
		if e.Position > end {
			return i, true, nil // the bytes before an entry were durable, so the file has been cut since
		}
		end = max(end, e.End())
		at, err := firstConflict(f, &e)
		if err == nil && at >= 0 && intactEnd < 0 {
			order := orderChecker{next: e.Base, epoch: ids.NoEpoch}
			intactEnd, _, err = scanFile(f, size, &order, func(int64, *recordbatch.Header, []byte) error { return nil })
		}
		if err != nil {
			return 0, false, err
		}
		if at >= 0 && at < intactEnd {
			return i, true, nil
		}
	}
	return len(entries), false, nil
}

// firstConflict returns the position of the first byte of f that differs from e, or -1. It ignores zeros, which a power
// failure leaves, so that only a real conflict costs a scan of the segment.
func firstConflict(f vfs.File, e *redo.Entry) (int64, error) {
	found := make([]byte, len(e.Data))
	if _, err := f.ReadAt(found, e.Position); err != nil && !isEOF(err) {
		return -1, err
	}
	if bytes.Equal(found, e.Data) {
		return -1, nil
	}
	for i, c := range found {
		if c != 0 && c != e.Data[i] {
			return e.Position + int64(i), nil
		}
	}
	return -1, nil
}

// write replays the entries of the log, and returns the number of bytes. It can be repeated.
func (p replayer) write(entries []redo.Entry, sync bool) (written int64, _ error) {
	files, rejected, err := p.plan(entries)
	if err != nil || len(files) == 0 && !rejected {
		return 0, err
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		f, err := p.fs.OpenFile(name, os.O_RDWR, 0)
		if errors.Is(err, fs.ErrNotExist) {
			continue // the log is open, and retention has deleted the segment
		}
		if err != nil {
			return written, err
		}
		// Bytes that look equal are written too. After a failed write-back, the page cache has them but the disk does not.
		for position, run := range redo.Runs(files[name]) {
			if _, err = f.WriteAt(run, position); err != nil {
				break
			}
			written += int64(len(run))
		}
		if err == nil && (sync || rejected) { // the cancellation below covers these entries too
			if err = f.Datasync(); err != nil {
				// The error may concern bytes after the entries, and the log's own sync would not see it again.
				err = errors.Join(err, p.journal.RecordSyncFailure(entries[0].Shard))
			}
		}
		if err := errors.Join(err, f.Close()); err != nil {
			return written, err
		}
	}
	// A replaced journal has a lower generation, from which a later cancellation would not reach these entries.
	generation := entries[0].Generation
	if rejected {
		generation++
	}
	return written, p.journal.RaiseGeneration(entries[0].Shard, generation)
}

// CheckRedo returns the damage of the redo log in dir, or nil. view is the node's journal, or nil if that is unusable.
// It modifies nothing, and an error means that the check itself has failed.
func CheckRedo(fsys vfs.FS, dir string, view *journal.View) (*redo.DamageError, error) {
	contents, err := redo.Load(fsys, dir, redo.IDs(recordedRedo(view)))
	if err != nil {
		return nil, err
	}
	return contents.Damage, nil
}

// recordedRedo returns the files that a journal names. view may be nil.
func recordedRedo(view *journal.View) journal.Redo {
	if view == nil {
		return journal.Redo{}
	}
	return view.Redo()
}
