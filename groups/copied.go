package groups

import (
	"maps"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// Each offset that a mirror has stored is marked as copied. A local commit replaces it with an ordinary one, which a
// mirror never changes. See "Source snapshots" in docs/design/mirrors.md.

// CopyRequest holds what a mirror has read about one group from another cluster.
type CopyRequest struct {
	Key
	Offsets []OffsetCommit
	// Complete lists the topics for which Offsets has all that the group has there. The other copied offsets of these
	// topics are deleted, unless the group has had a member here.
	Complete []ids.TopicID
}

// CopyResult describes a group after CopyOffsets.
type CopyResult struct {
	Followed int // offsets of the request that are now stored
	Kept     int // those that a local commit has replaced with another
	// HasMembers is set if the group has members here.
	HasMembers bool
}

// CopyOffsets stores the offsets of r that no local client has committed, and blocks until they are committed. They
// have no leader epoch, because the source's epochs mean nothing here. Its errors are those of Commit.
func (c *Coordinator) CopyOffsets(r *CopyRequest) (res CopyResult, _ error) {
	result := make(chan error, 1)
	if err := c.do(r.Key, func(s *shard) (err error) {
		if res, err = s.copyOffsetsLocked(r); err == nil {
			s.tx.Reply(func(err error) { result <- err })
		}
		return err
	}); err != nil {
		return res, err
	}
	return res, clientError(<-result)
}

func (s *shard) copyOffsetsLocked(r *CopyRequest) (res CopyResult, _ error) {
	e := s.findLocked(r.Key)
	if e != nil && e.share != nil {
		if len(r.Offsets) == 0 {
			return res, nil
		}
		return res, e.wrongType()
	}
	res.HasMembers = e != nil && !e.empty()
	latest := s.latestOffsetsLocked(e)
	commit := &CommitRequest{Key: r.Key, RetentionMs: -1}
	read := make(map[offsetKey]bool, len(r.Offsets))
	for _, o := range r.Offsets {
		if len(o.Metadata) > s.c.opts.OffsetMetadataMax {
			o.Metadata = "" // the position matters more
		}
		at := newOffsetKey(s.topics.intern(o.Topic), o.Partition)
		read[at] = true
		switch old, exists := latest[at]; {
		case exists && old.offset == o.Offset && (!old.copied || old.metadata() == o.Metadata):
			res.Followed++
		case exists && !old.copied, s.hasTxnOffsetLocked(r.Key, o.Topic, o.Partition):
			// A local consumer has moved on from its own position, or is about to.
			res.Kept++
		default:
			res.Followed++
			commit.Offsets = append(commit.Offsets, o)
		}
	}
	e, err := s.queueCopiedLocked(e, commit)
	if err == nil && e != nil && !e.hasHadMembers() {
		s.deleteCopiedLocked(e, latest, read, r.Complete)
	}
	return res, err
}

// queueCopiedLocked queues the offsets of r as copied ones. It creates the group if e is nil and there are any.
func (s *shard) queueCopiedLocked(e *groupEntry, r *CommitRequest) (*groupEntry, error) {
	if len(r.Offsets) == 0 {
		return e, nil
	}
	if err := s.admitCommitLocked(r); err != nil {
		return nil, err
	}
	if err := checkCommitKeys(e, r); err != nil {
		return nil, err
	}
	e, err := s.getOrCreateLocked(r.Key, "")
	if err != nil {
		return nil, err
	}
	if !s.commitFitsLocked(e, r) {
		s.applyEffectsLocked(e, &effects{}) // remove the group if it was just created
		return nil, ErrOffsetMemoryFull
	}
	for _, in := range r.Offsets {
		o := offset{offset: in.Offset, committedAt: s.c.opts.stampMs(), leaderEpoch: -1, copied: true}
		o.setExtra([]byte(in.Metadata), -1)
		s.queueOffsetLocked(e, in.Topic, in.Partition, &o)
	}
	return e, nil
}

// deleteCopiedLocked deletes the copied offsets of the complete topics that were not read, and the group if nothing is
// left.
func (s *shard) deleteCopiedLocked(
	e *groupEntry, latest map[offsetKey]offset, read map[offsetKey]bool, complete []ids.TopicID,
) {
	var deleted []offsetKey
	for at, o := range latest {
		if o.copied && !read[at] && slices.Contains(complete, s.topics.id(at)) {
			deleted = append(deleted, at)
		}
	}
	nothingLeft := len(deleted) == len(latest) && len(read) == 0 && s.txns.offsets[e.key] == nil
	if len(deleted) > 0 && nothingLeft {
		s.deleteGroupLocked(e)
		return
	}
	s.queueTombstonesLocked(e, deleted)
}

// hasHadMembers reports whether a consumer has joined the group. It may have started from a copied offset without
// having committed one yet.
func (e *groupEntry) hasHadMembers() bool { return e.hasRecord || e.assigned() != nil || !e.idle() }

// latestOffsetsLocked returns the offsets that e, which may be nil, has once its pending records are committed. The
// caller must not modify the result.
func (s *shard) latestOffsetsLocked(e *groupEntry) map[offsetKey]offset {
	if e == nil {
		return nil
	}
	if !s.hasPendingLocked(e) {
		return e.offsets
	}
	latest := map[offsetKey]offset{}
	maps.Copy(latest, e.offsets)
	for r := range s.tx.PendingFrom(0) {
		k, err := parseKey(r.Key)
		if err != nil || k.kind != kindOffset || string(k.groupID) != e.id {
			continue
		}
		at := newOffsetKey(s.topics.intern(k.topic), k.partition)
		if r.Value == nil {
			delete(latest, at)
		} else {
			latest[at], _ = parseOffsetValue(r.Value) // this shard has encoded it
		}
	}
	return latest
}

func (s *shard) hasTxnOffsetLocked(k Key, topic ids.TopicID, partition int32) bool {
	return len(s.txns.offsets[k][TopicPartition{Topic: topic, Partition: partition}]) > 0
}

// WaitError means that a client must wait for a mirror to copy its group's offsets. Its kind is CoordinatorLoading.
type WaitError struct {
	Mirror string
	Since  time.Time // when the wait began; zero if it is not recorded
}

// Error implements error.
func (e *WaitError) Error() string { return e.Unwrap().Error() }

// Unwrap returns the error that clients see.
func (e *WaitError) Unwrap() error {
	return errcode.Newf(errcode.CoordinatorLoading,
		"the group waits for mirror %[1]s to copy its offsets: see felixctl mirror describe %[1]s", e.Mirror)
}

// AdmitFetch returns the error of Options.Admit unless the group's offsets for all the given partitions of t were
// committed locally. Call it before reading them for a client. A consumer could otherwise start from an outdated
// offset, or from none.
func (c *Coordinator) AdmitFetch(k Key, t *metadata.Topic, partitions []int32, client string) error {
	if c.opts.Admit == nil || t.Mirror == nil {
		return nil
	}
	allLocal, hasOffset := true, false
	err := c.do(k, func(s *shard) error {
		e := s.findLocked(k)
		topic, known := s.topics.index[t.ID]
		for _, p := range partitions {
			local := false
			if e != nil && known {
				o, exists := e.offsets[newOffsetKey(topic, p)]
				local = exists && !o.copied
			}
			allLocal = allLocal && (local || !t.WasCopied(p))
		}
		for p := int32(0); e != nil && known && !hasOffset && t.WasCopied(p); p++ {
			_, hasOffset = e.offsets[newOffsetKey(topic, p)]
		}
		return nil
	})
	if err != nil || allLocal {
		return err
	}
	return c.opts.Admit(t.ID, k.Group, client, hasOffset)
}

// AdmitMissing is like AdmitFetch, for the name of a topic that does not exist. A mirror may be about to create it.
func (c *Coordinator) AdmitMissing(k Key, topic string) error {
	if c.opts.AdmitMissing == nil {
		return nil
	}
	return c.opts.AdmitMissing(k.Tenant, topic, k.Group)
}

// CopiedGroup is a group with positions that a mirror has stored.
type CopiedGroup struct {
	Name   string
	Share  bool
	Topics []ids.TopicID
	// Queues lists the topics that have a copied queue of this name. A coordinator does not know them.
	Queues []ids.TopicID
}

// CopiedGroups returns the tenant's groups on this node that have copied offsets, and the share groups that may have
// nothing else. If a shard is loading, it returns those of the others and ErrLoading.
func (c *Coordinator) CopiedGroups(tenant string, incarnation uint64) (list []CopiedGroup, _ error) {
	loading := c.eachShard(func(s *shard) {
		for _, e := range s.groups {
			switch {
			case e.key.Tenant != tenant || e.key.Incarnation != incarnation:
			case e.share != nil && e.share.Epoch == 0: // no member has joined
				list = append(list, CopiedGroup{Name: e.key.Group, Share: true, Topics: e.share.Used})
			case e.copiedOffsets > 0:
				topics := map[ids.TopicID]bool{}
				for at, o := range e.offsets {
					if o.copied {
						topics[s.topics.id(at)] = true
					}
				}
				list = append(list, CopiedGroup{Name: e.key.Group, Topics: slices.Collect(maps.Keys(topics))})
			}
		}
	})
	if loading {
		return list, ErrLoading
	}
	return list, nil
}

// copiedSince returns the time from which the retention of a copied offset counts, in Unix milliseconds. It returns
// false while the topic's mirror exists, because the group's consumers may move here at any time.
func copiedSince(t *metadata.Topic) (ms int64, expires bool) {
	if t == nil || t.Mirror == nil {
		return 0, true
	}
	return t.Mirror.DetachedMs, t.Mirror.Name == ""
}
