package journal

import (
	"bytes"
	"errors"
	"os"
	"path"
	"sync"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
)

// DefaultRewriteBytes is the default for Options.RewriteBytes.
const DefaultRewriteBytes = 4 << 20

// Options configures a Journal. The zero value selects the defaults.
type Options struct {
	// RewriteBytes is the minimum file size at which the journal is rewritten. Default 4 MiB.
	RewriteBytes int64
	// MarksUnknown applies when Open creates the journal. Set it if logs may already exist, so that their missing
	// marks are treated as unknown instead of zero. The setting is stored in the file.
	MarksUnknown bool
	// Logger may be nil.
	Logger *zap.Logger
}

func (o Options) withDefaults() Options {
	if o.RewriteBytes <= 0 {
		o.RewriteBytes = DefaultRewriteBytes
	}
	if o.Logger == nil {
		o.Logger = zap.NewNop()
	}
	return o
}

// Journal stores durable marks, log start offsets and other metadata for all shards of a node. It is safe for
// concurrent use.
type Journal struct {
	fs     vfs.FS
	dir    string
	opts   Options
	logger *zap.Logger
	fresh  bool

	clean bool // the last shutdown was clean and the flag has not been consumed

	mu              sync.Mutex
	idle            sync.Cond     // signaled when writing becomes false
	st              *state        // matches the file's contents
	dirty           []*shardState // shards with a buffered mark or start offset
	pending         *batch        // next batch to write
	writing         bool          // a goroutine is writing a batch
	closed          bool
	failed          error // after a failed sync
	syncs           int64 // number of syncs, for tests
	lastRewriteSize int64 // file size after the last rewrite attempt

	// Owned by the goroutine that set writing.
	file   vfs.File
	seq    uint64
	size   int64 // bytes written
	synced int64 // bytes synced
	buf    []byte
	// unsyncedRename is true until the directory entry of file is durable. Nothing is appended before that.
	unsyncedRename bool
	// inherited is the end of the file that the previous process may have failed to sync. The first write repeats it.
	inherited []byte
}

// batch is a group of journal records committed with one write and at most one sync.
type batch struct {
	records []record
	marks   bool // include the buffered marks
	sync    bool
	done    bool
	err     error
}

// Open opens or creates the journal in dir. It truncates a torn write at the end, and returns a *CorruptionError if
// synced data is corrupt.
func Open(fsys vfs.FS, dir string, opts Options) (*Journal, error) {
	opts = opts.withDefaults()
	l, err := load(fsys, dir)
	if err != nil {
		return nil, err
	}
	j := &Journal{
		fs: fsys, dir: dir, opts: opts, logger: opts.Logger.Named("journal"), st: l.state, seq: l.seq, fresh: !l.found,
	}
	j.idle.L = &j.mu
	j.clean = l.state.clean
	if l.found {
		// The previous process may have exited between renaming the file and syncing the directory. A power loss could
		// then undo the rename, after the old file has been removed or updates have been appended to the new one.
		if err := fsys.SyncDir(dir); err != nil {
			return nil, err
		}
	}
	for _, name := range append(l.temps, l.old...) {
		if err := fsys.Remove(name); err != nil {
			return nil, err
		}
	}
	if !l.found {
		if err := j.create(); err != nil {
			if j.file != nil {
				err = errors.Join(err, j.file.Close())
			}
			return nil, err
		}
		return j, nil
	}
	if j.file, err = fsys.OpenFile(fileName(dir, l.seq), os.O_RDWR, 0); err != nil {
		return nil, err
	}
	j.size = l.validBytes
	if l.fileBytes > l.validBytes {
		j.logger.Warn("truncating torn write at the end of the journal",
			zap.Int64("position", l.validBytes), zap.Int64("bytes", l.fileBytes-l.validBytes))
		if err := j.truncateTornTail(); err != nil {
			return nil, errors.Join(err, j.file.Close())
		}
	}
	// The previous process may have exited after a failed sync, leaving pages that are marked clean but are not on
	// disk. Appending after them would leave a hole.
	if j.clean {
		// Even the record of a clean shutdown may be in such a page. Writing the same bytes again makes the next sync
		// cover them, and avoids a new file, for which a full disk would have no space.
		j.inherited = bytes.Clone(l.unsynced)
	} else if j.size > headerBytes {
		if err := j.rewrite(); err != nil {
			return nil, errors.Join(err, j.file.Close())
		}
	}
	return j, nil
}

