package journal

import (
	"errors"
	"os"
	"strings"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
)

// commit adds records to the pending batch and waits until that batch is written, and synced if any caller requested
// it. If marks is true, the batch also includes the buffered durable marks.
//
// This is group commit: a caller that finds no write in progress writes the whole batch while the others wait. A
// burst of changes costs two syncs, and a single change needs no goroutine handoff.
func (j *Journal) commit(sync, marks bool, records ...record) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.closed {
		return ErrClosed
	}
	if j.pending == nil {
		j.pending = &batch{}
	}
	b := j.pending
	b.records = append(b.records, records...)
	// A later caller must not cancel the sync or the marks that an earlier one is waiting for.
	b.sync = b.sync || sync
	b.marks = b.marks || marks
	for !b.done {
		if j.writing {
			j.idle.Wait()
			continue
		}
		j.commitPendingLocked()
	}
	return b.err
}

// commitPendingLocked writes the pending batch and applies it to the in-memory state. It releases j.mu during I/O.
func (j *Journal) commitPendingLocked() {
	b := j.pending
	j.pending = nil
	if b == nil {
		return
	}
	if j.failed != nil {
		b.done, b.err = true, j.failed
		return
	}
	j.writing = true
	var taken []*shardState
	if b.marks {
		taken = j.takeDirtyLocked(b)
	}
	j.mu.Unlock()
	fatal, err := j.write(b)
	j.mu.Lock()
	switch {
	case err == nil:
		for _, r := range b.records {
			j.st.apply(r)
		}
		for _, sl := range taken {
			// A shard that is dirty again has received updates during the write, and those are not in the file.
			if !sl.isDirty {
				sl.buffered = bufferedUpdates{}
			}
		}
		if b.sync {
			j.syncs++
		}
	case fatal:
		j.failed = errcode.Newf(errcode.StorageFailed, "%w: %w", ErrFailed, err)
		err = j.failed
	default:
		// The write was rolled back, so the caller can retry.
		j.restoreDirtyLocked(taken)
		err = errcode.Newf(errcode.Overloaded, "journal: nothing written: %w", err)
	}
	if err == nil && j.size >= j.opts.RewriteBytes && j.size >= 2*j.lastRewriteSize {
		j.mu.Unlock()
		if rewriteErr := j.rewrite(); rewriteErr != nil {
			j.logger.Warn("failed to rewrite journal", zap.Error(rewriteErr))
		}
		j.mu.Lock()
		// The file must double before the next attempt, so that neither a large state nor a failure causes one per write.
		j.lastRewriteSize = j.size
	}
	b.done, b.err = true, err
	j.writing = false
	j.idle.Broadcast()
}

// takeDirtyLocked adds records for the buffered updates to b, and returns the affected shards.
func (j *Journal) takeDirtyLocked(b *batch) []*shardState {
	taken := j.dirty
	j.dirty = nil
	for _, sl := range taken {
		sl.isDirty = false
		if j.st.shards[sl.shard] != sl {
			continue // the topic was deleted, and a record would bring its entry back
		}
		u := &sl.buffered
		// Even an unchanged mark must be written if it sets MarkKnown or clears SyncFailed.
		if u.hasMark && (u.mark != sl.mark() || !sl.MarkKnown || sl.SyncFailed) {
			b.records = append(b.records, record{kind: kindMark, shard: sl.shard, mark: u.mark})
		}
		if u.start > sl.Start {
			b.records = append(b.records, record{kind: kindStartEpoch, shard: sl.shard, offset: u.start, epoch: u.startEpoch})
		}
		if u.commit > sl.Commit {
			b.records = append(b.records, record{kind: kindCommit, shard: sl.shard, offset: u.commit})
		}
	}
	return taken
}

// restoreDirtyLocked marks shards dirty again after a failed write, so that their buffered values are retried.
func (j *Journal) restoreDirtyLocked(taken []*shardState) {
	for _, sl := range taken {
		// A shard that was updated during the write is already in j.dirty. Adding it again would grow that list with
		// each failure.
		if !sl.isDirty && j.st.shards[sl.shard] == sl {
			sl.isDirty = true
			j.dirty = append(j.dirty, sl)
		}
	}
}

// write appends b to the file and syncs it if requested. The caller must have set j.writing. fatal reports that the
// file's state is unknown, because a sync or the rollback of a write failed.
func (j *Journal) write(b *batch) (fatal bool, err error) {
	if err := j.finishRewrite(); err != nil {
		return !vfs.IsOutOfDescriptors(err), err
	}
	if len(j.inherited) > 0 {
		if _, err := j.file.WriteAt(j.inherited, j.size-int64(len(j.inherited))); err != nil {
			return false, err
		}
		j.inherited = nil
	}
	j.buf = j.buf[:0]
	for _, r := range b.records {
		r.synced = j.synced
		j.buf = appendRecord(j.buf, r)
	}
	if len(j.buf) > 0 {
		if _, err := j.file.WriteAt(j.buf, j.size); err != nil {
			if terr := j.file.Truncate(j.size); terr != nil {
				return true, errors.Join(err, terr)
			}
			return false, err
		}
		j.size += int64(len(j.buf))
	}
	if !b.sync || j.synced == j.size {
		return false, nil
	}
	if err := j.file.Datasync(); err != nil {
		return true, err
	}
	j.synced = j.size
	// Append a sync marker, so that recovery can distinguish corruption of the synced records from a torn write. The
	// marker itself is covered by the next sync.
	j.buf = appendRecord(j.buf[:0], record{kind: kindSynced, synced: j.synced})
	if _, err := j.file.WriteAt(j.buf, j.size); err != nil {
		if terr := j.file.Truncate(j.size); terr != nil {
			return true, errors.Join(err, terr)
		}
		return false, nil // the records are durable; only the marker is missing
	}
	j.size += int64(len(j.buf))
	return false, nil
}

