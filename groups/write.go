package groups

import (
	"maps"
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica/projection"
)

// maxScratchBytes is the size of the largest encoding buffer that a shard keeps.
const maxScratchBytes = 1 << 20

// queueGroupLocked queues a record with the group's current state, and reports the result to its state machine.
func (s *shard) queueGroupLocked(e *groupEntry) {
	s.queueUserLocked(e)
	if e.g.state == stateEmpty {
		e.g.changedAt = s.c.opts.stampMs() // the retention of its offsets starts now
	}
	rec := e.g.record()
	s.key = appendGroupKey(s.key[:0], e.key)
	s.value = appendGroupValue(s.value[:0], rec)
	s.tx.Put(s.key, s.value)
	if cap(s.value) > maxScratchBytes {
		s.value = nil
	}
	s.tx.OnResult(func(tx *projection.Tx, err error) {
		if !e.removed {
			var fx effects
			e.g.onWritten(tx.Now(), rec.Generation, clientError(err), &fx)
			s.applyEffectsLocked(e, &fx)
		}
	})
	e.hasRecord = true
	if len(rec.Members) > 0 {
		s.c.metrics.rebalances.Inc()
	}
}

// queueOffsetLocked queues an offset record, or a tombstone if o is nil. It takes effect in Apply.
func (s *shard) queueOffsetLocked(e *groupEntry, topic ids.TopicID, partition int32, o *offset) {
	s.key = appendOffsetKey(s.key[:0], e.key, topic, partition)
	var value []byte
	if o != nil {
		s.queueUserLocked(e)
		stored := *o
		if n, ok := s.topics.index[topic]; ok && s.c.opts.Image().MetadataVersion() >= metadata.MetadataV4 {
			stored.firstAt = e.offsets[newOffsetKey(n, partition)].firstAt // compaction removes the first record
		}
		s.value = appendOffsetValue(s.value[:0], &stored)
		value = s.value
	}
	e.changesEnd = s.tx.Put(s.key, value) + 1
}

// queueTombstonesLocked queues tombstones for offsets of e. It sorts keys, so that the log does not depend on map
// order.
func (s *shard) queueTombstonesLocked(e *groupEntry, keys []offsetKey) {
	slices.Sort(keys)
	for _, at := range slices.Compact(keys) {
		s.queueOffsetLocked(e, s.topics.id(at), at.partition(), nil)
	}
}

// deleteGroupLocked removes a group from memory and queues tombstones for its metadata and all its offsets, including
// pending ones, in one batch.
func (s *shard) deleteGroupLocked(e *groupEntry) {
	if s.storedLocked(e) {
		s.tx.Split()
		s.queueTombstonesLocked(e, slices.AppendSeq(s.pendingOffsetsLocked(e), maps.Keys(e.offsets)))
		if e.hasRecord {
			s.key = appendGroupKey(s.key[:0], e.key)
			s.tx.Put(s.key, nil)
		}
		if e.hasUserRecord {
			s.tx.Put(encodeUserKey(e.key), nil)
		}
		s.dropAssignedLocked(e)
		s.tx.ReloadIfRejected()
	}
	for _, tp := range s.txns.partitions(e.key) {
		s.supersedeLocked(e.key, tp)
	}
	s.reportDeletionLocked(e)
	s.abortLocked(e, ErrNotCoordinator)
}

// reportDeletionLocked calls Options.Deleted.
func (s *shard) reportDeletionLocked(e *groupEntry) {
	if s.c.opts.Deleted == nil {
		return
	}
	topics := map[ids.TopicID]bool{}
	for at := range e.offsets {
		topics[s.topics.id(at)] = true
	}
	for topic := range topics {
		s.c.opts.Deleted(topic, e.key.Group)
	}
}

// pendingOffsetsLocked returns the partitions for which e has an offset change that is not committed yet.
func (s *shard) pendingOffsetsLocked(e *groupEntry) (keys []offsetKey) {
	if !s.hasPendingLocked(e) {
		return nil
	}
	for r := range s.tx.PendingFrom(0) {
		if k, err := parseKey(r.Key); err == nil && k.kind == kindOffset && string(k.groupID) == e.id {
			keys = append(keys, newOffsetKey(s.topics.intern(k.topic), k.partition))
		}
	}
	return keys
}
