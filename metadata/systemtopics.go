package metadata

import "github.com/felixlog/felix/internal/ids"

// The tenant and namespace of internal topics. ValidateName rejects these names, so clients cannot create or refer to
// them.
const (
	SystemTenant    = "$system"
	SystemNamespace = "$system"
)

// The internal topic that stores Kafka consumer groups. Groups are mapped to partitions by hash, so these values must
// never change.
const (
	GroupsTopicName  = "groups"
	GroupsKafkaName  = "__consumer_offsets" // the name under which Kafka clients read it
	GroupsPartitions = 16
)

// GroupsReplicationFactor is the factor to which the groups topic grows once that many brokers serve Kafka clients.
const GroupsReplicationFactor = 3

// GroupsTopicID is the fixed ID of the groups topic. It is a version 8 UUID, so it cannot collide with a random topic
// ID.
var GroupsTopicID = ids.TopicID{
	0x66, 0x65, 0x6c, 0x69, 0x78, 0x00, 0x80, 0x00, 0x80, 0x00, 'g', 'r', 'o', 'u', 'p', 's',
}

// GroupsTopic returns the definition of the groups topic, with replication factor 1.
func GroupsTopic() NewTopic {
	return NewTopic{
		ID: GroupsTopicID, Tenant: SystemTenant, Namespace: SystemNamespace, Name: GroupsTopicName,
		Partitions: GroupsPartitions, ReplicationFactor: 1, Durable: true, Internal: true,
		Overrides: map[string]string{
			"cleanup.policy": "compact",
			// The active segment is not compacted and is replayed at startup, so keep segments small.
			"segment.bytes": "33554432",
			"preallocate":   "false",
		},
	}
}

// TransactionsPartitions is the number of shards of the transactions topic. It must never change.
const TransactionsPartitions = 16

// TransactionsTopicID is the fixed ID of the internal topic that stores the state of Kafka transactions.
var TransactionsTopicID = ids.TopicID{0x66, 0x65, 0x6c, 0x69, 0x78, 0x00, 0x80, 0x00, 0x80, 0x00, 't', 'x', 'n'}

// TransactionsTopic returns the definition of the transactions topic. It is created on first use.
// Like the groups topic, it is defined with one replica, and the controller raises that to three Quorum
// replicas if there are enough brokers.
func TransactionsTopic() NewTopic {
	t := GroupsTopic() // for its compaction settings
	t.ID, t.Name, t.Partitions = TransactionsTopicID, "transactions", TransactionsPartitions
	return t
}

// SchemasTopicID is the fixed ID of the internal topic that stores the schema registry.
var SchemasTopicID = ids.TopicID{
	0x66, 0x65, 0x6c, 0x69, 0x78, 0x00, 0x80, 0x00, 0x80, 0x00, 's', 'c', 'h', 'e', 'm', 'a',
}

// SchemasTopic returns the definition of the schemas topic. It is created and replicated like the transactions topic.
func SchemasTopic() NewTopic {
	t := GroupsTopic() // for its compaction settings
	t.ID, t.Name, t.Partitions = SchemasTopicID, "schemas", 1
	// If a power failure lost a schema but not its records, their ID would be given to another schema.
	t.Overrides["flush.messages"] = "1"
	return t
}

// hasFixedID reports whether t is the topic of a built-in service. Their IDs share a prefix that is too long for a
// random ID to have.
func hasFixedID(t *Topic) bool {
	const prefixBytes = 10
	return [prefixBytes]byte(t.ID[:]) == [prefixBytes]byte(TransactionsTopicID[:])
}

// CoordinatorTopic returns the definition of the groups, transactions or schemas topic. It returns false for other IDs.
func CoordinatorTopic(id ids.TopicID) (NewTopic, bool) {
	for _, t := range []NewTopic{GroupsTopic(), TransactionsTopic(), SchemasTopic()} {
		if t.ID == id {
			return t, true
		}
	}
	return NewTopic{}, false
}

// IsCoordinatorTopic reports whether CoordinatorTopic knows id.
func IsCoordinatorTopic(id ids.TopicID) bool {
	return id == GroupsTopicID || id == TransactionsTopicID || id == SchemasTopicID
}

// CoordinatorTopics returns the groups, transactions and schemas topics, if they exist.
func (m *Image) CoordinatorTopics() (list []*Topic) {
	for _, id := range []ids.TopicID{GroupsTopicID, TransactionsTopicID, SchemasTopicID} {
		if t := m.TopicByID(id); t != nil {
			list = append(list, t)
		}
	}
	return list
}

// CacheTopic returns the definition of the internal topic that stores c.
func CacheTopic(c *Cache) NewTopic {
	t := GroupsTopic() // for its compaction settings
	t.ID, t.Name, t.Durable = c.ID, "cache-"+c.ID.String(), !c.Ephemeral
	t.Partitions, t.ReplicationFactor, t.Routing = c.Shards, c.ReplicationFactor, c.Routing
	t.Overrides["segment.bytes"] = "8388608"
	t.Overrides[ConfigConsistency] = c.Consistency.String()
	return t
}
