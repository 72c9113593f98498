package controller

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"time"

	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// applyDelta advances s.image to the given version. It checks only that d is well formed. Naming rules and limits were
// checked by the proposer and may differ between releases.
func (s *state) applyDelta(version uint64, d *metadatapb.Delta) error {
	base := s.image
	if d.Full {
		base = metadata.NewImage(base.NodeDefaults())
	}
	b := metadata.NewBuilder(base)
	b.SetMetadataVersion(metadata.MetadataVersion(d.MetadataVersion))
	b.SetFeatures(metadata.Features(d.Features))
	b.SetClusterID(d.ClusterId)
	b.SetNextBroker(ids.BrokerID(d.NextBroker))
	b.SetNextProducerID(d.NextProducerId)
	b.SetLastTenantDeletion(d.LastTenantDeletion)
	b.SetPlacementPaused(d.PlacementPaused)
	a := deltaApplier{b: b, sets: &s.sets}
	a.checkKnown(b.SetTopicDefaults(d.TopicDefaults))
	b.SetMoveControl(metadata.MoveControl{
		Rebalance:      decodeEnum(&a, d.Rebalance, metadata.RebalanceRunning),
		BytesPerSecond: d.MoveBytesPerSecond, CopiesPaused: d.CopiesPaused,
	})
	a.remove(d)
	a.put(d)
	a.updateIdentities(d)
	a.updateShelfTime(d)
	a.groupConfigs(d)
	a.updatePartitions(d.PartitionUpdates)
	// This discards the deletions that removing topics has recorded. The delta has those that are still pending.
	b.SetTiering(a.tiering(d.Tiering, base))
	if a.err != nil {
		return a.err
	}
	s.image = b.Build(version)
	return nil
}

// deltaApplier decodes the resources of a delta into a builder, which must be discarded if err is set.
type deltaApplier struct {
	b    *metadata.Builder
	sets *replicaSets
	err  error // the first error
}

// check records problem unless ok is true. It returns ok.
func (a *deltaApplier) check(ok bool, problem string) bool {
	if !ok && a.err == nil {
		a.err = fmt.Errorf("%w: %s", ErrCorrupt, problem)
	}
	return ok
}

// checkKnown records the error, if any, of parsing a config or an enumeration. The writer has accepted the value and
// the checksum has matched, so it is not damage.
func (a *deltaApplier) checkKnown(err error) {
	if err != nil && a.err == nil {
		a.err = fmt.Errorf("%w: %w", errLaterFormat, err)
	}
}

// remove deletes the resources that d lists as removed, and records the IDs of deleted topics.
func (a *deltaApplier) remove(d *metadatapb.Delta) {
	for _, id := range d.RemovedTopics {
		if t := a.b.Current().TopicByID(a.id(id)); a.check(t != nil, "removed topic does not exist") {
			a.b.DeleteTopic(t)
		}
	}
	for _, name := range d.RemovedTenants {
		a.b.DeleteTenant(name)
	}
	for _, n := range d.RemovedNamespaces {
		a.b.DeleteNamespace(n.Tenant, n.Name)
	}
	for _, c := range d.RemovedCaches {
		a.b.DeleteCache(a.cache(c))
	}
	for _, q := range d.RemovedQuotas {
		a.b.PutQuota(metadata.ClientQuota{Entity: a.quota(q).Entity})
	}
	for _, p := range d.RemovedPolicies {
		a.b.DeletePolicy(decodePolicy(p))
	}
	for _, g := range d.RemovedGroupings {
		a.b.DeleteGrouping(decodeGrouping(g))
	}
	for _, name := range d.RemovedMirrors {
		a.b.DeleteMirror(name)
	}
	if len(d.TopicTombstones) > 0 {
		a.b.RecordDeletions(convert(d.TopicTombstones, a.id))
	}
}

