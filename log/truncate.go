package log

import (
	"errors"
	"io/fs"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/log/recordbatch"
)

// AdvanceStart durably raises the log start offset, as for DeleteRecords. It never lowers it. The next Maintain
// deletes the segments that are no longer needed.
//
// It returns an *errcode.RangeError if to is beyond the log end offset, and a StorageFailed or Overloaded error if
// the change cannot be made durable.
func (l *Log) AdvanceStart(to ids.Offset) error {
	start, end := l.start.Load(), l.end.Load()
	if int64(to) > end {
		return &errcode.RangeError{Requested: int64(to), Start: start, End: end}
	}
	if int64(to) <= start {
		l.mu.Lock()
		lingering := len(l.obsolete) > 0
		l.mu.Unlock()
		if !lingering {
			return nil
		}
		// Retention advanced the start offset but has not deleted the files. Persist the offset so that recovery does
		// not expose them again.
		return l.shared.Journal.SetStart(l.shard, ids.Offset(start))
	}
	// Sync first, so that a crash cannot leave the start offset beyond the end of the log.
	if l.durable.Load() < int64(to) {
		if err := l.Sync(); err != nil {
			return err
		}
	}
	if err := l.shared.Journal.SetStart(l.shard, to); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.raiseStartLocked(to, l.view.Load().segments)
	return nil
}

// raiseStartLocked raises the log start offset and publishes the remaining segments.
func (l *Log) raiseStartLocked(to ids.Offset, segments []*segment) {
	if int64(to) > l.start.Load() {
		l.start.Store(int64(to))
	}
	v := l.view.Load()
	l.publishLocked(segments, v.epochs.from(ids.Offset(l.start.Load())))
}

// TruncateTo durably removes the records at and after end. If end is inside a batch, it removes the entire batch. It
// must not overlap Append, but reads below the new end may run concurrently.
//
// It returns an *errcode.RangeError if end is below the log start offset. An error while changing files fails the
// log.
func (l *Log) TruncateTo(end ids.Offset) error {
	l.preemptCompaction()
	defer l.maintenanceMu.Unlock()
	l.mu.Lock()
	err := l.checkWritableLocked()
	v := l.view.Load()
	l.mu.Unlock()
	if err != nil {
		return err
	}
	if start := l.start.Load(); int64(end) < start {
		return &errcode.RangeError{Requested: int64(end), Start: start, End: l.end.Load()}
	}
	if int64(end) >= l.end.Load() || len(v.segments) == 0 {
		return nil
	}
	mark, err := l.truncationPoint(v, end)
	if err != nil {
		return err
	}
	if err := l.truncateFiles(v, mark); err != nil {
		l.fail(err)
		return errcode.Newf(errcode.StorageFailed, "%w: truncate: %w", ErrFailed, err)
	}
	return nil
}

// truncationPoint returns the position after the last batch that is entirely below end.
func (l *Log) truncationPoint(v *view, end ids.Offset) (journal.Mark, error) {
	s := v.segments[v.find(end)]
	m := journal.Mark{End: s.base, Segment: s.base, Bytes: segmentHeaderBytes}
	x := newIndex()
	c := orderChecker{next: s.base, epoch: ids.NoEpoch, allowGaps: s.compacted}
	done := errors.New("found")
	err := l.withFile(s, func(f vfs.File) error {
		_, bad, err := scanFile(f, s.size.Load(), &c, func(pos int64, h *recordbatch.Header, batch []byte) error {
			if ids.Offset(h.NextOffset()) > end {
				return done
			}
			x.add(h.BaseOffset-int64(s.base), pos, batch, h, 1<<30)
			m.End, m.Bytes, m.Headers = ids.Offset(h.NextOffset()), pos+int64(len(batch)), x.prefixCRC
			return nil
		})
		if bad != nil {
			return l.corruptionAt(s, bad.suspect, "%v", bad.reason)
		}
		return err
	})
	if err != nil && !errors.Is(err, done) {
		return m, l.readError(end, err)
	}
	if s.compacted {
		m.End = end
	}
	return m, nil
}

// truncateFiles removes all data after m and rebuilds the in-memory state by running recovery. The order of steps
// makes it crash-safe:
//
//   - It first rewinds the durable mark, so that recovery accepts the loss of later data.
//   - It then deletes later producer snapshots, which would be wrong once their offsets are reused.
//   - It deletes segments newest first, so that the log never has a gap.
func (l *Log) truncateFiles(v *view, m journal.Mark) error {
	if l.durable.Load() > int64(m.End) || l.shared.Journal.Get(l.shard).Mark > m.End {
		if err := l.shared.Journal.RewindMark(l.shard, m); err != nil {
			return err
		}
	}
	l.mu.Lock()
	l.gen++
	l.unsynced, l.seals = nil, nil
	l.mu.Unlock()
	// Make concurrent readers retry if they fail while the files are changing.
	l.truncateSeq.Add(1)
	defer l.truncateSeq.Add(1)
	l.shared.Tail.drop(l.tail, m.End)
	if err := l.removeSnapshotsAbove(m.End); err != nil {
		return err
	}
	for i := len(v.segments) - 1; i >= 0 && v.segments[i].base > m.Segment; i-- {
		if err := l.removeFiles(v.segments[i].base); err != nil {
			return err
		}
	}
	if err := l.removeFile(offsetName(l.dir, m.Segment, indexSuffix)); err != nil {
		return err
	}
	if err := l.applyRepair(repairAction{kind: repairTruncate, file: offsetName(l.dir, m.Segment, segmentSuffix), size: m.Bytes}); err != nil {
		return err
	}
	r, err := recoverLog(l.recoveryInput())
	if err != nil {
		return err
	}
	err = l.applyRecovery(r)
	for _, s := range v.segments {
		l.shared.Files.retire(&s.h) // the recovered segments have new handles
	}
	return err
}

func (l *Log) removeSnapshotsAbove(end ids.Offset) error {
	entries, err := l.shared.FS.ReadDir(l.dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if off, ok := parseOffsetName(e.Name, producersSuffix); ok && off > end {
			if err := l.removeFile(l.dir + "/" + e.Name); err != nil {
				return err
			}
		}
	}
	return nil
}

// removeFiles removes a segment's index and then the segment, durably.
func (l *Log) removeFiles(base ids.Offset) error {
	if err := l.remove(offsetName(l.dir, base, indexSuffix)); err != nil {
		return err
	}
	return l.removeFile(offsetName(l.dir, base, segmentSuffix))
}

// removeFile removes a file if it exists and syncs the directory.
func (l *Log) removeFile(name string) error {
	if err := l.remove(name); err != nil {
		return err
	}
	return l.shared.FS.SyncDir(l.dir)
}

func (l *Log) remove(name string) error {
	if err := l.shared.FS.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
