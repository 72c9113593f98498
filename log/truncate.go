package log

import (
	"cmp"
	"errors"
	"io/fs"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/journal"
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
		// Recovery would expose the files that retention has not deleted yet, and would regard missing ones as lost.
		if lingering || to > l.shared.Journal.Get(l.shard).Start {
			if err := l.shared.Journal.SetStart(l.shard, to); err != nil {
				return err
			}
		}
		l.Grant(Permit{Start: to})
		return nil
	}
	// Sync first, so that a crash cannot leave the start offset beyond the end of the log.
	if l.durable.Load() < int64(to) {
		if err := l.Sync(); err != nil {
			return err
		}
	}
	if err := l.shared.Journal.SetStartWithEpoch(l.shard, to, l.EpochAt(to-1)); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.raiseStartLocked(to, l.view.Load().segments)
	l.Grant(Permit{Start: to})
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
// It waits for any running sync and rescans up to one segment, so the caller must not hold a lock that OnDurable
// acquires.
//
// It returns an *errcode.RangeError, ErrBelowCommit or ErrCompacted if it would remove a record that is below the log
// start offset, committed or compacted. An error while changing files fails the log.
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
	// The whole batch that contains end is removed, so the limits apply to mark.End, which can be lower.
	switch start := l.start.Load(); {
	case int64(mark.End) < start:
		return &errcode.RangeError{Requested: int64(mark.End), Start: start, End: l.end.Load()}
	case mark.End < l.Commit():
		return ErrBelowCommit
	case v.segments[v.find(end)].compacted:
		return ErrCompacted
	}
	if err := l.deleteObsoleteSegments(); err != nil { // recovery would add them to the log again
		return err
	}
	return l.rewriteFiles("truncate", func() error { return l.truncateFiles(v, mark) })
}

// truncationPoint uses the index to find the start of the batch that contains end. It does not set Mark.Headers.
func (l *Log) truncationPoint(v *view, end ids.Offset) (journal.Mark, error) {
	s := v.segments[v.find(end)]
	m := journal.Mark{End: end, Segment: s.base, Bytes: segmentHeaderBytes}
	// TruncateTo rejects a compacted segment, and a segment that loses all its batches need not be readable.
	if s.compacted || end == s.base {
		return m, nil
	}
	b, err := l.readBlocks(s, end, end+1, 1)
	if err != nil {
		return m, l.readError(end, err)
	}
	defer b.ref.Release()
	w := batchIterator{blockRange: b, epochs: v.epochs, order: b.newOrderChecker(s)}
	m.End, m.Bytes = w.order.next, b.pos
	// Do not check the batch that starts at end. It is removed anyway, so its damage must not prevent the truncation.
	for m.End < end && w.next() && ids.Offset(w.h.NextOffset()) <= end {
		m.End, m.Bytes = ids.Offset(w.h.NextOffset()), b.pos+int64(w.nextAt)
	}
	if w.err != nil {
		return m, l.readError(end, w.err)
	}
	return m, nil
}

// rewriteFiles runs change, rebuilds the in-memory state from the files and syncs the log. The caller must hold
// maintenanceMu. No sync may overlap change, because it would record a durable mark for the removed records.
func (l *Log) rewriteFiles(op string, change func() error) error {
	l.deletions = deletionSearch{} // other records may replace those that it has read
	l.beginSync()
	defer l.endSync()
	// What the change keeps must be synced before its entries are cancelled. A failure stops the log.
	err := l.shared.Syncer.redo.syncLog(l.shard)
	l.mu.Lock()
	err = cmp.Or(l.checkWritableLocked(), err)
	l.mu.Unlock()
	if err != nil {
		return err
	}
	err = l.checkpoints.exclude(func() error {
		l.truncateSeq.Add(1) // makes concurrent readers retry if they fail
		defer l.truncateSeq.Add(1)
		if err := change(); err != nil {
			return err
		}
		return l.reload()
	})
	if err != nil {
		l.fail(err)
		return errcode.Newf(errcode.StorageFailed, "%w: %s: %w", ErrFailed, op, err)
	}
	return l.runSync(true)
}

// reload runs recovery on an open log. The caller syncs the log afterwards.
func (l *Log) reload() error {
	in := l.recoveryInput()
	in.verifyAll = false
	r, err := recoverLog(in)
	if err != nil {
		return err
	}
	old := l.view.Load().segments
	l.mu.Lock()
	l.unsynced = nil
	l.mu.Unlock()
	err = l.applyRecovery(r, func() error { return nil })
	for _, s := range old {
		l.shared.Files.retire(&s.h) // the recovered segments have new handles
		s.releaseIndex()
	}
	return err
}

// truncateFiles removes all data after m. The order of steps makes it crash-safe:
//
//   - It first cancels the log's entries in the redo log, so that replay does not restore the data.
//   - It rewinds the durable mark, so that recovery accepts the loss of later data.
//   - It then deletes later producer snapshots, which would be wrong once their offsets are reused.
//   - It deletes segments newest first, so that the log never has a gap.
func (l *Log) truncateFiles(v *view, m journal.Mark) error {
	// Even a log without a hold may have entries, because a direct sync ends the hold before their lap is released.
	if err := l.shared.Journal.CancelEntries(l.shard); err != nil {
		return err
	}
	// A mark at or below m.End stays. Raising it would claim that unsynced records are durable.
	if l.durable.Load() > int64(m.End) || l.shared.Journal.Get(l.shard).Mark > m.End {
		rewound, ok := l.checkpoints.addChecksum(m)
		if !ok {
			// The prefix checksum at m is unknown, so this mark covers no batch prefixes. The next sync replaces it.
			rewound = journal.Mark{End: m.End, Segment: m.Segment, Bytes: segmentHeaderBytes}
		}
		if err := l.shared.Journal.RewindMark(l.shard, rewound); err != nil {
			return err
		}
	}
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
	// If this empties a segment whose header is damaged, the reload removes its file. Where that was the only segment, a
	// restart before the next append can find a mark without segments, and finishEmpty must take that for a loss. The
	// log then does not open. No committed record is lost, because the leader has all of them.
	name := offsetName(l.dir, m.Segment, segmentSuffix)
	return l.applyRepair(repairAction{kind: repairTruncate, file: name, size: m.Bytes})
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
