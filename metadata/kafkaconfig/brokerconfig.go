package kafkaconfig

import (
	"slices"
	"strings"
)

// BrokerConfig is a broker setting as reported by DescribeConfigs. Its value comes from the node's flags,
// environment and config file. SetTopicDefaults can override those that are defaults of topic configs.
type BrokerConfig struct {
	Name    string
	Type    ConfigType
	Value   string
	Default bool // Value is the built-in default
	Doc     string
}

type brokerConfigDef struct {
	name string
	typ  ConfigType
	def  string
	doc  string
}

// CommonNameRule is the value of ssl.principal.mapping.rules that selects the common name of a certificate.
const CommonNameRule = "RULE:^(?:.*,)?CN=([^,]*).*$/$1/"

// brokerConfigs lists the supported broker settings, sorted by name, with Felix's defaults. Broker settings that are
// defaults for topic configs come from topicConfigs instead.
var brokerConfigs = []brokerConfigDef{
	{"advertised.listeners", TypeList, "", "Addresses advertised to clients."},
	{"auto.create.topics.enable", TypeBoolean, "true", "Whether a missing topic is created when a client requests it."},
	{"broker.id", TypeInt, "", "This broker's ID, assigned by the controller when the node first registers."},
	{"broker.rack", TypeString, "", "This broker's rack, for clients that prefer nearby replicas."},
	{"connections.max.idle.ms", TypeLong, "600000", "Time after which an idle connection is closed."},
	{"connections.max.reauth.ms", TypeLong, "0", "Time after which a SASL connection must authenticate again, or 0."},
	{"default.replication.factor", TypeInt, "1", "Default replication factor of new topics."},
	{"delete.topic.enable", TypeBoolean, "true", "Whether topics can be deleted."},
	{"fetch.max.bytes", TypeInt, "57671680", "Maximum bytes of records in one fetch response."},
	{"group.initial.rebalance.delay.ms", TypeInt, "3000", "Time that an empty group waits for more members to join."},
	{"group.max.session.timeout.ms", TypeInt, "1800000", "Maximum session timeout that a group member may request."},
	{"group.max.size", TypeInt, "2147483647", "Maximum number of members in one consumer group."},
	{"group.min.session.timeout.ms", TypeInt, "6000", "Minimum session timeout that a group member may request."},
	{"group.share.delivery.count.limit", TypeInt, "5", "Default deliveries before a record becomes a dead letter."},
	{"group.share.partition.max.record.locks", TypeInt, "10000", "Default limit on a partition's acquired records."},
	{"group.share.record.lock.duration.ms", TypeInt, "30000", "Default time for which a record is acquired."},
	{"listener.security.protocol.map", TypeString, "", "Security protocol of each listener."},
	{"listeners", TypeList, "", "Addresses that the Kafka listener is bound to."},
	{"log.dirs", TypeList, "", "Directory in which records are stored."},
	{"log.retention.check.interval.ms", TypeLong, "60000", "Interval between retention and compaction checks."},
	{"max.connections", TypeInt, "10000", "Maximum number of connections to the Kafka listener."},
	{
		"max.connections.per.ip", TypeInt, "1024",
		"Maximum number of connections from one IP address. Loopback is exempt.",
	},
	{"max.incremental.fetch.session.cache.slots", TypeInt, "1000", "Maximum number of cached fetch sessions."},
	{"node.id", TypeInt, "", "Alias of broker.id."},
	{"num.partitions", TypeInt, "1", "Default number of partitions of new topics."},
	{"offset.metadata.max.bytes", TypeInt, "4096", "Maximum size of the metadata of a committed offset."},
	{"offsets.commit.timeout.ms", TypeInt, "5000", "Maximum time that an offset commit waits to be written."},
	{"offsets.retention.check.interval.ms", TypeLong, "600000", "Interval between scans for expired offsets."},
	{"offsets.retention.minutes", TypeInt, "10080", "How long the committed offsets of an empty group are kept."},
	{"offsets.topic.num.partitions", TypeInt, "16", "Number of partitions of __consumer_offsets."},
	{"offsets.topic.replication.factor", TypeShort, "1", "Current replication factor of __consumer_offsets."},
	{"process.roles", TypeList, "broker,controller", "The roles that this process performs."},
	{"producer.id.expiration.ms", TypeInt, "86400000", "Time after which an idle producer's sequence numbers expire."},
	{"replica.lag.time.max.ms", TypeLong, "30000", "How long a replica may lag and still be reported as in sync."},
	{"socket.request.max.bytes", TypeInt, "104857600", "Maximum size of a Kafka request."},
	{
		"ssl.principal.mapping.rules", TypeString, CommonNameRule,
		"How a client certificate names its user: DEFAULT is the whole subject. See the setting kafka.certificate_user.",
	},
	{"transaction.max.timeout.ms", TypeInt, "900000", "Maximum transaction timeout that a producer may request."},
	{"transaction.state.log.num.partitions", TypeInt, "16", "Number of partitions that store transaction state."},
	{"transactional.id.expiration.ms", TypeInt, "604800000", "How long an unused transactional ID is kept."},
}

// BrokerConfigs returns this node's broker settings, sorted by name. values overrides the built-in defaults; unknown
// names in it are ignored. The result also includes the broker-level synonyms of each topic config, with their
// values taken from defaults.
func BrokerConfigs(values map[string]string, defaults *TopicConfig) []BrokerConfig {
	if defaults == nil {
		defaults = DefaultTopicConfig()
	}
	out := make([]BrokerConfig, 0, len(brokerConfigs)+len(topicConfigs))
	for _, d := range brokerConfigs {
		c := BrokerConfig{Name: d.name, Type: d.typ, Value: d.def, Default: true, Doc: d.doc}
		if v, ok := values[d.name]; ok {
			c.Value, c.Default = v, v == d.def
		}
		out = append(out, c)
	}
	for i := range topicConfigs {
		d := &topicConfigs[i]
		v := d.Value(defaults)
		for _, s := range d.Synonyms {
			c := BrokerConfig{Name: s.Name, Type: d.Type, Value: s.Convert(v), Default: v == d.Default, Doc: d.Doc}
			if s.UnitMs != 0 {
				c.Type, c.Doc = TypeInt, "The value of "+d.Synonyms[0].Name+" in a larger unit, rounded up."
			}
			out = append(out, c)
		}
	}
	slices.SortFunc(out, func(a, b BrokerConfig) int { return strings.Compare(a.Name, b.Name) })
	return out
}
