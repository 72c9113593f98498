package groups

import (
	"bytes"
	"time"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// assignedGroup is a consumer, share or Streams group, whose work the coordinator assigns. It is stored as a header and
// one record for each member.
type assignedGroup interface {
	groupType() *groupType
	Size() int
	Bytes() int
	State() string
	MemberIDs() []string
	Deadline() time.Time
	Expire(now time.Time) []roster.Event
	TakeRebalance() roster.Event

	TakeChanges() (header bool, members []string)
	// queueHeaderLocked queues the header, and whatever changes only with it.
	queueHeaderLocked(s *shard, e *groupEntry)
	// encodeMember returns nil for a member that was removed.
	encodeMember(id string) []byte
}

// offsetGroup is an assignedGroup whose members commit offsets. It keeps them when it changes its type.
type offsetGroup interface {
	assignedGroup
	Subscribed() map[string]bool
	CheckEpoch(member string, epoch int32) error
	checkCommit(env *roster.Env, r *CommitRequest) error
	// lastChange returns the group's epoch, and the Unix ms when that began.
	lastChange() (epoch int32, ms int64)
}

// groupType describes one type of assignedGroup.
type groupType struct {
	name, protocolType string // as ListGroups reports them
	recordKind         byte
	errOtherType       error // rejects a request for another type of group
}

var (
	consumerGroups = &groupType{
		"consumer", consumerType, kindConsumer,
		errcode.New(errcode.GroupIDNotFound, "groups: the group uses the consumer protocol"),
	}
	shareGroups = &groupType{
		"share", "share", kindShare, errcode.New(errcode.GroupIDNotFound, "groups: the group is a share group"),
	}
	streamsGroups = &groupType{
		"streams", "streams", kindStreams, errcode.New(errcode.GroupIDNotFound, "groups: the group is a Streams group"),
	}

	errClassicGroup = errcode.New(errcode.GroupIDNotFound, "groups: the group uses the classic protocol")
)

// assigned returns nil for a classic group.
func (e *groupEntry) assigned() assignedGroup {
	if e.share != nil {
		return shareGroup{e.share}
	}
	return e.offsetGroup()
}

// offsetGroup returns nil for a classic group or a share group.
func (e *groupEntry) offsetGroup() offsetGroup {
	switch {
	case e.consumer != nil:
		return consumerGroup{e.consumer}
	case e.streams != nil:
		return streamsGroup{e.streams}
	}
	return nil
}

// wrongType returns the error for a request that is meant for another type of group.
func (e *groupEntry) wrongType() error {
	if g := e.assigned(); g != nil {
		return g.groupType().errOtherType
	}
	return errClassicGroup
}

// checkCommitLocked validates an offset commit to a group of any type.
func (s *shard) checkCommitLocked(e *groupEntry, r *CommitRequest) error {
	switch g := e.offsetGroup(); {
	case g != nil:
		return g.checkCommit(s.c.consumerEnv(e, s.tx.Now()), r)
	case e.share != nil:
		return e.wrongType()
	}
	return e.g.checkCommit(s.tx.Now(), r.MemberID, r.InstanceID, r.Generation)
}

func (r *CommitRequest) partitions() []ids.ShardID {
	partitions := make([]ids.ShardID, len(r.Offsets))
	for i := range r.Offsets {
		partitions[i] = ids.ShardID{Topic: r.Offsets[i].Topic, Partition: r.Offsets[i].Partition}
	}
	return partitions
}

// CheckMemberEpoch validates the member in an OffsetFetch request. Classic and missing groups accept any member.
func (c *Coordinator) CheckMemberEpoch(k Key, member string, epoch int32) error {
	return c.do(k, func(s *shard) error {
		if e := s.findLocked(k); e != nil && e.offsetGroup() != nil {
			return e.offsetGroup().CheckEpoch(member, epoch)
		}
		return nil
	})
}

// appendMemberKey appends the key of a member's record, or of the header if member is "".
func appendMemberKey(dst []byte, kind byte, k Key, member string) []byte {
	return appendBytes(appendGroupID(append(dst, versionOf(k), kind), k), member)
}

// queueMemberLocked queues a record of e's assigned group: a member's, or the header if member is "". A nil value is a
// tombstone. The state machine cannot undo a step, so a rejected write reloads the shard.
func (s *shard) queueMemberLocked(e *groupEntry, member string, value []byte) {
	s.key = appendMemberKey(s.key[:0], e.assigned().groupType().recordKind, e.key, member)
	s.tx.Put(s.key, value)
	s.tx.ReloadIfRejected()
}

// queueChangesLocked queues the records that the last step of e's assigned group has changed.
func (s *shard) queueChangesLocked(e *groupEntry, g assignedGroup) {
	header, members := g.TakeChanges()
	if header {
		s.queueUserLocked(e)
		g.queueHeaderLocked(s, e)
	}
	for _, id := range members {
		s.queueMemberLocked(e, id, g.encodeMember(id))
	}
}

// dropAssignedLocked deletes e's assigned group, if it has one, and keeps its offsets.
func (s *shard) dropAssignedLocked(e *groupEntry) {
	g := e.assigned()
	if g == nil {
		return
	}
	for _, id := range append(g.MemberIDs(), "") {
		s.queueMemberLocked(e, id, nil)
	}
	if e.streams != nil {
		s.tx.Put(encodeTopologyKey(e.key), nil)
	}
	e.consumer, e.share, e.streams = nil, nil, nil
}

// vacateLocked deletes e's group of any type, and keeps its offsets. The caller must then set the group that replaces
// it, so that both changes are in one batch.
func (s *shard) vacateLocked(e *groupEntry) {
	var fx effects
	// Nothing else would respond to the classic group's pending joins and syncs.
	e.g.abort(ErrRebalanceInProgress, &fx)
	s.respondLocked(fx.responses)
	if e.hasRecord {
		s.tx.Put(appendGroupKey(nil, e.key), nil)
	}
	e.g, e.hasRecord = newGroup(e.key, &e.limits), false
	s.dropAssignedLocked(e)
}

// replayedRecords holds the latest records of an assigned group until Start decodes them, by kind.
type replayedRecords map[byte]memberRecords

// memberRecords holds records by member ID. A header or a topology has the ID "".
type memberRecords map[string][]byte

func (r *replayedRecords) replay(kind byte, member string, value []byte) {
	if value == nil {
		if delete((*r)[kind], member); len((*r)[kind]) == 0 {
			delete(*r, kind)
		}
		return
	}
	if *r == nil {
		*r = replayedRecords{}
	}
	if (*r)[kind] == nil {
		(*r)[kind] = memberRecords{}
	}
	(*r)[kind][member] = bytes.Clone(value)
}

// parseMembers decodes all records but the header.
func (r memberRecords) parseMembers[M any](parse func(id string, value []byte) (M, error)) (members []M, _ error) {
	for id, value := range r {
		if id == "" {
			continue
		}
		m, err := parse(id, value)
		if err != nil {
			return nil, err
		}
		members = append(members, m)
	}
	return members, nil
}
