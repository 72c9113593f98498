package groups

import (
	"cmp"
	"slices"

	"github.com/felixlog/felix/internal/ids"
)

// offset is a committed offset. Rarely used fields are in extra, because a shard may hold millions of offsets.
type offset struct {
	offset      int64
	committedAt int64 // Unix ms
	// firstAt is the committedAt of the earliest known commit. Later commits store it from metadata version 4 on.
	firstAt     int64
	extra       *offsetExtra
	leaderEpoch int32 // -1 if unknown
	copied      bool  // a mirror has stored it; see CopyOffsets
}

// offsetExtra holds the rarely used fields of a committed offset. It is immutable.
type offsetExtra struct {
	metadata  string
	expiresAt int64 // Unix ms; -1 means Options.OffsetRetention applies
}

func (o *offset) metadata() string {
	if o.extra == nil {
		return ""
	}
	return o.extra.metadata
}

func (o *offset) expiresAt() int64 {
	if o.extra == nil {
		return -1
	}
	return o.extra.expiresAt
}

func (o *offset) setExtra(metadata []byte, expiresAt int64) {
	if len(metadata) > 0 || expiresAt >= 0 {
		o.extra = &offsetExtra{metadata: string(metadata), expiresAt: max(expiresAt, -1)}
	}
}

// offsetKey packs a topic's index in the topicTable and a partition into one integer, which is a faster map key than
// a topic ID.
type offsetKey uint64

func newOffsetKey(topic uint32, partition int32) offsetKey {
	return offsetKey(topic)<<32 | offsetKey(uint32(partition))
}

func (k offsetKey) topic() uint32    { return uint32(k >> 32) }
func (k offsetKey) partition() int32 { return int32(uint32(k)) }

// topicTable assigns small indexes to topic IDs and counts the committed offsets of each topic. Indexes are not
// reused, so a deleted topic costs 40 bytes until the next load.
type topicTable struct {
	list   []ids.TopicID
	counts []int // committed offsets per topic, over all groups
	index  map[ids.TopicID]uint32
}

func (t *topicTable) id(k offsetKey) ids.TopicID { return t.list[k.topic()] }

// addCount adds n to the number of committed offsets of k's topic.
func (t *topicTable) addCount(k offsetKey, n int) { t.counts[k.topic()] += n }

// subtract removes a deleted group's offsets from the per-topic counts.
func (t *topicTable) subtract(offsets map[offsetKey]offset) {
	for k := range offsets {
		t.counts[k.topic()]--
	}
}

// intern returns the topic's index, assigning one if necessary.
func (t *topicTable) intern(id ids.TopicID) uint32 {
	if n, ok := t.index[id]; ok {
		return n
	}
	if t.index == nil {
		t.index = map[ids.TopicID]uint32{}
	}
	n := uint32(len(t.list))
	t.list, t.counts = append(t.list, id), append(t.counts, 0)
	t.index[id] = n
	return n
}

// noErrors is a shared, read-only array of nil errors. It avoids allocating per-item results when all items succeed.
var noErrors [64]error

// noErrorsOf returns a read-only slice of n nil errors.
func noErrorsOf(n int) []error {
	if n <= len(noErrors) {
		return noErrors[:n:n]
	}
	return make([]error, n)
}

// Commit handles an OffsetCommit request. It must come from a member of the current generation or, if the group is
// empty, from a standalone consumer (generation -1, any member ID). When done reports success, the offsets are
// readable and as durable as the sync mode guarantees.
//
// done receives either a request-level error or one result per offset, which is nil or ErrOffsetMetadataTooLarge. The
// request-level errors are ErrUnknownMember, ErrIllegalGeneration, ErrFencedInstance, ErrRebalanceInProgress,
// ErrGroupNotFound, ErrInvalidGroupID, ErrTooManyGroups, ErrOffsetMemoryFull and ErrTooLarge. After ErrNotAvailable,
// the offsets may or may not have been committed.
func (c *Coordinator) Commit(r *CommitRequest, done func(err error, itemErrs []error)) {
	if err := c.do(r.Key, func(s *shard) error { return s.commitLocked(r, done) }); err != nil {
		c.metrics.commitDone(err)
		done(err, nil)
	}
}

