package kafkaproto

import (
	"net"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/cluster"
)

// topicConfigValue returns the effective value of a topic config and its source: a topic override, the node's
// settings or the built-in default.
func topicConfigValue(
	d *cluster.ConfigDef, t *cluster.Topic, defaults *cluster.TopicConfig,
) (string, kmsg.ConfigSource) {
	if v, set := t.Overrides[d.Name]; set {
		return v, kmsg.ConfigSourceDynamicTopicConfig
	}
	v := d.Value(defaults)
	if v == d.Default {
		return v, kmsg.ConfigSourceDefaultConfig
	}
	return v, kmsg.ConfigSourceStaticBrokerConfig
}

// topicConfigSynonyms returns the synonyms of a topic config in order of precedence: the topic override, the node's
// setting under its broker config name, and the built-in default. The default uses the same name as in Kafka, which
// prefers hours to minutes to milliseconds.
func topicConfigSynonyms(
	d *cluster.ConfigDef, t *cluster.Topic, defaults *cluster.TopicConfig,
) []kmsg.DescribeConfigsResponseResourceConfigConfigSynonym {
	out := []kmsg.DescribeConfigsResponseResourceConfigConfigSynonym{}
	add := func(name, value string, source kmsg.ConfigSource) {
		s := kmsg.NewDescribeConfigsResponseResourceConfigConfigSynonym()
		s.Name, s.Value, s.Source = name, &value, source
		out = append(out, s)
	}
	if v, set := t.Overrides[d.Name]; set {
		add(d.Name, v, kmsg.ConfigSourceDynamicTopicConfig)
	}
	if len(d.Synonyms) == 0 {
		return out
	}
	if v := d.Value(defaults); v != d.Default {
		add(d.Synonyms[0].Name, v, kmsg.ConfigSourceStaticBrokerConfig)
	}
	last := d.Synonyms[len(d.Synonyms)-1]
	add(last.Name, inUnit(d.Default, last.UnitMs), kmsg.ConfigSourceDefaultConfig)
	return out
}

// inUnit converts a value in milliseconds to units of unitMs. If unitMs is 0, it returns value unchanged.
func inUnit(value string, unitMs int64) string {
	ms, err := strconv.ParseInt(value, 10, 64)
	if err != nil || unitMs == 0 {
		return value
	}
	return strconv.FormatInt(ms/unitMs, 10)
}

// brokerConfigValues returns this node's settings, keyed by Kafka broker config name.
func (c *call) brokerConfigValues(image *cluster.Image) map[string]string {
	o := &c.srv.opts
	self := strconv.Itoa(int(c.admin().Self()))
	values := map[string]string{
		"auto.create.topics.enable": strconv.FormatBool(o.AutoCreate),
		"broker.id":                 self,
		"node.id":                   self,
		"num.partitions":            strconv.Itoa(int(c.admin().DefaultPartitions())),
		"connections.max.idle.ms":   strconv.FormatInt(o.IdleTimeout.Milliseconds(), 10),
		"fetch.max.bytes":           strconv.Itoa(o.FetchMaxBytes),
		"log.dirs":                  c.admin().LogDir(),
		"max.connections":           strconv.Itoa(o.MaxConnections),
		"max.connections.per.ip":    strconv.Itoa(o.MaxConnectionsPerAddress),
		"max.incremental.fetch.session.cache.slots": strconv.Itoa(o.MaxFetchSessions),
		"socket.request.max.bytes":                  strconv.Itoa(o.MaxRequestBytes),
	}
	if n, ok := image.Node(c.admin().Self()); ok {
		values["advertised.listeners"] = c.listenerName() + "://" + net.JoinHostPort(n.KafkaHost,
			strconv.Itoa(int(n.KafkaPort)))
		values["broker.rack"] = n.Rack
	}
	return values
}

// listenerName returns Kafka's name for the listener's security protocol, such as SASL_SSL.
func (c *call) listenerName() string {
	name := "PLAINTEXT"
	if c.srv.opts.TLSConfig != nil {
		name = "SSL"
	}
	if c.srv.opts.Verifier != nil {
		name = "SASL_" + name
	}
	return name
}