// truncateTornTail durably removes the bytes after the last valid record, so that stale bytes cannot follow new
// records.
func (j *Journal) truncateTornTail() error {
	if err := j.file.Truncate(j.size); err != nil {
		return err
	}
	if err := j.file.Sync(); err != nil {
		return err
	}
	j.synced = j.size
	return nil
}

// create creates the journal directory and its first file.
func (j *Journal) create() error {
	j.st.marksKnown = !j.opts.MarksUnknown
	if err := j.fs.MkdirAll(j.dir, 0o700); err != nil {
		return err
	}
	if err := j.fs.SyncDir(path.Dir(j.dir)); err != nil {
		return err
	}
	return j.rewrite()
}

// Fresh reports whether Open created the journal.
func (j *Journal) Fresh() bool { return j.fresh }

// Get returns a shard's entry, including buffered updates.
func (j *Journal) Get(shard ids.ShardID) Entry {
	j.mu.Lock()
	defer j.mu.Unlock()
	sl := j.st.shards[shard]
	if sl == nil {
		return emptyEntry(j.st.marksKnown)
	}
	e := sl.Entry
	if sl.buffered.hasMark {
		e.setMark(sl.buffered.mark)
	}
	if sl.buffered.start > e.Start {
		e.Start, e.StartEpoch = sl.buffered.start, max(e.StartEpoch, sl.buffered.startEpoch)
	}
	e.Commit = max(e.Commit, sl.buffered.commit)
	return e
}

// SetMark records in memory how far a shard's log is synced. The next WriteMarks writes it to the file.
func (j *Journal) SetMark(shard ids.ShardID, m Mark) {
	j.mu.Lock()
	defer j.mu.Unlock()
	sl := j.markDirtyLocked(shard)
	sl.buffered.mark, sl.buffered.hasMark = m, true
}

// RaiseStart records in memory that retention raised the log start offset to off, past a record of the given
// leader epoch. The next WriteMarks writes both to the file.
func (j *Journal) RaiseStart(shard ids.ShardID, off ids.Offset, epoch ids.LeaderEpoch) {
	j.mu.Lock()
	defer j.mu.Unlock()
	sl := j.markDirtyLocked(shard)
	if off > sl.buffered.start {
		sl.buffered.start, sl.buffered.startEpoch = off, epoch
	}
}

// RaiseCommit raises a shard's commit offset in memory. The next WriteMarks writes it to the file.
func (j *Journal) RaiseCommit(shard ids.ShardID, off ids.Offset) {
	j.mu.Lock()
	defer j.mu.Unlock()
	sl := j.markDirtyLocked(shard)
	sl.buffered.commit = max(sl.buffered.commit, off)
}

func (j *Journal) markDirtyLocked(shard ids.ShardID) *shardState {
	sl := j.st.shard(shard)
	if !sl.isDirty {
		sl.isDirty = true
		j.dirty = append(j.dirty, sl)
	}
	return sl
}

// WriteMarks writes the buffered marks, start and commit offsets. It does not sync, so they survive a process crash
// but not necessarily a power loss.
func (j *Journal) WriteMarks() error {
	j.mu.Lock()
	idle := len(j.dirty) == 0
	j.mu.Unlock()
	if idle {
		return nil
	}
	return j.commit(false, true)
}

// SyncMarks is like WriteMarks, but makes all marks so far durable.
func (j *Journal) SyncMarks() error { return j.commit(true, true) }

// RewindMark durably sets a shard's mark, even to a lower offset. Call it before truncating the log.
func (j *Journal) RewindMark(shard ids.ShardID, m Mark) error {
	j.mu.Lock()
	if sl := j.st.shards[shard]; sl != nil {
		sl.buffered.mark = m // keep an older buffered mark from overwriting m
	}
	j.mu.Unlock()
	return j.commit(true, false, record{kind: kindMark, shard: shard, mark: m})
}

// RecordSyncFailure sets Entry.SyncFailed for a shard. The record is not synced, because it matters only as long as
// the page cache survives.
func (j *Journal) RecordSyncFailure(shard ids.ShardID) error {
	// Write any buffered mark first, because a mark clears the flag.
	return errors.Join(j.WriteMarks(), j.commit(false, false, record{kind: kindSyncFailed, shard: shard}))
}

