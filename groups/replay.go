package groups

import (
	"cmp"
	"fmt"
	"time"

	"github.com/felixlog/felix/replica/projection"
)

// Apply implements projection.Machine. Group records matter only during the replay, because a live group's state
// machine is already ahead of them.
func (s *shard) Apply(tx *projection.Tx, r *projection.Record) error {
	k, err := parseKey(r.Key)
	if err != nil {
		return err
	}
	if k.kind == kindTxnOffset {
		return s.applyTxnOffset(tx, k, r)
	}
	e := s.last
	if e == nil || e.removed || e.id != string(k.groupID) {
		e = s.groups[string(k.groupID)]
	}
	if e == nil {
		if tx != nil {
			return nil // the group was deleted, and its tombstones cover this record
		}
		key, err := parseGroupID(k.groupID)
		if err != nil {
			return err
		}
		e = s.addLocked(key, s.c.accountOf(key, ""))
	}
	s.last = e
	switch {
	case k.kind == kindOffset:
		err = s.applyOffset(e, newOffsetKey(s.topics.intern(k.topic), k.partition), r.Value)
	case tx != nil:
	case k.kind == kindUser:
		err = s.replayUser(e, r.Value)
	case k.kind == kindGroup:
		e.hasRecord, e.replayed = r.Value != nil, append(e.replayed[:0], r.Value...)
	default:
		e.records.replay(k.kind, string(k.member), r.Value)
	}
	if tx == nil && !e.hasRecord && !e.hasUserRecord && len(e.records)+len(e.offsets) == 0 {
		s.removeLocked(e)
	}
	return err
}

// replayUser charges e to the user in value, or to its tenant if value is nil.
func (s *shard) replayUser(e *groupEntry, value []byte) (err error) {
	var user string
	if e.hasUserRecord = value != nil; e.hasUserRecord {
		user, err = parseUserValue(value)
	}
	e.userStored = e.hasUserRecord
	e.setAccountLocked(s.c.accountOf(e.key, user))
	return err
}

// applyOffset sets one of e's offsets from its encoded value, or deletes it if value is nil.
func (s *shard) applyOffset(e *groupEntry, at offsetKey, value []byte) error {
	before, growth := len(e.offsets), -e.offsetCost(at)
	if e.offsets[at].copied {
		e.copiedOffsets--
	}
	if value == nil {
		delete(e.offsets, at)
	} else {
		o, err := parseOffsetValue(value)
		if err != nil {
			return err
		}
		if e.offsets == nil {
			e.offsets = map[offsetKey]offset{}
		}
		o.firstAt = cmp.Or(o.firstAt, e.offsets[at].firstAt, o.committedAt)
		e.offsets[at] = o
		growth += o.cost()
		if o.copied {
			e.copiedOffsets++
		}
	}
	e.chargeOffsetsLocked(growth)
	s.topics.addCount(at, len(e.offsets)-before)
	return nil
}

// Start implements projection.Machine. It starts the members' sessions and purges deleted tenants and topics.
func (s *shard) Start(tx *projection.Tx) error {
	s.tx = tx
	if err := s.restoreGroups(tx.Now()); err != nil {
		return err
	}
	for _, e := range s.groups {
		s.applyEffectsLocked(e, &effects{})
	}
	s.purgeDeletedTenantsLocked()
	s.purgeDeletedTopicsLocked()
	return nil
}

// restoreGroups builds each group's state machine from its latest replayed record.
func (s *shard) restoreGroups(now time.Time) error {
	for _, e := range s.groups {
		if err := s.restoreGroup(e, now); err != nil {
			return fmt.Errorf("group %q of tenant %q: %w", e.key.Group, e.key.Tenant, err)
		}
		e.replayed, e.records = nil, nil
	}
	return nil
}

func (s *shard) restoreGroup(e *groupEntry, now time.Time) (err error) {
	if e.hasRecord {
		rec, err := parseGroupValue(e.replayed)
		if err != nil {
			return err
		}
		e.g = loadGroup(e.key, rec, &e.limits, now)
	}
	switch {
	case e.records[kindConsumer] != nil:
		e.consumer, err = restoreConsumer(s.c.consumerEnv(e, now), e.records[kindConsumer])
	case e.records[kindShare] != nil:
		e.share, err = restoreShare(s.c.shareEnv(e, now), e.records[kindShare])
	case len(e.records) > 0:
		e.streams, err = restoreStreams(s.c.streamsEnv(e, now), e.records)
	}
	return err
}
