package groups

import (
	"cmp"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/ids"
)

// consumerType is the protocol type of Kafka consumers. Subscriptions are parsed only for this type.
const consumerType = "consumer"

// List calls yield for each of the tenant's groups that this node coordinates, sorted by ID, until yield returns
// false. If a shard is loading or has failed, List yields the other shards' groups and then returns ErrLoading or
// ErrNotAvailable.
func (c *Coordinator) List(tenant string, incarnation uint64, yield func(Listing) bool) error {
	var all []Listing
	var incomplete error
	for _, s := range c.shards {
		s.mu.Lock()
		switch s.state {
		case shardLoading, shardFailed:
			incomplete = stateErrors[s.state]
		case shardReady:
			for _, e := range s.groups {
				if e.key.Tenant == tenant && e.key.Incarnation == incarnation {
					all = append(all, Listing{
						Group: e.key.Group, ProtocolType: e.g.protocolType, State: e.g.stateName(), Type: "classic",
					})
				}
			}
		case shardNotLeader, shardDraining, shardClosed:
		}
		s.mu.Unlock()
	}
	slices.SortFunc(all, func(a, b Listing) int { return cmp.Compare(a.Group, b.Group) })
	for _, o := range all {
		if !yield(o) {
			return nil
		}
	}
	return incomplete
}

// Describe returns a group's state and members, or ErrGroupNotFound.
func (c *Coordinator) Describe(k Key) (Description, error) {
	s := c.shardFor(k)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.checkReadyLocked(); err != nil {
		return Description{}, err
	}
	e := s.findLocked(k)
	if e == nil {
		return Description{}, ErrGroupNotFound
	}
	return e.g.describe(), nil
}

// Delete deletes an empty group and its committed offsets, and calls done once the deletion is committed. It fails
// with ErrGroupNotFound, ErrNonEmptyGroup or a write error.
func (c *Coordinator) Delete(k Key, done func(error)) {
	var out outbox
	s := c.shardFor(k)
	s.mu.Lock()
	queued, err := s.deleteLocked(k, done, &out)
	s.mu.Unlock()
	out.send()
	if !queued {
		done(err)
		return
	}
	s.flush()
}

func (s *shard) deleteLocked(k Key, done func(error), out *outbox) (queued bool, err error) {
	if err := s.checkReadyLocked(); err != nil {
		return false, err
	}
	e := s.findLocked(k)
	if e == nil {
		return false, ErrGroupNotFound
	}
	if e.g.state != stateEmpty {
		return false, ErrNonEmptyGroup
	}
	if !e.hasRecord && e.pendingChanges == 0 && len(e.offsets) == 0 {
		e.g.abort(ErrNotCoordinator, &out.fx) // discard pending member IDs
		s.removeLocked(e)
		return false, nil
	}
	b := s.tombstoneGroupLocked(e, s.c.now(), out)
	b.waiters = append(b.waiters, batchWaiter{done: done})
	return true, nil
}

// tombstoneGroupLocked removes a group from memory and queues tombstones for its metadata and all its offsets in one
// batch.
func (s *shard) tombstoneGroupLocked(e *groupEntry, now time.Time, out *outbox) *batch {
	n := len(e.offsets) + e.pendingChanges + 1
	b := s.batchWithCapacityLocked(n * (offsetRecordBytes + len(e.id)))
	for at := range e.offsets {
		s.queueChangeLocked(b, now, offsetChange{e: e, key: at, deleted: true})
	}
	for at := range s.pendingOffsetsLocked(e) {
		if _, ok := e.offsets[at]; !ok {
			s.queueChangeLocked(b, now, offsetChange{e: e, key: at, deleted: true})
		}
	}
	if e.hasRecord {
		s.key = appendGroupKey(s.key[:0], e.key)
		s.addRecordLocked(b, now, s.key, nil)
	}
	b.deletesGroup = true
	e.g.abort(ErrNotCoordinator, &out.fx)
	out.fx.persist = false
	s.removeLocked(e)
	return b
}

// pendingOffsetsLocked returns the partitions for which e has an offset commit queued or in flight.
func (s *shard) pendingOffsetsLocked(e *groupEntry) map[offsetKey]bool {
	if e.pendingChanges == 0 {
		return nil
	}
	found := map[offsetKey]bool{}
	all := s.queue
	if s.inFlight != nil {
		all = append([]*batch{s.inFlight}, all...)
	}
	for _, b := range all {
		for i := range b.changes {
			if ch := &b.changes[i]; ch.e == e && !ch.deleted {
				found[ch.key] = true
			}
		}
	}
	return found
}

// subscriptionFilterLocked returns a function that reports whether any member of e subscribes to a topic. If a
// subscription cannot be parsed, the function is true for all topics. It returns ErrNonEmptyGroup if the members are
// not consumers.
func (s *shard) subscriptionFilterLocked(e *groupEntry) (func(ids.TopicID) bool, error) {
	none := func(ids.TopicID) bool { return false }
	if e.g.state == stateEmpty {
		return none, nil
	}
	if e.g.protocolType != consumerType {
		return nil, ErrNonEmptyGroup
	}
	names, ok := e.subscriptions()
	if !ok {
		return func(ids.TopicID) bool { return true }, nil
	}
	img := s.c.opts.Image()
	return func(id ids.TopicID) bool {
		t := img.TopicByID(id)
		if t == nil {
			return false
		}
		return names[s.c.topicName(t)]
	}, nil
}