// rewrite replaces the journal with a new file that contains only the current state. The caller must have set
// j.writing or have exclusive access. After an error before the rename, the old file stays in use.
//
// The new file is synced before it is renamed, and nothing is appended until the directory is synced. If a crash
// leaves both files, recovery uses the one with the higher number.
func (j *Journal) rewrite() error {
	j.mu.Lock()
	body := j.stateRecordsLocked()
	j.mu.Unlock()
	seq := j.seq + 1
	h := fileHeader{seq: seq, initialBytes: headerBytes + int64(len(body))}
	b := append(appendHeader(make([]byte, 0, h.initialBytes), h), body...)

	name := fileName(j.dir, seq)
	temp := strings.TrimSuffix(name, fileSuffix) + tempSuffix
	f, err := j.fs.OpenFile(temp, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	undo := func(err error) error { return errors.Join(err, f.Close(), j.fs.Remove(temp)) }
	if _, err := f.WriteAt(b, 0); err != nil {
		return undo(err)
	}
	if err := f.Sync(); err != nil {
		return undo(err)
	}
	if err := j.fs.Rename(temp, name); err != nil {
		return undo(err)
	}
	// Recovery may now find the new file, so switch to it even if a later step fails.
	old := j.file
	j.file, j.seq, j.size, j.synced = f, seq, int64(len(b)), int64(len(b))
	j.unsyncedRename = true
	if old != nil {
		_ = old.Close() // the new file has all of its contents
	}
	err = j.finishRewrite()
	// Without a descriptor the sync was not attempted, so the next write can retry it. A sync that has failed cannot be
	// retried, because it may then succeed without making the rename durable.
	if err != nil && !vfs.IsOutOfDescriptors(err) {
		j.fail(err)
	}
	return err
}

// finishRewrite makes the rename of a rewritten file durable, if it is not yet, and removes the previous file.
func (j *Journal) finishRewrite() error {
	if !j.unsyncedRename {
		return nil
	}
	if err := j.fs.SyncDir(j.dir); err != nil {
		return err
	}
	j.unsyncedRename = false
	if err := j.fs.Remove(fileName(j.dir, j.seq-1)); err != nil && !errors.Is(err, os.ErrNotExist) {
		j.logger.Warn("failed to remove old journal file; the next start will retry", zap.Error(err))
	}
	return nil
}

func (j *Journal) fail(err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.failed = errcode.Newf(errcode.StorageFailed, "%w: %w", ErrFailed, err)
}

// stateRecordsLocked encodes the current state as the initial records of a file. Their synced field is zero, because
// the file header records their length.
func (j *Journal) stateRecordsLocked() []byte {
	var b []byte
	if !j.st.marksKnown {
		b = appendRecord(b, record{kind: kindUnknownMarks})
	}
	for _, sl := range j.st.shards {
		if sl.Dropped {
			b = appendRecord(b, record{kind: kindDrop, shard: sl.shard})
		} else if sl.MarkKnown && (sl.mark() != Mark{} || !j.st.marksKnown) {
			// A zero mark is stored only if missing marks are unknown. Otherwise its absence means the same.
			b = appendRecord(b, record{kind: kindMark, shard: sl.shard, mark: sl.mark()})
		}
		if sl.SyncFailed {
			b = appendRecord(b, record{kind: kindSyncFailed, shard: sl.shard})
		}
		if sl.Start != 0 || sl.StartEpoch != ids.NoEpoch {
			b = appendRecord(b, record{kind: kindStartEpoch, shard: sl.shard, offset: sl.Start, epoch: sl.StartEpoch})
		}
		if sl.PurgedEnd != 0 {
			b = appendRecord(b, record{kind: kindPurged, shard: sl.shard, offset: sl.PurgedEnd})
		}
		if sl.Commit != 0 {
			b = appendRecord(b, record{kind: kindCommit, shard: sl.shard, offset: sl.Commit})
		}
		if sl.Marker != (Marker{}) {
			b = appendRecord(b, record{kind: kindMarker, shard: sl.shard, marker: sl.Marker})
		}
		if sl.Generation != 0 {
			b = appendRecord(b, record{kind: kindGeneration, shard: sl.shard, generation: sl.Generation})
		}
	}
	if j.st.hasRedo {
		b = appendRecord(b, record{kind: kindRedo, redo: j.st.redo}) // after the drops, which would raise the generations
	}
	if j.st.clean {
		b = appendRecord(b, record{kind: kindClean}) // last, because a later record would cancel it
	}
	return b
}
