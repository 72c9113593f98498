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

// brokerConfigs lists the supported broker settings, sorted by name, with Felix's defaults. Broker settings that are
// defaults for topic configs come from topicConfigs instead.
var brokerConfigs = []brokerConfigDef{
	{"advertised.listeners", TypeList, "", "Addresses advertised to clients."},
	{"auto.create.topics.enable", TypeBoolean, "true", "Whether a missing topic is created when a client requests it."},
	{"broker.id", TypeInt, "", "This broker's ID, assigned by the controller when the node first registers."},
	{"broker.rack", TypeString, "", "This broker's rack, for clients that prefer nearby replicas."},
	{"connections.max.idle.ms", TypeLong, "600000", "Time after which an idle connection is closed."},
	{"default.replication.factor", TypeInt, "1", "Default replication factor of new topics."},
	{"delete.topic.enable", TypeBoolean, "true", "Whether topics can be deleted."},
	{"fetch.max.bytes", TypeInt, "57671680", "Maximum bytes of records in one fetch response."},
	{"listeners", TypeList, "", "Addresses that the Kafka listener is bound to."},
	{"log.dirs", TypeList, "", "Directory in which records are stored."},
	{"max.connections", TypeInt, "10000", "Maximum number of connections to the Kafka listener."},
	{
		"max.connections.per.ip", TypeInt, "1024",
		"Maximum number of connections from one IP address. Loopback is exempt.",
	},
	{"max.incremental.fetch.session.cache.slots", TypeInt, "1000", "Maximum number of cached fetch sessions."},
	{"node.id", TypeInt, "", "Alias of broker.id."},
	{"num.partitions", TypeInt, "1", "Default number of partitions of new topics."},
	{"process.roles", TypeList, "broker,controller", "The roles that this process performs."},
	{"producer.id.expiration.ms", TypeInt, "86400000", "Time after which an idle producer's sequence numbers expire."},
	{"replica.lag.time.max.ms", TypeLong, "30000", "How long a replica may lag and still be reported as in sync."},
	{"socket.request.max.bytes", TypeInt, "104857600", "Maximum size of a Kafka request."},
}

// BrokerConfigs returns this node's broker settings, sorted by name. values overrides the built-in defaults; unknown
// names in it are ignored. The result also includes the broker-level synonym of each topic config, with its value
// taken from defaults.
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
		if len(d.Synonyms) == 0 {
			continue
		}
		// Report only the highest-precedence synonym, which uses the topic config's unit.
		v := d.Value(defaults)
		out = append(out, BrokerConfig{
			Name: d.Synonyms[0].Name, Type: d.Type, Value: v, Default: v == d.Default, Doc: d.Doc,
		})
	}
	slices.SortFunc(out, func(a, b BrokerConfig) int { return strings.Compare(a.Name, b.Name) })
	return out
}