// SetStart durably raises a shard's log start offset. A lower offset has no effect.
func (j *Journal) SetStart(shard ids.ShardID, off ids.Offset) error {
	return j.commit(true, false, record{kind: kindStart, shard: shard, offset: off})
}

// SetCommit durably raises a shard's commit offset.
func (j *Journal) SetCommit(shard ids.ShardID, off ids.Offset) error {
	return j.commit(true, false, record{kind: kindCommit, shard: shard, offset: off})
}

// SetStartWithEpoch is like SetStart, and also records the leader epoch of the record before off.
func (j *Journal) SetStartWithEpoch(shard ids.ShardID, off ids.Offset, epoch ids.LeaderEpoch) error {
	return j.commit(true, false, record{kind: kindStartEpoch, shard: shard, offset: off, epoch: epoch})
}

// SetPurgedEnd durably raises Entry.PurgedEnd, the offset below which compaction may have removed tombstones.
func (j *Journal) SetPurgedEnd(shard ids.ShardID, off ids.Offset) error {
	if off <= j.Get(shard).PurgedEnd {
		return nil
	}
	return j.commit(true, false, record{kind: kindPurged, shard: shard, offset: off})
}

// SetMarker replaces Entry.Marker. The change survives a process crash, and is durable if sync is true.
func (j *Journal) SetMarker(shard ids.ShardID, m Marker, sync bool) error {
	return j.commit(sync, false, record{kind: kindMarker, shard: shard, marker: m})
}

// Drop durably clears a log's entry, sets Entry.Dropped and cancels the log's entries in the redo log, with one record.
// The log must not be updating the entry concurrently.
func (j *Journal) Drop(shard ids.ShardID) error {
	j.mu.Lock()
	if sl := j.st.shards[shard]; sl != nil {
		// A buffered mark would clear Dropped, and the discarded files would be opened as the log.
		sl.buffered = bufferedUpdates{}
	}
	j.mu.Unlock()
	return j.commit(true, false, record{kind: kindDrop, shard: shard})
}

// Recreate durably replaces the entry of a dropped log with that of an empty log at m.End. epoch becomes its
// StartEpoch. The mark is written last, so the log stays dropped if the write is torn.
func (j *Journal) Recreate(shard ids.ShardID, m Mark, epoch ids.LeaderEpoch) error {
	return j.commit(true, false,
		record{kind: kindDrop, shard: shard}, // clears the effects of an earlier, torn call
		record{kind: kindStartEpoch, shard: shard, offset: m.End, epoch: epoch},
		record{kind: kindMark, shard: shard, mark: m})
}

// DeleteTopic durably removes the entries of all shards of a topic.
func (j *Journal) DeleteTopic(topic ids.TopicID) error {
	j.mu.Lock()
	known := false
	for shard := range j.st.shards {
		if shard.Topic == topic {
			known = true
			break
		}
	}
	j.mu.Unlock()
	if !known {
		return nil
	}
	return j.commit(true, false, record{kind: kindForget, shard: ids.ShardID{Topic: topic}})
}

// ConsumeCleanShutdown reports whether the last shutdown was clean and durably clears the flag, so that a later crash
// is detected. It returns false if the flag cannot be cleared.
func (j *Journal) ConsumeCleanShutdown() bool {
	j.mu.Lock()
	clean := j.clean
	j.clean = false
	j.mu.Unlock()
	return clean && j.commit(true, false, record{kind: kindOpened}) == nil
}

// MarkCleanShutdown durably records a clean shutdown. It must be the last update before Close.
func (j *Journal) MarkCleanShutdown() error {
	if err := j.WriteMarks(); err != nil {
		return err
	}
	return j.commit(true, false, record{kind: kindClean})
}

// Close writes the buffered updates, then syncs and closes the file. It is idempotent.
func (j *Journal) Close() error {
	j.mu.Lock()
	closed, failed := j.closed, j.failed
	j.mu.Unlock()
	if closed {
		return nil
	}
	var err error
	if failed == nil {
		err = j.commit(true, true)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	for j.writing {
		j.idle.Wait()
	}
	// A concurrent Close may have finished while the lock was released.
	if j.closed {
		return nil
	}
	j.closed = true
	return errors.Join(err, j.file.Close())
}
