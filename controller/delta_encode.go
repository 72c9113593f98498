package controller

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// newDelta returns the changes that turn from into to. If from is nil, it returns a full delta.
func newDelta(from, to *metadata.Image) *metadatapb.Delta {
	full := from == nil
	if full {
		from = metadata.NewImage(to.NodeDefaults())
	}
	put, removed := metadata.DiffResources(from, to)
	d := &metadatapb.Delta{
		MetadataVersion:    uint32(to.MetadataVersion()),
		Features:           uint32(to.Features()),
		Full:               full,
		ClusterId:          to.ClusterID(),
		NextBroker:         int32(to.NextBroker()),
		NextProducerId:     to.NextProducerID(),
		LastTenantDeletion: to.LastTenantDeletion(),
		PlacementPaused:    to.PlacementPaused(),
		Rebalance:          uint32(to.MoveControl().Rebalance),
		MoveBytesPerSecond: to.MoveControl().BytesPerSecond,
		CopiesPaused:       to.MoveControl().CopiesPaused,
		TopicDefaults:      to.TopicDefaults(),

		Nodes:           convert(put.Nodes, encodeNode),
		Tenants:         convert(put.Tenants, encodeTenant),
		Namespaces:      convert(put.Namespaces, encodeNamespace),
		Caches:          convert(put.Caches, encodeCache),
		Quotas:          convert(put.Quotas, encodeQuota),
		Policies:        convert(put.Policies, encodePolicy),
		Groupings:       convert(put.Groupings, encodeGrouping),
		TopicTombstones: convert(newTombstones(from.Deleted(), to.Deleted()), encodeID),

		RemovedTenants:    convert(removed.Tenants, func(t *metadata.Tenant) string { return t.Name }),
		RemovedNamespaces: convert(removed.Namespaces, encodeNamespace),
		RemovedTopics:     convert(removed.Topics, func(t *metadata.Topic) []byte { return encodeID(t.ID) }),
		RemovedCaches:     convert(removed.Caches, encodeCache),
		RemovedQuotas:     convert(removed.Quotas, encodeQuota),
		RemovedPolicies:   convert(removed.Policies, encodePolicy),
		RemovedGroupings:  convert(removed.Groupings, encodeGrouping),
	}
	addIdentities(d, &put, &removed)
	addShelfTime(d, from, to)
	d.GroupConfigs = convert(put.GroupConfigs, encodeGroupConfig)
	d.RemovedGroupConfigs = convert(removed.GroupConfigs, encodeGroupConfig)
	d.Mirrors = convert(put.Mirrors, encodeMirror)
	d.RemovedMirrors = convert(removed.Mirrors, func(m *metadata.Mirror) string { return m.Name })
	if !from.Tiering().Equal(to.Tiering()) {
		d.Tiering = encodeTiering(to.Tiering())
	}
	for _, t := range put.Topics {
		addTopic(d, from.TopicByID(t.ID), t)
	}
	return d
}

// addTopic adds t to d, or only its changed partitions if its other stored fields equal those of old.
func addTopic(d *metadatapb.Delta, old, t *metadata.Topic) {
	next := encodeTopicSettings(t)
	if old == nil || len(old.Partitions) != len(t.Partitions) || !proto.Equal(encodeTopicSettings(old), next) {
		next.Partitions = convert(t.Partitions, encodePartition)
		d.Topics = append(d.Topics, next)
		return
	}
	metadata.DiffPartitions(old, t, func(i int32) {
		d.PartitionUpdates = append(d.PartitionUpdates,
			&metadatapb.PartitionUpdate{Topic: next.Id, Index: i, Partition: encodePartition(t.Partitions[i])})
	})
}

// newTombstones compares two versions of the list of deleted topic IDs and returns the IDs that the newer one added.
// The list is a FIFO queue, so the newer version may lack the oldest IDs.
func newTombstones(from, to []ids.TopicID) []ids.TopicID {
	for !slices.Equal(from, to[:len(from)]) {
		from = from[1:]
	}
	return to[len(from):]
}

// convert applies f to each element of list. It returns nil for an empty list.
func convert[A, B any](list []A, f func(A) B) []B {
	out := slices.Grow([]B(nil), len(list))
	for _, v := range list {
		out = append(out, f(v))
	}
	return out
}

func encodeID(id ids.TopicID) []byte { return id[:] }

func encodeNode(n metadata.Node) *metadatapb.Node {
	return &metadatapb.Node{
		Id: string(n.ID), Broker: int32(n.Broker), KafkaHost: n.KafkaHost, KafkaPort: n.KafkaPort, Rack: n.Rack,
		Incarnation: n.Incarnation, Live: n.Live, MaxMetadataVersion: uint32(n.MaxMetadataVersion),
		PeerAddr: n.PeerAddr, NativeAddr: n.NativeAddr, Directory: n.Directory, Process: n.Process,
		ExpiryNanos: int64(n.Expiry), LeaseReads: n.LeaseReads, KafkaListeners: string(n.KafkaListeners),
		Unreachable: n.Unreachable, Stopping: n.Stopping, Removed: n.Removed, LiveChanged: n.LiveChanged,
		Draining: n.Draining, SendRate: n.SendRate, ReceiveRate: n.ReceiveRate,
		RetentionMs: n.Settings.RetentionMs, RetentionBytes: n.Settings.RetentionBytes,
		OffsetRetentionMs: n.Settings.OffsetRetentionMs, DiskLevel: uint32(n.DiskLevel),
	}
}