// commitLocked validates and queues an offset commit. If it returns an error, it does not call done.
func (s *shard) commitLocked(r *CommitRequest, done func(error, []error)) error {
	if err := s.admitCommitLocked(r); err != nil {
		return err
	}
	if err := checkCommitKeys(s.findLocked(r.Key), r); err != nil {
		return err
	}
	e, err := s.groupForCommitLocked(r)
	if err != nil {
		return err
	}
	if !s.commitFitsLocked(e, r) {
		s.applyEffectsLocked(e, &effects{}) // remove the group if it was just created
		return ErrOffsetMemoryFull
	}
	itemErrs := s.checkOffsets(r.Offsets)
	for i := range r.Offsets {
		if itemErrs[i] == nil {
			s.queueCommitLocked(e, r, &r.Offsets[i])
		}
	}
	if !s.storedLocked(e) {
		s.applyEffectsLocked(e, &effects{}) // remove the group if it was just created
	}
	s.tx.Reply(func(err error) {
		err = clientError(err)
		s.c.metrics.commitDone(err)
		done(err, itemErrs)
	})
	return nil
}

// Every offset record and tombstone repeats the group's ID. These limit the copies of an unusually long one.
const (
	longGroupIDBytes  = 255
	maxOffsetKeyBytes = 8 << 20
)

// checkOffsetKeys returns ErrTooLarge if n offset records of k would be far larger than the request that causes them.
func checkOffsetKeys(k Key, n int) error {
	if len(k.Group) > longGroupIDBytes && n*len(k.Group) > maxOffsetKeyBytes {
		return ErrTooLarge
	}
	return nil
}

// checkCommitKeys also counts the offsets of e, which may be nil. Deleting it writes all their tombstones at once.
func checkCommitKeys(e *groupEntry, r *CommitRequest) error {
	n := len(r.Offsets)
	if e != nil {
		n += len(e.offsets)
	}
	return checkOffsetKeys(r.Key, n)
}

// checkOffsets returns a read-only slice with the validation result for each offset.
func (s *shard) checkOffsets(offsets []OffsetCommit) []error {
	itemErrs, shared := noErrorsOf(len(offsets)), true
	for i := range offsets {
		if len(offsets[i].Metadata) > s.c.opts.OffsetMetadataMax {
			if shared {
				itemErrs, shared = make([]error, len(offsets)), false
			}
			itemErrs[i] = ErrOffsetMetadataTooLarge
		}
	}
	return itemErrs
}

// groupForCommitLocked returns r's group and checks that the commit is allowed. It creates the group for a standalone
// consumer.
func (s *shard) groupForCommitLocked(r *CommitRequest) (*groupEntry, error) {
	if r.Generation >= 0 && s.findLocked(r.Key) == nil {
		if r.ClassicOnly {
			return nil, ErrIllegalGeneration
		}
		return nil, ErrGroupNotFound
	}
	// Only the generation identifies a standalone consumer. With the consumer protocol, librdkafka sends a member ID
	// even if it has never joined.
	e, err := s.getOrCreateLocked(r.Key, r.User)
	if err != nil {
		return nil, err
	}
	return e, s.checkCommitLocked(e, r)
}

// queueCommitLocked queues the log record for o, one of the offsets in r.
func (s *shard) queueCommitLocked(e *groupEntry, r *CommitRequest, o *OffsetCommit) {
	ms := s.c.opts.stampMs()
	to := offset{offset: o.Offset, committedAt: ms, leaderEpoch: o.LeaderEpoch}
	switch {
	case r.RetentionMs >= 0:
		to.extra = &offsetExtra{metadata: o.Metadata, expiresAt: ms + min(r.RetentionMs, maxRetentionMs)}
	case o.Metadata != "":
		to.extra = &offsetExtra{metadata: o.Metadata, expiresAt: -1}
	}
	s.supersedeLocked(e.key, TopicPartition{Topic: o.Topic, Partition: o.Partition})
	s.queueOffsetLocked(e, o.Topic, o.Partition, &to)
}

// maxRetentionMs caps the retention that a commit can request at 100 years.
const maxRetentionMs = 36525 * 24 * 60 * 60 * 1000

