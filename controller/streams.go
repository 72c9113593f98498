package controller

import (
	"cmp"
	"maps"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// createStreams creates streams atomically. It returns b, or a new builder if it rolled back.
func (s *state) createStreams(b *metadata.Builder, list []metadata.NewStream) (*metadata.Builder, metadata.Result) {
	if n := len(list); n > metadata.MaxCreateStreams {
		return b, errorResult(errcode.InvalidRequest, "request has %d streams; the limit is %d",
			n, metadata.MaxCreateStreams)
	}
	items := make([]metadata.ItemResult, len(list))
	for i := range list {
		items[i] = s.createStream(b, &list[i])
	}
	return s.rollbackOnError(b, items)
}

var errNotAttempted = errcode.New(errcode.OperationNotAttempted,
	"controller: not created because another item in the request failed")

// createStream creates one stream. Like the control API, it checks values, then existence, then state.
func (s *state) createStream(b *metadata.Builder, n *metadata.NewStream) metadata.ItemResult {
	m := b.Current()
	if err := cmp.Or(checkNewStream(n), checkInMemory(n.Durable, n.ReplicationFactor, n.Consistency)); err != nil {
		return metadata.ItemResult{Err: err}
	}
	if m.Namespace(n.Tenant, n.Namespace) == nil {
		return metadata.ItemResult{
			Err: errcode.Newf(errcode.ResourceNotFound, "namespace %s does not exist", n.Namespace),
		}
	}
	if t := m.Topic(n.Tenant, n.Namespace, n.Name); t != nil {
		if !matchesRequest(t, n) {
			return metadata.ItemResult{
				Err: metadata.Conflictf(metadata.ConflictExists,
					"stream %s already exists with a different configuration", t.FullName()),
			}
		}
		return metadata.ItemResult{Topic: t, Unchanged: true}
	}
	if n.ID.IsZero() || m.TopicByID(n.ID) != nil {
		// The proposer generates random IDs, so this is a server bug.
		return metadata.ItemResult{Err: errcode.Newf(errcode.Internal, "topic id %s is in use", n.ID)}
	}
	if err := checkTopicLimit(m); err != nil {
		return metadata.ItemResult{Err: err}
	}
	overrides := map[string]string{}
	n.Retention.Apply(overrides)
	metadata.SetConsistency(overrides, streamConsistency(n.Consistency))
	partitions, err := s.placeStream(m, n)
	if err != nil {
		return metadata.ItemResult{Err: err}
	}
	t := &metadata.Topic{
		ID: n.ID, Tenant: n.Tenant, Namespace: n.Namespace, Name: n.Name, Durable: n.Durable,
		Kind: n.Kind, Delivery: n.Delivery, Routing: n.Routing,
		Overrides: overrides, ReplicationFactor: int(n.ReplicationFactor), Partitions: partitions,
	}
	if err := s.checkPair(nil, t); err != nil {
		return metadata.ItemResult{Err: err}
	}
	t, err = putTopic(b, t)
	return metadata.ItemResult{Topic: t, Err: err}
}

func (s *state) placeStream(m *metadata.Image, n *metadata.NewStream) ([]metadata.Partition, error) {
	if err := s.checkPartitionLimits(m, 0, int(n.Shards)); err != nil {
		return nil, err
	}
	return s.place(m, candidates(m, n.ID, nil), int(n.Shards), int(n.ReplicationFactor))
}

// streamConsistency defaults a native stream's consistency to Leader. The result is stored as an override, so unlike
// a Kafka topic's it never depends on the replication factor.
func streamConsistency(c metadata.Consistency) metadata.Consistency {
	if c == metadata.ConsistencyDefault {
		return metadata.ConsistencyLeader
	}
	return c
}

func checkNewStream(n *metadata.NewStream) error {
	if err := metadata.ValidateName("namespace", n.Namespace); err != nil {
		return err
	}
	if err := metadata.ValidateStreamName(n.Namespace, n.Name); err != nil {
		return err
	}
	switch {
	case n.Shards < 1 || n.Shards > metadata.MaxStreamShards:
		return errcode.Newf(errcode.InvalidPartitions, "shard count must be 1 to %d, got %d",
			metadata.MaxStreamShards, n.Shards)
	case n.ReplicationFactor < 1 || n.ReplicationFactor > metadata.MaxStreamReplicas:
		return errcode.Newf(errcode.InvalidReplicationFactor, "replication factor must be 1 to %d, got %d",
			metadata.MaxStreamReplicas, n.ReplicationFactor)
	case n.Kind > metadata.KindQueue || n.Delivery > metadata.AtMostOnce || n.Routing > metadata.RoutingMurmur2 ||
		n.Consistency > metadata.ConsistencyQuorum:
		return errcode.Newf(errcode.Internal, "stream %.64q has an invalid kind, delivery, routing or consistency",
			n.Name)
	case n.Retention.Ms < 0 || n.Retention.Bytes < 0:
		return errNegativeRetention
	}
	return nil
}

// checkInMemory rejects the guarantees that an in-memory stream or cache cannot give, because it has one copy.
func checkInMemory(durable bool, factor int16, level metadata.Consistency) error {
	replicated := factor > 1 || level == metadata.ConsistencyQuorum
	if durable || !replicated {
		return nil
	}
	return errcode.New(errcode.InvalidRequest, "in-memory streams and caches are not replicated: "+
		"create it with durable set to true, or use one replica and Leader consistency")
}

var errNegativeRetention = errcode.New(errcode.InvalidRequest, "retention limits must be positive")

// matchesRequest reports whether the existing stream t has the settings in n. Routing is compared only if n specifies
// it.
func matchesRequest(t *metadata.Topic, n *metadata.NewStream) bool {
	return !t.Internal && t.Kind == n.Kind && t.Delivery == n.Delivery && t.Durable == n.Durable &&
		len(t.Partitions) == int(n.Shards) && t.ReplicationFactor == int(n.ReplicationFactor) &&
		t.Consistency == streamConsistency(n.Consistency) && t.Retention() == n.Retention &&
		(n.AnyRouting || t.Routing == n.Routing)
}

func (s *state) updateStream(b *metadata.Builder, c *metadata.UpdateStream) metadata.ItemResult {
	t, err := findTopic(b.Current(), &c.Stream)
	if err != nil {
		return metadata.ItemResult{Err: err}
	}
	if c.Durable != nil && *c.Durable != t.Durable {
		return metadata.ItemResult{Err: metadata.Conflictf(metadata.ConflictDurabilityFixed,
			"the durability of stream %s cannot be changed: delete and re-create the stream", t.FullName())}
	}
	if c.Consistency > metadata.ConsistencyQuorum || c.Delivery != nil && *c.Delivery > metadata.AtMostOnce {
		return metadata.ItemResult{Err: errcode.Newf(errcode.Internal, "invalid consistency or delivery")}
	}
	if err := checkInMemory(t.Durable, 1, c.Consistency); err != nil {
		return metadata.ItemResult{Err: err}
	}
	next := *t
	next.Overrides = maps.Clone(t.Overrides)
	if next.Overrides == nil {
		next.Overrides = map[string]string{}
	}
	if c.RetentionMs != nil && *c.RetentionMs < 0 || c.RetentionBytes != nil && *c.RetentionBytes < 0 {
		return metadata.ItemResult{Err: errNegativeRetention}
	}
	c.ApplyRetention(next.Overrides)
	if c.Consistency != metadata.ConsistencyDefault {
		metadata.SetConsistency(next.Overrides, c.Consistency)
	}
	if c.Delivery != nil {
		next.Delivery = *c.Delivery
	}
	factor := cmp.Or(int(c.ReplicationFactor), t.ReplicationFactor)
	if err := raiseFactor(b.Current(), &next, factor); err != nil {
		return metadata.ItemResult{Err: err}
	}
	if maps.Equal(next.Overrides, t.Overrides) && next.Delivery == t.Delivery && factor == t.ReplicationFactor {
		return metadata.ItemResult{Topic: t, Unchanged: true}
	}
	if next.Overrides, err = checkOverrides(next.Overrides); err != nil {
		return metadata.ItemResult{Err: err}
	}
	if err := cmp.Or(checkMirroredConfigs(t, next.Overrides), s.checkPair(t, &next)); err != nil {
		return metadata.ItemResult{Err: err}
	}
	t, err = putTopic(b, &next)
	return metadata.ItemResult{Topic: t, Err: err}
}

func (s *state) deleteNamespace(b *metadata.Builder, c metadata.DeleteNamespace) error {
	if b.Current().Namespace(c.Tenant, c.Name) == nil {
		return errcode.Newf(errcode.ResourceNotFound, "namespace %.64q does not exist", c.Name)
	}
	s.deleteMatchingTopics(b, c.Tenant, func(t *metadata.Topic) bool { return t.Namespace == c.Name })
	deleteCacheTopics(b, s.image.CachesAfter(c.Tenant, c.Name, ""))
	b.DeleteNamespace(c.Tenant, c.Name)
	return nil
}

func (s *state) deleteTenant(b *metadata.Builder, c metadata.DeleteTenant, position uint64) error {
	if b.Current().Tenant(c.Name) == nil {
		return errcode.Newf(errcode.ResourceNotFound, "tenant %.64q does not exist", c.Name)
	}
	s.deleteMatchingTopics(b, c.Name, func(*metadata.Topic) bool { return true })
	deleteCacheTopics(b, cachesOf(s.image, c.Name))
	b.DeleteTenant(c.Name)
	// Advance the incarnation, so that a new tenant with this name does not inherit sessions or groups.
	b.SetLastTenantDeletion(position)
	return nil
}

// deleteMatchingTopics deletes a tenant's topics for which match returns true. It works in name order, so every node
// records the same list of deletions.
func (s *state) deleteMatchingTopics(b *metadata.Builder, tenant string, match func(*metadata.Topic) bool) {
	var deleted []*metadata.Topic
	s.image.TopicsOf(tenant, func(t *metadata.Topic) bool {
		if match(t) {
			b.DeleteTopic(t)
			deleted = append(deleted, t)
		}
		return true
	})
	finishDeletions(b, deleted)
}
