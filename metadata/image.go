package metadata

import (
	"cmp"
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// Image is one immutable version of the cluster metadata. It is safe for concurrent use.
type Image struct {
	version    uint64
	clusterID  string
	nodes      []Node          // sorted by Broker
	tenants    []*Tenant       // sorted by Name
	namespaces []*Namespace    // sorted by (Tenant, Name)
	quotas     []*TenantQuotas // sorted by tenant; no empty entries
	byName     topicIndex
	byID       topicIndex
	sorted     sortedSet[*Topic]
	partitions int // total partition count
	overrides  int // total bytes of topic config overrides
	loads      map[ids.BrokerID]Load

	caches    sortedSet[*Cache]
	policies  sortedSet[*Policy]
	groupings sortedSet[*Grouping]
	paused    bool // automatic placement is paused

	users         sortedSet[*User]
	logins        sortedSet[*Login]
	revocations   sortedSet[*Revocation]
	accessVersion uint64

	groupConfigs sortedSet[*GroupConfig]
	mirrors      sortedSet[*Mirror]
	tiering      *Tiering // nil means empty

	footprint Footprint
	holdings  sortedSet[*Holding]

	moveControl MoveControl

	// deleted holds up to MaxDeletedTopicIDs recently deleted topic IDs, oldest first. Versions share it, so never
	// append in place.
	deleted []ids.TopicID

	nextBroker         ids.BrokerID
	nextProducerID     int64
	lastTenantDeletion uint64

	metadataVersion MetadataVersion
	features        Features // finalized
	shelfTime       ShelfTime

	nodeDefaults  *kafkaconfig.TopicConfig // node-local; not replicated
	topicDefaults map[string]string        // cluster-wide, by broker config name
	defaults      *kafkaconfig.TopicConfig // topicDefaults applied to StaticDefaults
}

// FirstBroker is the broker ID of the first node to register.
const FirstBroker ids.BrokerID = 1

// NewImage returns an empty image with version 0. defaults is this node's default topic config; nil means
// DefaultTopicConfig().
func NewImage(defaults *kafkaconfig.TopicConfig) *Image {
	if defaults == nil {
		defaults = kafkaconfig.DefaultTopicConfig()
	}
	return &Image{
		nextBroker: FirstBroker, nodeDefaults: defaults, defaults: defaults, features: AllFeatures,

		sorted:       newSortedSet[*Topic](noHistory),
		caches:       newSortedSet[*Cache](longHistory),
		policies:     newSortedSet[*Policy](longHistory),
		groupings:    newSortedSet[*Grouping](longHistory),
		users:        newSortedSet[*User](longHistory),
		logins:       newSortedSet[*Login](shortHistory),
		revocations:  newSortedSet[*Revocation](longHistory),
		groupConfigs: newSortedSet[*GroupConfig](shortHistory),
		mirrors:      newSortedSet[*Mirror](noHistory),
		holdings:     newSortedSet[*Holding](longHistory),
	}
}

// Version returns the log position of the last applied command. It increases monotonically.
func (m *Image) Version() uint64 { return m.version }

// ClusterID returns the cluster ID, or "" before bootstrap.
func (m *Image) ClusterID() string { return m.clusterID }

// Defaults returns the config of a topic without overrides: TopicDefaults applied to StaticDefaults.
func (m *Image) Defaults() *kafkaconfig.TopicConfig { return m.defaults }

// Nodes returns all registered nodes, sorted by broker ID. The caller must not modify the slice.
func (m *Image) Nodes() []Node { return m.nodes }

// Node looks up a node by broker ID.
func (m *Image) Node(b ids.BrokerID) (Node, bool) {
	if i := int(b - FirstBroker); i >= 0 && i < len(m.nodes) && m.nodes[i].Broker == b {
		return m.nodes[i], true // IDs are assigned consecutively
	}
	i, ok := slices.BinarySearchFunc(m.nodes, b, func(n Node, b ids.BrokerID) int { return cmp.Compare(n.Broker, b) })
	if !ok {
		return Node{}, false
	}
	return m.nodes[i], true
}

// NodeByID looks up a node by node ID.
func (m *Image) NodeByID(id ids.NodeID) (Node, bool) {
	for i := range m.nodes {
		if m.nodes[i].ID == id {
			return m.nodes[i], true
		}
	}
	return Node{}, false
}

// NextProducerID returns the first unallocated producer ID.
func (m *Image) NextProducerID() int64 { return m.nextProducerID }

// NextBroker returns the broker ID that the next new node will get.
func (m *Image) NextBroker() ids.BrokerID { return m.nextBroker }

// Tenant returns the named tenant, or nil if it does not exist.
func (m *Image) Tenant(name string) *Tenant {
	i, ok := slices.BinarySearchFunc(m.tenants, name,
		func(t *Tenant, name string) int { return cmp.Compare(t.Name, name) })
	if !ok {
		return nil
	}
	return m.tenants[i]
}

// Tenants returns all tenants, sorted by name. The caller must not modify the slice.
func (m *Image) Tenants() []*Tenant { return m.tenants }

// LastTenantDeletion returns the image version of the most recent tenant deletion, or 0 if there has been none.
func (m *Image) LastTenantDeletion() uint64 { return m.lastTenantDeletion }

// HasTenant reports whether the tenant exists with the given incarnation, meaning that it has not been deleted or
// re-created. It does not allocate.
func (m *Image) HasTenant(name string, incarnation uint64) bool {
	t := m.Tenant(name)
	return t != nil && t.Incarnation == incarnation
}

// TenantDeleted reports whether an incarnation of a tenant has been deleted. Being absent is not enough, because a node
// with newer metadata may have stored the caller's state. m must also include a tenant deletion made after the tenant
// was created.
func (m *Image) TenantDeleted(name string, incarnation uint64) bool {
	return incarnation < m.lastTenantDeletion && !m.HasTenant(name, incarnation)
}

// Namespace returns the named namespace, or nil if it does not exist.
func (m *Image) Namespace(tenant, name string) *Namespace {
	i, ok := m.findNamespace(tenant, name)
	if !ok {
		return nil
	}
	return m.namespaces[i]
}

func (m *Image) findNamespace(tenant, name string) (int, bool) {
	return slices.BinarySearchFunc(m.namespaces, Namespace{Tenant: tenant, Name: name},
		func(n *Namespace, k Namespace) int {
			if c := cmp.Compare(n.Tenant, k.Tenant); c != 0 {
				return c
			}
			return cmp.Compare(n.Name, k.Name)
		})
}

// Namespaces returns a tenant's namespaces, sorted by name. The caller must not modify the slice.
func (m *Image) Namespaces(tenant string) []*Namespace {
	i, _ := m.findNamespace(tenant, "")
	j, _ := m.findNamespace(tenant+"\x00", "") // the smallest string that sorts after tenant
	return m.namespaces[i:j:j]
}

// Topic returns the named topic, or nil if it does not exist. It does not allocate.
func (m *Image) Topic(tenant, namespace, name string) *Topic {
	for _, t := range m.byName.bucket(hashName(tenant, namespace, name)) {
		if t.Name == name && t.Namespace == namespace && t.Tenant == tenant {
			return t
		}
	}
	return nil
}

// TopicByID returns the topic with the given ID, or nil if it does not exist. It does not allocate.
func (m *Image) TopicByID(id ids.TopicID) *Topic {
	for _, t := range m.byID.bucket(hashID(id)) {
		if t.ID == id {
			return t
		}
	}
	return nil
}

// WasDeleted reports whether id is among the last MaxDeletedTopicIDs deleted topics.
func (m *Image) WasDeleted(id ids.TopicID) bool { return slices.Contains(m.deleted, id) }

// Deleted returns the IDs of recently deleted topics, oldest first. The caller must not modify the slice.
func (m *Image) Deleted() []ids.TopicID { return m.deleted }

// PlacementPaused reports whether automatic shard placement is paused.
func (m *Image) PlacementPaused() bool { return m.paused }

// TopicCount returns the number of topics in the cluster.
func (m *Image) TopicCount() int { return m.byID.n }

// PartitionCount returns the number of partitions in the cluster.
func (m *Image) PartitionCount() int { return m.partitions }

// NamespaceCount returns the number of namespaces in the cluster.
func (m *Image) NamespaceCount() int { return len(m.namespaces) }

// OverrideBytes returns the total size of all topic config overrides.
func (m *Image) OverrideBytes() int { return m.overrides }

// EachTopic calls yield for every topic, in unspecified order, until yield returns false.
func (m *Image) EachTopic(yield func(*Topic) bool) { m.byID.each(yield) }

// TopicsOf calls yield for every topic of a tenant, sorted by (namespace, name), until it returns false.
func (m *Image) TopicsOf(tenant string, yield func(*Topic) bool) {
	ascend(m.sorted, &Topic{Tenant: tenant}, true)(func(t *Topic) bool { return t.Tenant == tenant && yield(t) })
}

// TopicsAfter calls yield, in order, for each topic that sorts after (tenant, namespace, name), until yield returns
// false. The key need not exist. Seeking takes logarithmic time.
func (m *Image) TopicsAfter(tenant, namespace, name string, yield func(*Topic) bool) {
	ascend(m.sorted, &Topic{Tenant: tenant, Namespace: namespace, Name: name}, false)(yield)
}

// SortedTopics returns a new slice of all topics, sorted by tenant, namespace and name.
func (m *Image) SortedTopics() []*Topic {
	return slices.AppendSeq(make([]*Topic, 0, m.sorted.len()), m.sorted.each())
}

// LineageShift splits an image's version. The upper bits count how often the metadata was rebuilt from a copy.
const LineageShift = 32

// Rebuilt reports whether the metadata has ever been restored from a backup, recovered by force or moved to another
// kind of store.
func (m *Image) Rebuilt() bool { return m.Version()>>LineageShift > 0 }