// Confirm blocks until this node is confirmed as k's coordinator, for at most Options.CommitTimeout. Offsets that are
// read afterwards include every commit that any node acknowledged before the call.
func (c *Coordinator) Confirm(k Key) error {
	result := make(chan error, 1)
	if err := c.visit(shardOf(k), func(s *shard) { s.tx.Confirm(func(err error) { result <- err }) }); err != nil {
		return err
	}
	return clientError(<-result)
}

// Offset returns a group's committed offset for a partition, or false if the group or offset does not exist.
func (c *Coordinator) Offset(k Key, topic ids.TopicID, partition int32) (CommittedOffset, bool, error) {
	var o offset
	found := false
	err := c.visit(shardOf(k), func(s *shard) {
		n, ok := s.topics.index[topic]
		if e := s.findLocked(k); e != nil && ok { // without ok, n is 0, which is the index of another topic
			o, found = e.offsets[newOffsetKey(n, partition)]
		}
	})
	if !found {
		return CommittedOffset{}, false, err
	}
	return o.toCommitted(topic, partition), true, nil
}

func (o *offset) toCommitted(topic ids.TopicID, partition int32) CommittedOffset {
	return CommittedOffset{
		Topic: topic, Partition: partition, Offset: o.offset, LeaderEpoch: o.leaderEpoch, Metadata: o.metadata(),
		CommittedAt: o.committedAt,
	}
}

// AllOffsets returns a group's committed offsets, sorted by topic ID and partition. An unknown group has none.
func (c *Coordinator) AllOffsets(k Key) ([]CommittedOffset, error) {
	var out []CommittedOffset
	err := c.visit(shardOf(k), func(s *shard) {
		if e := s.findLocked(k); e != nil {
			out = make([]CommittedOffset, 0, len(e.offsets))
			for at, o := range e.offsets {
				out = append(out, o.toCommitted(s.topics.id(at), at.partition()))
			}
		}
	})
	slices.SortFunc(out, func(a, b CommittedOffset) int {
		if d := a.Topic.Compare(b.Topic); d != 0 {
			return d
		}
		return cmp.Compare(a.Partition, b.Partition)
	})
	return out, err
}

// DeleteOffsets deletes committed offsets. Deleting a missing offset succeeds.
//
// done receives either a request-level error (ErrGroupNotFound, ErrNonEmptyGroup if the members are not consumers, or
// a write error) or one result per partition. That result is ErrSubscribedToTopic if a member subscribes to the topic
// or the subscriptions cannot be parsed.
func (c *Coordinator) DeleteOffsets(k Key, list []TopicPartition, done func(err error, itemErrs []error)) {
	if err := c.do(k, func(s *shard) error { return s.deleteOffsetsLocked(k, list, done) }); err != nil {
		done(err, nil)
	}
}

// deleteOffsetsLocked queues tombstones for the listed offsets, except those of topics that the group subscribes to.
// If it returns an error, it does not call done.
func (s *shard) deleteOffsetsLocked(k Key, list []TopicPartition, done func(error, []error)) error {
	e := s.findLocked(k)
	if e == nil {
		return ErrGroupNotFound
	}
	if e.share != nil {
		return e.wrongType()
	}
	if err := checkOffsetKeys(k, len(list)); err != nil {
		return err
	}
	subscribed, err := s.subscriptionFilterLocked(e)
	if err != nil {
		return err
	}
	itemErrs := make([]error, len(list))
	pending := s.hasPendingLocked(e) // if so, offsets that are not visible yet also need tombstones
	for i, tp := range list {
		n, known := s.topics.index[tp.Topic]
		_, exists := e.offsets[newOffsetKey(n, tp.Partition)]
		switch {
		case subscribed(tp.Topic):
			itemErrs[i] = ErrSubscribedToTopic
		case known && exists || pending && tp.Partition >= 0:
			// parseKey rejects a negative partition, so its tombstone would make the shard unavailable.
			s.queueOffsetLocked(e, tp.Topic, tp.Partition, nil)
		}
		if itemErrs[i] == nil {
			s.supersedeLocked(k, tp) // or the commit of an open transaction would restore the offset
		}
	}
	s.tx.Reply(func(err error) { done(clientError(err), itemErrs) })
	return nil
}
