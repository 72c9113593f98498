package console

import (
	"cmp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/internal/units"
)

const (
	configMaxAge      = "retention.ms"
	configMaxSize     = "retention.bytes"
	configCleanup     = "cleanup.policy"
	configConsistency = "felix.consistency"
)

// commonConfigs are listed first, in this order.
var commonConfigs = []string{
	configMaxAge, configMaxSize, configCleanup, configConsistency, "min.insync.replicas", "max.message.bytes",
	"compression.type", "confluent.key.schema.validation", "confluent.value.schema.validation",
}

// topicConfig is the effective value of a topic config.
type topicConfig struct {
	Name, Value, Doc string
	IsSet            bool // on the topic itself
	IsBoolean        bool
	Warning          string // why it has no effect
}

func (c topicConfig) isRetentionLimit() bool {
	return c.Name == configMaxAge || c.Name == configMaxSize
}

// isLocal reports whether the config concerns replication or tiered storage, which a mirror leaves to each cluster.
func (c topicConfig) isLocal() bool {
	isTiering := strings.HasPrefix(c.Name, "remote.") || strings.HasPrefix(c.Name, "local.retention.")
	return isTiering || c.Name == configConsistency || c.Name == "min.insync.replicas"
}

// Input returns the exact value as the form accepts it, such as "7d".
func (c topicConfig) Input() string {
	return kafka.FormatConfig(c.Name, c.Value, units.Quantity.Format)
}

// Readable returns the value for display, such as "7 d". A size may be rounded.
func (c topicConfig) Readable() string {
	return cmp.Or(kafka.FormatConfig(c.Name, c.Value, units.Quantity.Describe), "none")
}

// Source describes where the value comes from.
func (c topicConfig) Source() string {
	if c.IsSet {
		return "set on this topic"
	}
	return "cluster default"
}

// MayDelete reports whether changing the config can delete records.
func (c topicConfig) MayDelete() bool {
	return kafka.MayDeleteRecords(c.Name)
}

// Hint describes the accepted units.
func (c topicConfig) Hint() string {
	switch {
	case strings.HasSuffix(c.Name, ".ms"):
		return "Enter a duration with a unit, such as 500ms, 12h or 7d."
	case strings.HasSuffix(c.Name, ".bytes"):
		return "Enter bytes, or a size such as 500MB or 1GiB."
	default:
		return ""
	}
}

// topicConfigs holds the configs of one topic.
type topicConfigs []topicConfig

// Find returns the named config, or nil.
func (all topicConfigs) Find(name string) *topicConfig {
	if i := slices.IndexFunc(all, func(c topicConfig) bool { return c.Name == name }); i >= 0 {
		return &all[i]
	}
	return nil
}

func (all topicConfigs) hasPolicy(policy string) bool {
	c := all.Find(configCleanup)
	return c != nil && slices.Contains(strings.Split(c.Value, ","), policy)
}

// OnlyCompacted reports whether the topic is compacted, and neither retention nor trimming applies to it.
func (all topicConfigs) OnlyCompacted() bool {
	return all.hasPolicy("compact") && !all.hasPolicy("delete")
}

// Main returns the common configs, followed by the others that are set on the topic.
func (all topicConfigs) Main() (list topicConfigs) {
	for _, name := range commonConfigs {
		if c := all.Find(name); c != nil {
			list = append(list, *c)
		}
	}
	return append(list, all.uncommon(true)...)
}

// Rest returns the configs that Main omits.
func (all topicConfigs) Rest() topicConfigs { return all.uncommon(false) }

func (all topicConfigs) uncommon(isSet bool) topicConfigs {
	return slices.DeleteFunc(slices.Clone(all), func(c topicConfig) bool {
		return c.IsSet != isSet || slices.Contains(commonConfigs, c.Name)
	})
}

func newTopicConfigs(described []kmsg.DescribeConfigsResponseResourceConfig) (all topicConfigs) {
	for _, c := range described {
		all = append(all, topicConfig{
			Name: c.Name, Value: *cmp.Or(c.Value, new("")), Doc: *cmp.Or(c.Documentation, new("")),
			IsSet: c.Source == kmsg.ConfigSourceDynamicTopicConfig, IsBoolean: c.ConfigType == kmsg.ConfigTypeBoolean,
		})
	}
	for i, c := range all {
		switch {
		case !c.isRetentionLimit() || c.Input() == "unlimited" || all.hasPolicy("delete"):
		case all.hasPolicy("compact"):
			all[i].Warning = "This limit has no effect, because the topic is compacted. " +
				"To apply it, set cleanup.policy to compact,delete."
		default:
			all[i].Warning = "This limit has no effect, because cleanup.policy does not include delete."
		}
	}
	return all
}

// describeConfigs returns the named configs of each topic, or all of them without names. If some topics fail, it
// returns the others with the first error.
func describeConfigs(r *request, topics []string, names ...string) (map[string]topicConfigs, error) {
	defer r.limitTimeTo(detailTimeout)()
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.IncludeDocumentation = len(names) == 0
	for _, topic := range topics {
		req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic, ConfigNames: names,
		})
	}
	resp, err := callSeed(r, req.RequestWith)
	if err != nil {
		return nil, err
	}
	configs := map[string]topicConfigs{}
	for _, res := range resp.Resources {
		configs[res.ResourceName] = newTopicConfigs(res.Configs)
		err = cmp.Or(err, kafkaError(res.ErrorCode, res.ErrorMessage))
	}
	return configs, err
}

func setConfigCommand(r *request) command {
	value, err := kafka.ParseConfig(r.value("config"), r.value("value"))
	if err != nil {
		value = r.value("value") // the user may still be typing
	}
	return topicCommand(r, "set").flag("c", r.value("config")+"="+value).on("yes", r.forced())
}

func setConfig(r *request) (outcome, error) {
	if err := requireUnit(r.value("value")); err != nil && strings.HasSuffix(r.value("config"), ".ms") {
		return outcome{}, err
	}
	value, err := kafka.ParseConfig(r.value("config"), r.value("value"))
	if err != nil {
		return outcome{}, invalid("%s", sentence(err.Error()))
	}
	return alterConfig(r, "Set", &apitypes.TopicConfigsPatch{Set: map[string]string{r.value("config"): value}})
}

func resetConfigCommand(r *request) command {
	return topicCommand(r, "set").flag("reset", r.value("config")).on("yes", r.forced())
}

func resetConfig(r *request) (outcome, error) {
	return alterConfig(r, "Reset", &apitypes.TopicConfigsPatch{Reset: []string{r.value("config")}})
}

// alterConfig changes the config in the form, and reports its new effective value.
func alterConfig(r *request, verb string, patch *apitypes.TopicConfigsPatch) (outcome, error) {
	page, err := loadTopic(r, "settings")
	if err != nil {
		return outcome{}, err
	}
	name := r.value("config")
	if err := r.changeTopic(apitypes.TopicChangeRequest{Configs: patch}); err != nil {
		return outcome{}, err
	}
	message := verb + " " + name + "."
	configs, _ := describeConfigs(r, []string{page.Topic}) // the change has succeeded in any case
	if c := configs[page.Topic].Find(name); c != nil && c.Value != "" {
		message = strings.TrimSpace(verb + " " + name + " to " + c.Readable() + ". " + c.Warning)
	}
	return outcome{message: message, next: page.Link + "/settings"}, nil
}