// put adds or replaces the resources that d contains.
func (a *deltaApplier) put(d *metadatapb.Delta) {
	for _, n := range d.Nodes {
		a.b.PutNode(a.node(n))
	}
	for _, t := range d.Tenants {
		a.b.PutTenant(metadata.Tenant{
			Name: t.Name, DisplayName: t.DisplayName, Incarnation: t.Incarnation, Bootstrapped: t.Bootstrapped,
			Keys: convert(t.Keys, a.key), AdminCreated: t.AdminCreated, Issuers: convert(t.Issuers, decodeIssuer),
			Quota: decodeLimits(t.Quota), KeyPairSeed: t.KeyPairSeed,
		})
	}
	for _, n := range d.Namespaces {
		a.b.PutNamespace(metadata.Namespace{
			Tenant: n.Tenant, Name: n.Name, DisplayName: n.DisplayName, Quota: decodeLimits(n.Quota), Owner: n.Owner,
		})
	}
	for _, stored := range d.Topics {
		t, m := a.topic(stored), a.b.Current()
		if a.check(m.TopicByID(t.ID) == m.Topic(t.Tenant, t.Namespace, t.Name), "duplicate topic name or ID") {
			a.checkKnown(a.b.PutTopic(t))
		}
	}
	for _, c := range d.Caches {
		a.b.PutCache(a.cache(c))
	}
	for _, q := range d.Quotas {
		a.b.PutQuota(a.quota(q))
	}
	for _, p := range d.Policies {
		a.b.PutPolicy(decodePolicy(p))
	}
	for _, g := range d.Groupings {
		a.b.PutGrouping(decodeGrouping(g))
	}
	for _, m := range d.Mirrors {
		a.b.PutMirror(decodeMirror(m))
	}
}

func (a *deltaApplier) updatePartitions(updates []*metadatapb.PartitionUpdate) {
	e := newPartitionEditor(a.b)
	for _, u := range updates {
		if t, err := e.topic(a.id(u.Topic), u.Index); a.check(err == nil && u.Partition != nil, "invalid partition") {
			e.set(t, int(u.Index), a.partition(u.Partition))
		}
	}
	e.flush()
}

// id decodes a topic ID. A wrong length sets a.err.
func (a *deltaApplier) id(b []byte) (id ids.TopicID) {
	a.check(len(b) == len(id), "invalid topic ID")
	copy(id[:], b)
	return id
}

// decodeEnum converts v to an enumeration whose highest value is last.
func decodeEnum[T ~uint8](a *deltaApplier, v uint32, last T) T {
	if v > uint32(last) {
		a.checkKnown(errors.New("unknown enumeration value"))
	}
	return T(v)
}

func (a *deltaApplier) key(k *metadatapb.SigningKey) metadata.SigningKey {
	if len(k.Seed) == 0 && len(k.Public) == ed25519.PublicKeySize && k.State != 0 {
		return metadata.SigningKey{ID: k.Id, Public: k.Public, State: decodeEnum(a, k.State, metadata.KeyPrevious)}
	}
	if !a.check(len(k.Seed) == ed25519.SeedSize && k.State != 0, "invalid signing key") {
		return metadata.SigningKey{}
	}
	return metadata.NewSigningKey{ID: k.Id, Seed: k.Seed}.Key(decodeEnum(a, k.State, metadata.KeyPrevious))
}

func (a *deltaApplier) topic(t *metadatapb.Topic) *metadata.Topic {
	return &metadata.Topic{
		ID: a.id(t.Id), Tenant: t.Tenant, Namespace: t.Namespace, Name: t.Name,
		Durable: t.Durable, KafkaSemantics: t.KafkaSemantics, Internal: t.Internal,
		ReplicationFactor: int(t.ReplicationFactor),
		Consistency:       decodeEnum(a, t.Consistency, metadata.ConsistencyQuorum),
		Kind:              decodeEnum(a, t.Kind, metadata.KindQueue),
		Delivery:          decodeEnum(a, t.Delivery, metadata.AtMostOnce),
		Routing:           decodeEnum(a, t.Routing, metadata.RoutingHashTag),
		Reported:          t.Reported,
		Overrides:         t.Overrides,
		Owner:             t.Owner,
		Partitions:        convert(t.Partitions, a.partition),
		Mirror:            a.mirroredTopic(t),
		TierGeneration:    t.TierGeneration,
		HasCommits:        t.HasCommits,
		BeganWithCommit:   t.BeganWithCommit,
		BeganWithEvents:   t.BeganWithEvents,
		DelayedUntilMs:    t.DelayedUntilMs,
		Growths: convert(t.Growths, func(g *metadatapb.Growth) metadata.Growth {
			valid := g.FirstCount > 0 && g.FirstCount <= g.LastCount && int(g.LastCount) < len(t.Partitions)
			a.check(valid, "invalid growth of a topic")
			return metadata.Growth{FirstCount: g.FirstCount, LastCount: g.LastCount, AtMs: g.AtMs}
		}),
	}
}

