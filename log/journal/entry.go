package journal

import "github.com/felixlog/felix/internal/ids"

// Mark is a durable mark: the position up to which a log is known to be synced.
type Mark struct {
	// End is the offset after the last synced record.
	End ids.Offset
	// Segment is the base offset of the segment that was active at the time of the sync.
	Segment ids.Offset
	// Bytes is the length of that segment's file up to End.
	Bytes int64
	// Headers is the checksum of that segment's batch prefixes up to Bytes; see log/FORMAT.md.
	Headers uint32
}

// Marker states that a log that ends at End, with a record of LastEpoch, is a prefix of the log of Epoch's leader and
// has all that this leader inherited. See docs/design/replication.md.
type Marker struct {
	Epoch, LastEpoch ids.LeaderEpoch
	End              ids.Offset
}

// Entry is the metadata that the journal stores for one shard.
type Entry struct {
	// Mark is the offset after the last record known to be synced.
	Mark ids.Offset
	// MarkSegment, MarkBytes and MarkHeaders are the remaining fields of the durable mark; see type Mark.
	MarkSegment ids.Offset
	MarkBytes   int64
	MarkHeaders uint32
	// MarkKnown reports whether Mark is valid. It is false only if an earlier journal was lost and no mark has been
	// recorded since.
	MarkKnown bool
	// SyncFailed is true if a sync of the log failed after Mark was recorded. The kernel may have marked later pages
	// clean without writing them, so they must be rewritten before the next sync. A new mark clears it.
	SyncFailed bool
	// Start is the explicit log start offset (DeleteRecords), 0 when never set.
	Start ids.Offset
	// StartEpoch is the leader epoch of the record before the log start offset, or -1 if it is unknown.
	StartEpoch ids.LeaderEpoch
	// Commit is the offset below which the log must not be truncated, or 0 if unset.
	Commit ids.Offset
	// PurgedEnd is the offset after the last tombstone that compaction may have removed.
	PurgedEnd ids.Offset
	// Marker is the last marker that was set, or zero.
	Marker Marker
	// Dropped is true if the log was discarded, so any remaining files must be deleted. A new mark clears it.
	Dropped bool
	// Generation is the number of times that the log's entries in the redo log have been cancelled. Only entries of this
	// generation apply to the log. A drop raises it too, once the journal has a record of the redo log.
	Generation uint64
}

// mark returns e's durable mark.
func (e *Entry) mark() Mark {
	return Mark{End: e.Mark, Segment: e.MarkSegment, Bytes: e.MarkBytes, Headers: e.MarkHeaders}
}

func (e *Entry) setMark(m Mark) {
	e.Mark, e.MarkSegment, e.MarkBytes, e.MarkHeaders, e.MarkKnown = m.End, m.Segment, m.Bytes, m.Headers, true
	e.SyncFailed, e.Dropped = false, false
}

// emptyEntry returns the Entry for a shard that has no journal records. known sets Entry.MarkKnown.
func emptyEntry(known bool) Entry {
	return Entry{MarkKnown: known, StartEpoch: ids.NoEpoch}
}

// shardState is a shard's written Entry plus its buffered updates.
type shardState struct {
	shard ids.ShardID
	Entry
	buffered bufferedUpdates
	isDirty  bool // the shard is in Journal.dirty
}

// bufferedUpdates holds the changes to an Entry that WriteMarks has not finished writing.
type bufferedUpdates struct {
	mark          Mark
	hasMark       bool
	start, commit ids.Offset
	startEpoch    ids.LeaderEpoch // valid if start > 0
}

// state is the result of replaying the journal's records.
type state struct {
	shards     map[ids.ShardID]*shardState
	marksKnown bool // MarkKnown for shards without an entry
	clean      bool // the last record marks a clean shutdown
	redo       Redo
	hasRedo    bool // there is a record of the redo log, even if it names no file
}

func newState(known bool) *state {
	return &state{shards: map[ids.ShardID]*shardState{}, marksKnown: known}
}

func (s *state) shard(shard ids.ShardID) *shardState {
	sl := s.shards[shard]
	if sl == nil {
		sl = &shardState{shard: shard, Entry: emptyEntry(s.marksKnown)}
		s.shards[shard] = sl
	}
	return sl
}

// apply updates the state with one journal record.
func (s *state) apply(r record) {
	s.clean = s.clean && r.kind == kindSynced || r.kind == kindClean
	switch r.kind {
	case kindMark:
		s.shard(r.shard).setMark(r.mark)
	case kindStart:
		sl := s.shard(r.shard)
		sl.Start = max(sl.Start, r.offset) // concurrent updates can be written in either order
	case kindStartEpoch:
		sl := s.shard(r.shard)
		sl.Start, sl.StartEpoch = max(sl.Start, r.offset), max(sl.StartEpoch, r.epoch)
	case kindCommit:
		sl := s.shard(r.shard)
		sl.Commit = max(sl.Commit, r.offset)
	case kindPurged:
		sl := s.shard(r.shard)
		sl.PurgedEnd = max(sl.PurgedEnd, r.offset)
	case kindMarker:
		s.shard(r.shard).Marker = r.marker
	case kindObsolete: // rejected by parsePayload
	case kindDrop:
		sl, e := s.shard(r.shard), emptyEntry(true)
		e.Dropped, e.Generation = true, sl.Generation
		// Without a redo log the generations stay zero and need no records, so the previous release can read the file.
		if s.hasRedo {
			e.Generation++
		}
		sl.Entry = e
	case kindForget:
		for shard := range s.shards {
			if shard.Topic == r.shard.Topic {
				delete(s.shards, shard)
			}
		}
	case kindSyncFailed:
		s.shard(r.shard).SyncFailed = true
	case kindRedo:
		s.redo, s.hasRedo = r.redo, true
	case kindGeneration:
		sl := s.shard(r.shard)
		sl.Generation = max(sl.Generation, r.generation)
	case kindUnknownMarks:
		s.marksKnown = false
	case kindClean, kindOpened, kindSynced:
	}
}
