package controller

import (
	"cmp"
	"maps"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// createStreams creates streams atomically. It returns b, or a new builder if it rolled back.
func (s *state) createStreams(b *cluster.Builder, list []cluster.NewStream) (*cluster.Builder, cluster.Result) {
	if n := len(list); n > cluster.MaxCreateStreams {
		return b, errorResult(errcode.InvalidRequest, "request has %d streams; the limit is %d",
			n, cluster.MaxCreateStreams)
	}
	items := make([]cluster.ItemResult, len(list))
	for i := range list {
		items[i] = s.createStream(b, &list[i])
	}
	return s.rollbackOnError(b, items)
}

var errNotAttempted = errcode.New(errcode.OperationNotAttempted,
	"controller: not created because another item in the request failed")

// createStream creates one stream. Like the control API, it checks values, then existence, then state.
func (s *state) createStream(b *cluster.Builder, n *cluster.NewStream) cluster.ItemResult {
	m := b.Current()
	if err := cmp.Or(checkNewStream(n), checkInMemory(m, n.Durable, n.ReplicationFactor, n.Consistency)); err != nil {
		return cluster.ItemResult{Err: err}
	}
	if m.Namespace(n.Tenant, n.Namespace) == nil {
		return cluster.ItemResult{
			Err: errcode.Newf(errcode.ResourceNotFound, "namespace %s does not exist", n.Namespace),
		}
	}
	if t := m.Topic(n.Tenant, n.Namespace, n.Name); t != nil {
		if !matchesRequest(t, n) {
			return cluster.ItemResult{
				Err: cluster.Conflictf(cluster.ConflictExists,
					"stream %s already exists with a different configuration", t.FullName()),
			}
		}
		return cluster.ItemResult{Topic: t, Unchanged: true}
	}
	if n.ID.IsZero() || m.TopicByID(n.ID) != nil {
		// The proposer generates random IDs, so this is a server bug.
		return cluster.ItemResult{Err: errcode.Newf(errcode.Internal, "topic id %s is in use", n.ID)}
	}
	if err := checkTopicLimit(m); err != nil {
		return cluster.ItemResult{Err: err}
	}
	overrides := map[string]string{}
	n.Retention.Apply(overrides)
	cluster.SetConsistency(overrides, streamConsistency(n.Consistency))
	partitions, err := s.placeStream(m, n)
	if err != nil {
		return cluster.ItemResult{Err: err}
	}
	t, err := putTopic(b, &cluster.Topic{
		ID: n.ID, Tenant: n.Tenant, Namespace: n.Namespace, Name: n.Name, Durable: n.Durable,
		Kind: n.Kind, Delivery: n.Delivery, Routing: n.Routing, Region: n.Region,
		Overrides: overrides, ReplicationFactor: int(n.ReplicationFactor), Partitions: partitions,
	})
	return cluster.ItemResult{Topic: t, Err: err}
}

func (s *state) placeStream(m *cluster.Image, n *cluster.NewStream) ([]cluster.Partition, error) {
	if err := checkPartitionLimits(m, 0, int(n.Shards)); err != nil {
		return nil, err
	}
	brokers, factor := candidates(m, n.ID, nil), int(n.ReplicationFactor)
	if !n.Durable && factor <= len(brokers) {
		factor = 1 // only in a legacy entry; see checkInMemory
	}
	return s.place(m, brokers, int(n.Shards), factor)
}

// streamConsistency defaults a native stream's consistency to Leader. The result is stored as an override, so unlike
// a Kafka topic's it never depends on the replication factor.
func streamConsistency(c cluster.Consistency) cluster.Consistency {
	if c == cluster.ConsistencyDefault {
		return cluster.ConsistencyLeader
	}
	return c
}

func checkNewStream(n *cluster.NewStream) error {
	if err := cluster.ValidateName("namespace", n.Namespace); err != nil {
		return err
	}
	if err := cluster.ValidateStreamName(n.Namespace, n.Name); err != nil {
		return err
	}
	switch {
	case n.Shards < 1 || n.Shards > cluster.MaxStreamShards:
		return errcode.Newf(errcode.InvalidPartitions, "shard count must be 1 to %d, got %d",
			cluster.MaxStreamShards, n.Shards)
	case n.ReplicationFactor < 1 || n.ReplicationFactor > cluster.MaxStreamReplicas:
		return errcode.Newf(errcode.InvalidReplicationFactor, "replication factor must be 1 to %d, got %d",
			cluster.MaxStreamReplicas, n.ReplicationFactor)
	case len(n.Region) > cluster.MaxNameLength:
		return errcode.Newf(errcode.InvalidRequest, "region name exceeds %d bytes", cluster.MaxNameLength)
	case n.Kind > cluster.KindQueue || n.Delivery > cluster.AtMostOnce || n.Routing > cluster.RoutingJumpHash ||
		n.Consistency > cluster.ConsistencyQuorum:
		return errcode.Newf(errcode.Internal, "stream %.64q has an invalid kind, delivery, routing or consistency",
			n.Name)
	}
	return checkRetention(n.Retention)
}

// checkInMemory rejects the guarantees that an in-memory stream or cache cannot give, because it has one copy.
func checkInMemory(m *cluster.Image, durable bool, factor int16, level cluster.Consistency) error {
	replicated := factor > 1 || level == cluster.ConsistencyQuorum
	if durable || !replicated || m.MetadataVersion() == cluster.MetadataLegacy {
		return nil
	}
	return errcode.New(errcode.InvalidRequest, "in-memory streams and caches are not replicated: "+
		"create it with durable set to true, or use one replica and Leader consistency")
}

func checkRetention(r cluster.Retention) error {
	if r.Ms < 0 || r.Bytes < 0 {
		return errcode.Newf(errcode.InvalidRequest, "retention limits must be positive")
	}
	return nil
}

// matchesRequest reports whether the existing stream t has the settings in n. Routing is compared only if n specifies
// it.
func matchesRequest(t *cluster.Topic, n *cluster.NewStream) bool {
	return !t.Internal && t.Kind == n.Kind && t.Delivery == n.Delivery && t.Durable == n.Durable &&
		t.Region == n.Region &&
		len(t.Partitions) == int(n.Shards) && t.ReplicationFactor == int(n.ReplicationFactor) &&
		t.Consistency == streamConsistency(n.Consistency) && t.Retention() == n.Retention &&
		(n.AnyRouting || t.Routing == n.Routing)
}

func updateStream(b *cluster.Builder, c *cluster.UpdateStream) cluster.ItemResult {
	t, err := findTopic(b.Current(), &c.Stream)
	if err != nil {
		return cluster.ItemResult{Err: err}
	}
	if c.Durable != nil && *c.Durable != t.Durable {
		return cluster.ItemResult{Err: cluster.Conflictf(cluster.ConflictDurabilityFixed,
			"the durability of stream %s cannot be changed: delete and re-create the stream", t.FullName())}
	}
	if c.Consistency > cluster.ConsistencyQuorum || c.Delivery != nil && *c.Delivery > cluster.AtMostOnce {
		return cluster.ItemResult{Err: errcode.Newf(errcode.Internal, "invalid consistency or delivery")}
	}
	if err := checkInMemory(b.Current(), t.Durable, 1, c.Consistency); err != nil {
		return cluster.ItemResult{Err: err}
	}
	next := *t
	next.Overrides = maps.Clone(t.Overrides)
	if next.Overrides == nil {
		next.Overrides = map[string]string{}
	}
	if c.Retention != nil {
		if err := checkRetention(*c.Retention); err != nil {
			return cluster.ItemResult{Err: err}
		}
	}
	c.ApplyRetention(next.Overrides)
	if c.Consistency != cluster.ConsistencyDefault {
		cluster.SetConsistency(next.Overrides, c.Consistency)
	}
	if c.Delivery != nil {
		next.Delivery = *c.Delivery
	}
	factor := cmp.Or(int(c.ReplicationFactor), t.ReplicationFactor)
	if err := raiseFactor(b.Current(), &next, factor); err != nil {
		return cluster.ItemResult{Err: err}
	}
	if maps.Equal(next.Overrides, t.Overrides) && next.Delivery == t.Delivery && factor == t.ReplicationFactor {
		return cluster.ItemResult{Topic: t, Unchanged: true}
	}
	if next.Overrides, err = checkOverrides(next.Overrides); err != nil {
		return cluster.ItemResult{Err: err}
	}
	t, err = putTopic(b, &next)
	return cluster.ItemResult{Topic: t, Err: err}
}

func (s *state) deleteNamespace(b *cluster.Builder, c cluster.DeleteNamespace) error {
	if b.Current().Namespace(c.Tenant, c.Name) == nil {
		return errcode.Newf(errcode.ResourceNotFound, "namespace %.64q does not exist", c.Name)
	}
	s.deleteMatchingTopics(b, c.Tenant, func(t *cluster.Topic) bool { return t.Namespace == c.Name })
	deleteCacheTopics(b, s.image.CachesAfter(c.Tenant, c.Name, ""))
	b.DeleteNamespace(c.Tenant, c.Name)
	return nil
}

func (s *state) deleteTenant(b *cluster.Builder, c cluster.DeleteTenant, position uint64) error {
	if b.Current().Tenant(c.Name) == nil {
		return errcode.Newf(errcode.ResourceNotFound, "tenant %.64q does not exist", c.Name)
	}
	s.deleteMatchingTopics(b, c.Name, func(*cluster.Topic) bool { return true })
	deleteCacheTopics(b, cachesOf(s.image, c.Name))
	b.DeleteTenant(c.Name)
	// Advance the incarnation, so that a new tenant with this name does not inherit sessions or groups.
	b.SetLastTenantDeletion(position)
	return nil
}

// deleteMatchingTopics deletes a tenant's topics for which match returns true. It works in name order, so every node
// records the same list of deletions.
func (s *state) deleteMatchingTopics(b *cluster.Builder, tenant string, match func(*cluster.Topic) bool) {
	var deleted []ids.TopicID
	s.image.TopicsOf(tenant, func(t *cluster.Topic) bool {
		if match(t) {
			b.DeleteTopic(t)
			deleted = append(deleted, t.ID)
		}
		return true
	})
	if len(deleted) > 0 {
		b.RecordDeletions(deleted)
	}
}
