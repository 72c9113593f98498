package groups

import (
	"cmp"
	"slices"

	"github.com/felixlog/felix/internal/ids"
)

// consumerType is the protocol type of Kafka consumers. Subscriptions are parsed only for this type.
const consumerType = "consumer"

// List calls yield for each of the tenant's groups that this node coordinates, sorted by ID, until yield returns
// false. If a shard is loading, List yields the other shards' groups and then returns ErrLoading. As in Kafka, a
// shard that failed to load is skipped, so that it does not hide all other groups.
func (c *Coordinator) List(tenant string, incarnation uint64, yield func(Listing) bool) error {
	var all []Listing
	loading := c.eachShard(func(s *shard) {
		for _, e := range s.groups {
			if e.key.Tenant == tenant && e.key.Incarnation == incarnation {
				all = append(all, e.listing())
			}
		}
	})
	slices.SortFunc(all, func(a, b Listing) int { return cmp.Compare(a.Group, b.Group) })
	for _, o := range all {
		if !yield(o) {
			return nil
		}
	}
	if loading {
		return ErrLoading
	}
	return nil
}

func (e *groupEntry) listing() Listing {
	if g := e.assigned(); g != nil {
		t := g.groupType()
		return Listing{Group: e.key.Group, ProtocolType: t.protocolType, State: g.State(), Type: t.name}
	}
	return Listing{Group: e.key.Group, ProtocolType: e.g.protocolType, State: e.g.stateName(), Type: "classic"}
}

// Describe returns a classic group's state and members, or ErrGroupNotFound.
func (c *Coordinator) Describe(k Key) (Description, error) {
	var d Description
	err := c.do(k, func(s *shard) error {
		e := s.findLocked(k)
		if e == nil {
			return ErrGroupNotFound
		}
		if e.assigned() != nil {
			return e.wrongType()
		}
		d = e.g.describe()
		return nil
	})
	return d, err
}

// Delete deletes an empty group and its committed offsets, and calls done once the deletion is committed. It fails
// with ErrGroupNotFound, ErrNonEmptyGroup or a write error. Use ChangeShare for a share group.
func (c *Coordinator) Delete(k Key, done func(error)) {
	err := c.do(k, func(s *shard) error {
		e := s.findLocked(k)
		if e == nil {
			return ErrGroupNotFound
		}
		if !e.empty() {
			return ErrNonEmptyGroup
		}
		if e.share != nil {
			return ErrNotAvailable // it was created or loaded after the caller checked the type, so the client retries
		}
		s.deleteGroupLocked(e)
		s.tx.Reply(func(err error) { done(clientError(err)) })
		return nil
	})
	if err != nil {
		done(err)
	}
}

// subscriptionFilterLocked returns a function that reports whether any member of e subscribes to a topic. If a
// subscription cannot be parsed, the function is true for all topics. It returns ErrNonEmptyGroup if the members are
// not consumers.
func (s *shard) subscriptionFilterLocked(e *groupEntry) (func(ids.TopicID) bool, error) {
	none := func(ids.TopicID) bool { return false }
	if e.empty() {
		return none, nil
	}
	if e.offsetGroup() == nil && e.g.protocolType != consumerType {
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
		return names[topicName(t)]
	}, nil
}