func (a *deltaApplier) partition(p *metadatapb.Partition) metadata.Partition {
	out := metadata.Partition{
		Leader: ids.BrokerID(p.Leader), Epoch: ids.LeaderEpoch(p.Epoch),
		TermStart: ids.LeaderEpoch(p.TermStart), Version: p.Version,
		Replicas: a.brokers(p.Replicas), Tier: decodeTier(p.Tier),
	}
	reason := decodeEnum(a, p.MoveReason, metadata.MoveRollback)
	if p.FreesDisk {
		reason = metadata.MoveDisk
	}
	out.SetTransient(metadata.Transient{
		Target: a.brokers(p.Target), Lagging: a.brokers(p.Lagging),
		Origin: a.brokers(p.Origin), Reason: reason, Pinned: p.Pinned,
		Withdrawn: a.brokers(p.Withdrawn), Recovering: a.brokers(p.Recovering),
		Former:         decodeEnum(a, p.FormerConsistency, metadata.ConsistencyReported),
		LeaderComplete: p.LeaderComplete, Abandoned: a.brokers(p.Abandoned),
		Replaced: convert(p.Replaced, func(r *metadatapb.Replacement) metadata.Replacement {
			return metadata.Replacement{Broker: ids.BrokerID(r.Broker), Directory: r.Directory, Incarnation: r.Incarnation}
		}),
	})
	return out
}

func (a *deltaApplier) brokers(set []int32) []ids.BrokerID {
	if len(set) == 0 {
		return nil
	}
	return a.sets.intern(convert(set, func(b int32) ids.BrokerID { return ids.BrokerID(b) }))
}

func (a *deltaApplier) cache(c *metadatapb.Cache) *metadata.Cache {
	return &metadata.Cache{
		ID: a.id(c.Id), Tenant: c.Tenant, Namespace: c.Namespace, Name: c.Name, DisplayName: c.DisplayName,
		Shards: c.Shards, ReplicationFactor: int16(c.ReplicationFactor),
		Consistency: decodeEnum(a, c.Consistency, metadata.ConsistencyQuorum),
		Ephemeral:   c.Ephemeral, Owner: c.Owner, Routing: decodeEnum(a, c.Routing, metadata.RoutingHashTag),
	}
}

func (a *deltaApplier) quota(q *metadatapb.Quota) metadata.ClientQuota {
	return metadata.ClientQuota{
		Entity: metadata.QuotaEntity{
			Tenant: q.Tenant,
			User:   metadata.QuotaName{Kind: decodeEnum(a, q.UserKind, metadata.QuotaNamed), Name: q.User},
			Client: metadata.QuotaName{Kind: decodeEnum(a, q.ClientKind, metadata.QuotaNamed), Name: q.Client},
		},
		Producer: q.ProducerByteRate, Consumer: q.ConsumerByteRate, Owner: q.Owner,
	}
}

func (a *deltaApplier) node(n *metadatapb.Node) metadata.Node {
	return metadata.Node{
		ID: ids.NodeID(n.Id), Broker: ids.BrokerID(n.Broker), KafkaHost: n.KafkaHost, KafkaPort: n.KafkaPort,
		Rack: n.Rack, Incarnation: n.Incarnation, Live: n.Live, KafkaListeners: metadata.Listeners(n.KafkaListeners),
		MaxMetadataVersion: metadata.MetadataVersion(n.MaxMetadataVersion),
		PeerAddr:           n.PeerAddr, NativeAddr: n.NativeAddr, Directory: n.Directory, Process: n.Process,
		Expiry: time.Duration(n.ExpiryNanos), LeaseReads: n.LeaseReads,
		Unreachable: n.Unreachable, Stopping: n.Stopping, Removed: n.Removed, LiveChanged: n.LiveChanged,
		Draining: n.Draining, SendRate: n.SendRate, ReceiveRate: n.ReceiveRate,
		DiskLevel: decodeEnum(a, n.DiskLevel, metadata.DiskCritical),
		Settings: metadata.NodeSettings{
			RetentionMs: n.RetentionMs, RetentionBytes: n.RetentionBytes, OffsetRetentionMs: n.OffsetRetentionMs,
		},
	}
}

func decodePolicy(p *metadatapb.Policy) metadata.Policy {
	return metadata.Policy{Tenant: p.Tenant, Subject: p.Subject, Object: p.Object, Action: p.Action, Owner: p.Owner}
}

func decodeGrouping(g *metadatapb.Grouping) metadata.Grouping {
	return metadata.Grouping{Tenant: g.Tenant, User: g.User, Role: g.Role, Owner: g.Owner}
}
