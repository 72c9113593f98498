package kafkaconn

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/units"
)

// Names of topic configs.
const (
	ConfigMaxAge      = "retention.ms"
	ConfigMaxSize     = "retention.bytes"
	ConfigCleanup     = "cleanup.policy"
	ConfigTiered      = "remote.storage.enable"
	ConfigConsistency = "felix.consistency"
)

// Sources of a config value.
const (
	SourceTopic   = "set on topic"
	SourceCluster = "cluster default"
)

// ConfigEntry is the effective value of a topic config and its source.
type ConfigEntry struct {
	Name   string `json:"name"`
	Value  string `json:"value"`
	Source string `json:"source"`
	Secret bool   `json:"sensitive,omitempty"`
	// Pending describes where and until when the previous value still applies.
	Pending string `json:"pending,omitempty"`
}

// ConfigList holds the configs of one topic, sorted by name.
type ConfigList []ConfigEntry

// NewConfigList converts the configs of a topic.
func NewConfigList(configs []kadm.Config) (list ConfigList) {
	for _, c := range configs {
		e := ConfigEntry{Name: c.Key, Value: c.MaybeValue(), Source: SourceCluster, Secret: c.Sensitive}
		if c.Source.String() == "DYNAMIC_TOPIC_CONFIG" {
			e.Source = SourceTopic
		}
		list = append(list, e)
	}
	slices.SortFunc(list, func(x, y ConfigEntry) int { return strings.Compare(x.Name, y.Name) })
	return list
}

// Get returns the named config, or the zero value.
func (l ConfigList) Get(name string) ConfigEntry {
	if i := slices.IndexFunc(l, func(e ConfigEntry) bool { return e.Name == name }); i >= 0 {
		return l[i]
	}
	return ConfigEntry{}
}

// ConfigLabels names the configs that are shown even if they have their default value.
var ConfigLabels = map[string]string{
	ConfigMaxAge: "max age", ConfigMaxSize: "max size", ConfigCleanup: "cleanup", ConfigConsistency: "consistency",
}

// Notable returns the configs that are set on the topic or have a label.
func (l ConfigList) Notable() ConfigList {
	return slices.DeleteFunc(slices.Clone(l), func(e ConfigEntry) bool {
		return e.Source != SourceTopic && ConfigLabels[e.Name] == ""
	})
}

// Ignores reports whether e is a retention limit that the cleanup policy does not apply.
func (l ConfigList) Ignores(e ConfigEntry) bool {
	isLimit := e.Name == ConfigMaxAge || e.Name == ConfigMaxSize
	return isLimit && e.Value != "-1" && l.Get(ConfigCleanup).Value == "compact"
}

// Effective formats the effect of e and its source, as in "7 d, cluster default".
func (l ConfigList) Effective(e ConfigEntry) string {
	if l.Ignores(e) {
		return "unlimited, because the topic is only compacted"
	}
	text := cli.OrDash(kafka.FormatConfig(e.Name, e.Value, units.Quantity.Describe))
	if n, _ := strconv.ParseInt(e.Value, 10, 64); e.Name == ConfigMaxSize && n > 0 && text != "unlimited" {
		text += " per partition"
	}
	if e.Pending != "" {
		return text + ", " + e.Source + "; " + e.Pending
	}
	return text + ", " + e.Source
}

// DescribeConfigs returns the configuration of a Kafka topic.
func DescribeConfigs(ctx context.Context, c *kafka.Client, topic string) (ConfigList, error) {
	responses, err := c.Admin.DescribeTopicConfigs(ctx, topic)
	r, missing := responses.On(topic, nil)
	return NewConfigList(r.Configs), kafka.Wrap("read configuration of "+topic, cmp.Or(err, missing, r.Err), r.ErrMessage)
}

// brokerConfigSources describes the sources of a broker's configs, by their names in the protocol.
var brokerConfigSources = map[string]string{
	"DYNAMIC_DEFAULT_BROKER_CONFIG": "set on cluster", "STATIC_BROKER_CONFIG": "node setting", "DEFAULT_CONFIG": "default",
	"DYNAMIC_BROKER_CONFIG": "set on broker",
}

// BrokerConfigs returns the configs of one broker, which include the cluster-wide ones.
func BrokerConfigs(ctx context.Context, c *kafka.Client) (list ConfigList, _ error) {
	const op = "read the broker configs"
	m, err := c.Admin.BrokerMetadata(ctx)
	if err != nil || len(m.Brokers) == 0 {
		return nil, kafka.Wrap(op, cmp.Or(err, errors.New("there is no broker")), "")
	}
	results, err := c.Admin.DescribeBrokerConfigs(ctx, m.Brokers[0].NodeID)
	err = kafka.Wrap(op, err, "")
	for _, r := range results {
		err = cmp.Or(err, kafka.Wrap(op, r.Err, r.ErrMessage))
		for _, config := range r.Configs {
			list = append(list, ConfigEntry{
				Name: config.Key, Value: config.MaybeValue(), Source: brokerConfigSources[config.Source.String()],
			})
		}
	}
	slices.SortFunc(list, func(x, y ConfigEntry) int { return strings.Compare(x.Name, y.Name) })
	return list, err
}
