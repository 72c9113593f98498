package controller

import (
	"crypto/ed25519"
	"fmt"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// decodeLegacySnapshot decodes the body of a snapshot in legacySnapshotFormat.
func decodeLegacySnapshot(body []byte, defaults *kafkaconfig.TopicConfig) (*metadata.Image, error) {
	r := &reader{b: body}
	build := metadata.NewBuilder(metadata.NewImage(defaults))
	version := r.uint()
	build.SetClusterID(r.text())
	build.SetNextBroker(ids.BrokerID(r.int32()))
	build.SetNextProducerID(r.int())
	build.SetLastTenantDeletion(r.uint())
	for range r.count(6) {
		build.PutNode(r.node())
	}
	for range r.count(3) {
		r.tenant(build)
	}
	deleted := make([]ids.TopicID, r.count(len(ids.TopicID{})))
	for i := range deleted {
		deleted[i] = r.id()
	}
	build.RecordDeletions(deleted)
	r.quotas(build)
	if err := r.topics(build); err != nil {
		return nil, err
	}
	r.caches(build)
	r.rules(build)
	build.SetPlacementPaused(r.bool())
	return build.Build(version), r.end()
}

// tenant reads a tenant with its namespaces and keys.
func (r *reader) tenant(build *metadata.Builder) {
	t := metadata.Tenant{Name: r.text(), DisplayName: r.text()}
	if t.Incarnation = r.uint(); t.Incarnation > build.Current().LastTenantDeletion() {
		r.fail("invalid tenant incarnation")
	}
	t.Bootstrapped = r.bool()
	build.PutTenant(t)
	for range r.count(1) {
		n := metadata.Namespace{Tenant: t.Name, Name: r.text()}
		n.DisplayName = r.text()
		build.PutNamespace(n)
	}
	if t.Keys = r.keys(); t.Keys != nil {
		build.PutTenant(t)
	}
}

func (r *reader) node() metadata.Node {
	return metadata.Node{
		ID: ids.NodeID(r.text()), Broker: ids.BrokerID(r.int32()), KafkaHost: r.text(), KafkaPort: r.int32(),
		Rack: r.text(), Incarnation: r.uint(), Live: r.bool(),
	}
}

func (r *reader) topics(build *metadata.Builder) error {
	sets := make([][]ids.BrokerID, r.count(1))
	for i := range sets {
		sets[i] = make([]ids.BrokerID, r.count(1))
		for j := range sets[i] {
			sets[i][j] = ids.BrokerID(r.int32())
		}
	}
	for range r.count(16 + 3 + 4) {
		t := &metadata.Topic{ID: r.id(), Tenant: r.text(), Namespace: r.text(), Name: r.text()}
		f := r.flags(topicFlags &^ flagCreateNamespace)
		t.Durable, t.CreatedByKafka, t.Internal = f&flagDurable != 0, f&flagCreatedByKafka != 0, f&flagInternal != 0
		if t.Consistency = metadata.Consistency(r.byte()); t.Consistency > metadata.ConsistencyQuorum {
			r.fail("unknown consistency")
		}
		r.streamFields(t)
		t.Overrides = r.overrides()
		t.Partitions = make([]metadata.Partition, r.count(3))
		for i := range t.Partitions {
			p := &t.Partitions[i]
			p.Leader, p.Epoch = ids.BrokerID(r.int32()), ids.LeaderEpoch(r.int32())
			if n := r.uint(); n < uint64(len(sets)) {
				p.Replicas, t.ReplicationFactor = sets[n], len(sets[n])
			} else {
				r.fail("unknown replica set")
			}
		}
		if r.err != nil {
			return r.err
		}
		if build.Current().TopicByID(t.ID) != nil || build.Current().Topic(t.Tenant, t.Namespace, t.Name) != nil {
			return fmt.Errorf("%w: duplicate topic %s", ErrCorrupt, t.ID)
		}
		if err := build.PutTopic(t); err != nil {
			return fmt.Errorf("topic %s: %w", t.ID, err)
		}
	}
	return r.err
}

// streamFields reads the topic fields that apply only to native streams.
func (r *reader) streamFields(t *metadata.Topic) {
	t.Kind, t.Delivery, t.Routing = metadata.StreamKind(r.byte()), metadata.Delivery(r.byte()), metadata.Routing(r.byte())
	if t.Kind > metadata.KindQueue || t.Delivery > metadata.AtMostOnce || t.Routing > metadata.RoutingJumpHash {
		r.fail("unknown kind, delivery or routing")
	}
	t.Region = r.text()
}

func (r *reader) caches(build *metadata.Builder) {
	for range r.count(minNewCacheBytes) {
		n := r.newCache()
		m := build.Current()
		switch {
		case r.err != nil:
			return
		case n.ID == (ids.TopicID{}) || n.Consistency == metadata.ConsistencyDefault || checkNewCache(&n) != nil ||
			m.Namespace(n.Tenant, n.Namespace) == nil:
			r.fail("invalid cache")
			return
		case m.Cache(n.Tenant, n.Namespace, n.Name) != nil:
			r.fail("duplicate cache")
			return
		}
		build.PutCache(&metadata.Cache{
			ID: n.ID, Tenant: n.Tenant, Namespace: n.Namespace, Name: n.Name, DisplayName: n.DisplayName,
			Shards: n.Shards, ReplicationFactor: n.ReplicationFactor, Consistency: n.Consistency,
		})
	}
}

// minKeyBytes is the minimum encoded size of a signing key in a snapshot.
const minKeyBytes = 1 + 1 + ed25519.SeedSize + 1

func (r *reader) keys() []metadata.SigningKey {
	n := r.count(minKeyBytes)
	if n == 0 {
		return nil
	}
	t := metadata.Tenant{Keys: make([]metadata.SigningKey, 0, n)}
	for i := range n {
		k, state := r.newKey(), metadata.KeyState(r.byte())
		_, duplicate := t.Key(k.ID)
		known := state == metadata.KeyStaged || state == metadata.KeyPrevious || state == metadata.KeyCurrent && i == 0
		if r.err == nil && (checkNewKey(k) != nil || duplicate || !known) {
			r.fail("invalid signing key")
		}
		if r.err != nil {
			return nil
		}
		t.Keys = append(t.Keys, k.Key(state))
	}
	return t.Keys
}

// quotas reads the quotas section of a snapshot. It is sorted, so each insertion is an append.
func (r *reader) quotas(build *metadata.Builder) {
	for range r.count(minQuotaEntityBytes + 2) {
		q := metadata.ClientQuota{Entity: r.quotaEntity(), Producer: r.int(), Consumer: r.int()}
		switch {
		case r.err != nil:
			return
		case q.Producer < 0 || q.Consumer < 0 || q.Producer|q.Consumer == 0 || checkQuotaEntity(&q.Entity) != nil:
			r.fail("invalid client quota")
			return
		case build.Current().Quotas(q.Entity.Tenant).Get(q.Entity.User, q.Entity.Client) != nil:
			r.fail("duplicate client quota")
			return
		}
		build.PutQuota(q)
	}
}

func (r *reader) rules(build *metadata.Builder) {
	for range r.count(minPolicyBytes) {
		p := r.policy()
		if r.err != nil {
			return
		}
		if checkPolicy(&p) != nil || build.Current().Tenant(p.Tenant) == nil || build.Current().HasPolicy(p) {
			r.fail("invalid policy")
			return
		}
		build.PutPolicy(p)
	}
	for range r.count(minGroupingBytes) {
		g := r.grouping()
		if r.err != nil {
			return
		}
		if checkGrouping(&g) != nil || build.Current().Tenant(g.Tenant) == nil || build.Current().HasGrouping(g) {
			r.fail("invalid grouping")
			return
		}
		build.PutGrouping(g)
	}
}