func encodeTenant(t *metadata.Tenant) *metadatapb.Tenant {
	return &metadatapb.Tenant{
		Name: t.Name, DisplayName: t.DisplayName, Incarnation: t.Incarnation, Bootstrapped: t.Bootstrapped,
		AdminCreated: t.AdminCreated, Issuers: convert(t.Issuers, encodeIssuer), Quota: encodeLimits(t.Quota),
		KeyPairSeed: t.KeyPairSeed,
		Keys: convert(t.Keys, func(k metadata.SigningKey) *metadatapb.SigningKey {
			if k.Seed == nil {
				return &metadatapb.SigningKey{Id: k.ID, Public: k.Public, State: uint32(k.State)}
			}
			return &metadatapb.SigningKey{Id: k.ID, Seed: k.Seed, State: uint32(k.State)}
		}),
	}
}

func encodeNamespace(n *metadata.Namespace) *metadatapb.Namespace {
	return &metadatapb.Namespace{
		Tenant: n.Tenant, Name: n.Name, DisplayName: n.DisplayName, Quota: encodeLimits(n.Quota), Owner: n.Owner,
	}
}

func encodeTopicSettings(t *metadata.Topic) *metadatapb.Topic {
	return &metadatapb.Topic{
		Id: t.ID[:], Tenant: t.Tenant, Namespace: t.Namespace, Name: t.Name,
		Durable: t.Durable, KafkaSemantics: t.KafkaSemantics, Internal: t.Internal,
		ReplicationFactor: int32(t.ReplicationFactor), Consistency: uint32(t.Consistency), Reported: t.Reported,
		Kind: uint32(t.Kind), Delivery: uint32(t.Delivery), Routing: uint32(t.Routing),
		Overrides: t.Overrides, Owner: t.Owner, Mirror: encodeMirroredTopic(t.Mirror), TierGeneration: t.TierGeneration,
		HasCommits: t.HasCommits, BeganWithCommit: t.BeganWithCommit, BeganWithEvents: t.BeganWithEvents,
		DelayedUntilMs: t.DelayedUntilMs,
		Growths: convert(t.Growths, func(g metadata.Growth) *metadatapb.Growth {
			return &metadatapb.Growth{FirstCount: g.FirstCount, LastCount: g.LastCount, AtMs: g.AtMs}
		}),
	}
}

func encodePartition(p metadata.Partition) *metadatapb.Partition {
	var origin []ids.BrokerID
	if p.Moving() {
		origin = p.Transient.Origin
	}
	// The values of a released enumeration are fixed, so MoveDisk has a field of its own.
	reason, freesDisk := p.MoveReason(), p.MoveReason() == metadata.MoveDisk
	if freesDisk {
		reason = metadata.MoveBalance
	}
	return &metadatapb.Partition{
		Leader: int32(p.Leader), Epoch: int32(p.Epoch),
		TermStart: int32(p.TermStart), Version: p.Version, Tier: encodeTier(p.Tier),
		Origin: encodeBrokers(origin), MoveReason: uint32(reason), FreesDisk: freesDisk, Pinned: p.Pinned(),
		Replicas: encodeBrokers(p.Replicas), Target: encodeBrokers(p.Target()), Lagging: encodeBrokers(p.Lagging()),
		Withdrawn: encodeBrokers(p.Withdrawn()), Recovering: encodeBrokers(p.Recovering()),
		FormerConsistency: uint32(p.Former()), LeaderComplete: p.LeaderComplete(), Abandoned: encodeBrokers(p.Abandoned()),
		Replaced: convert(p.Replaced(), func(r metadata.Replacement) *metadatapb.Replacement {
			return &metadatapb.Replacement{Broker: int32(r.Broker), Directory: r.Directory, Incarnation: r.Incarnation}
		}),
	}
}

func encodeBrokers(set []ids.BrokerID) []int32 {
	return convert(set, func(b ids.BrokerID) int32 { return int32(b) })
}

func encodeCache(c *metadata.Cache) *metadatapb.Cache {
	return &metadatapb.Cache{
		Id: c.ID[:], Tenant: c.Tenant, Namespace: c.Namespace, Name: c.Name, DisplayName: c.DisplayName,
		Shards: c.Shards, ReplicationFactor: int32(c.ReplicationFactor), Consistency: uint32(c.Consistency),
		Ephemeral: c.Ephemeral, Owner: c.Owner, Routing: uint32(c.Routing),
	}
}

func encodeQuota(q *metadata.ClientQuota) *metadatapb.Quota {
	e := q.Entity
	return &metadatapb.Quota{
		Tenant: e.Tenant, UserKind: uint32(e.User.Kind), User: e.User.Name,
		ClientKind: uint32(e.Client.Kind), Client: e.Client.Name,
		ProducerByteRate: q.Producer, ConsumerByteRate: q.Consumer, Owner: q.Owner,
	}
}

func encodePolicy(p *metadata.Policy) *metadatapb.Policy {
	return &metadatapb.Policy{Tenant: p.Tenant, Subject: p.Subject, Object: p.Object, Action: p.Action, Owner: p.Owner}
}

func encodeGrouping(g *metadata.Grouping) *metadatapb.Grouping {
	return &metadatapb.Grouping{Tenant: g.Tenant, User: g.User, Role: g.Role, Owner: g.Owner}
}
