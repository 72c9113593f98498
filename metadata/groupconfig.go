package metadata

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata/kafkaconfig"
	"github.com/felixlog/felix/queue/queuetypes"
)

const maxConfiguredGroupBytes = 1024

// GroupConfig holds the configs of a Kafka group (KIP-848, KIP-932), or the settings of a queue. It is independent of
// whether the group exists. A stored GroupConfig is immutable.
type GroupConfig struct {
	Tenant, Group string
	Topic         ids.TopicID       // the stream of a queue; zero for a Kafka group
	Values        map[string]string // by the names in Settings, in canonical form; see also DeadLetterGrant

	Owner string `rpc:"-"` // see Builder.ActAs
}

// IsSet reports whether any config is set.
func (c *GroupConfig) IsSet() bool { return len(c.Values) > 0 }

// Bytes returns the config's size, as counted toward MaxRuleBytes. It allows for every value, so that only a
// dead-letter topic, a Kafka group's order or the attributes of an SQS queue can need more space.
func (c *GroupConfig) Bytes() int {
	const valueBytes = 64
	longBytes := len(c.DeadLetterTopic()) + len(c.Values[deadLetterSources]) + len(c.Values[orderSources]) +
		len(c.Values[deadLetterAuthor]) + len(c.Values[copiedSettings]) + len(c.Values[SQSKey])
	return textBytes(c.Tenant, c.Group) + longBytes + valueBytes*len(c.Settings())
}

func (c *GroupConfig) compareKey(o *GroupConfig) int {
	return cmp.Or(strings.Compare(c.Tenant, o.Tenant), c.Topic.Compare(o.Topic), strings.Compare(c.Group, o.Group))
}

func (c *GroupConfig) change(ch kafkaconfig.ConfigChange) error {
	s := c.setting(ch.Name)
	switch {
	case ch.Op == kafkaconfig.ConfigDelete:
		delete(c.Values, s.Name) // does nothing unless ch names a setting
		return nil
	case s.Name == "":
		return errcode.Newf(errcode.InvalidConfig, "unknown group config %.128q", ch.Name)
	case ch.Op != kafkaconfig.ConfigSet:
		return errcode.Newf(errcode.InvalidConfig, "%s is not a list", s.Name)
	}
	value, err := s.parse(strings.TrimSpace(ch.Value))
	if err != nil {
		return errcode.Newf(errcode.InvalidConfig, "invalid value %.64q for %s: %w", ch.Value, s.Name, err)
	}
	if value == "" {
		delete(c.Values, s.Name)
	} else {
		c.Values[s.Name] = strings.Clone(value)
	}
	return nil
}

// GroupConfig returns a Kafka group's configs. It never returns nil.
func (m *Image) GroupConfig(tenant, group string) *GroupConfig {
	return (&GroupConfig{Tenant: tenant, Group: group}).In(m)
}

// QueueConfig returns the settings of a group's queue on t. It never returns nil.
func QueueConfig(m *Image, t *Topic, group string) *GroupConfig {
	return (&GroupConfig{Tenant: t.Tenant, Topic: t.ID, Group: group}).In(m)
}

// In returns the config in m that has c's tenant, topic and group, or an empty one.
func (c *GroupConfig) In(m *Image) *GroupConfig {
	if stored, ok := m.groupConfigs.get(c); ok {
		return stored
	}
	return &GroupConfig{Tenant: c.Tenant, Topic: c.Topic, Group: c.Group}
}

// GroupConfigs iterates over the tenant's Kafka groups and queues that have a config set.
func (m *Image) GroupConfigs(tenant string) iter.Seq[*GroupConfig] {
	from := ascend(m.groupConfigs, &GroupConfig{Tenant: tenant}, true)
	return takeWhile(from, func(c *GroupConfig) bool { return c.Tenant == tenant })
}

// GroupConfigsOn is like GroupConfigs for the queues of one topic. For the zero ID, it iterates over the Kafka groups.
func (m *Image) GroupConfigsOn(tenant string, topic ids.TopicID) iter.Seq[*GroupConfig] {
	from := ascend(m.groupConfigs, &GroupConfig{Tenant: tenant, Topic: topic}, true)
	return takeWhile(from, func(c *GroupConfig) bool { return c.Tenant == tenant && c.Topic == topic })
}

func (b *Builder) deleteQueueConfigs(t *Topic) {
	for _, c := range slices.Collect(b.m.GroupConfigsOn(t.Tenant, t.ID)) {
		deleteRule(b, &b.m.groupConfigs, c)
	}
}

// PutGroupConfig replaces a group's configs. It removes the entry if none is set.
func (b *Builder) PutGroupConfig(c *GroupConfig) {
	if !c.IsSet() {
		deleteRule(b, &b.m.groupConfigs, c)
	} else {
		replaceRule(b, &b.m.groupConfigs, c)
	}
}

// SetGroupConfig changes a group's configs atomically.
type SetGroupConfig struct {
	Tenant, Group string
	Changes       []kafkaconfig.ConfigChange
	Replace       bool        // unset the configs that Changes omits
	Topic         ids.TopicID // see GroupConfig

	Grant DeadLetterGrant // required to set a Kafka group's dead-letter or order configs; never chosen by a client
}

func (SetGroupConfig) command() {}

// Resolve validates the command and returns the configs that result from applying it to m.
func (s SetGroupConfig) Resolve(m *Image) (*GroupConfig, error) {
	c, err := s.applyChanges(m)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(s.resolveDeadLetters(m, c), s.resolveOrder(c), c.keepCopied(m)); err != nil {
		return nil, err
	}
	return c, nil
}

func (s SetGroupConfig) applyChanges(m *Image) (*GroupConfig, error) {
	if s.Group == "" || len(s.Group) > maxConfiguredGroupBytes || !utf8.ValidString(s.Group) {
		return nil, errcode.Newf(errcode.InvalidRequest, "the group id must be 1 to %d bytes of UTF-8",
			maxConfiguredGroupBytes)
	}
	if t := m.TopicByID(s.Topic); !s.Topic.IsZero() && (t == nil || t.Tenant != s.Tenant) {
		return nil, errcode.New(errcode.UnknownTopicID, "the queue's stream does not exist")
	}
	c := GroupConfig{Tenant: s.Tenant, Topic: s.Topic, Group: s.Group, Values: map[string]string{}}
	if !s.Replace {
		old := c.In(m)
		c.Owner = old.Owner
		maps.Copy(c.Values, old.Values)
	}
	for _, ch := range s.Changes {
		if err := c.change(ch); err != nil {
			return nil, err
		}
	}
	if c.QueueSettings().Backoff == NoBackoff {
		if err := m.MetadataVersion().Require(MetadataV4, "a backoff of 0"); err != nil {
			return nil, err
		}
	}
	if c.Values[QueueMaxAttempts] == queuetypes.Unlimited { // 0.4.0 would apply its default instead
		if err := m.MetadataVersion().Require(MetadataV4, "unlimited attempts"); err != nil {
			return nil, err
		}
	}
	for name := range c.Values {
		if strings.HasPrefix(name, "streams.") || name == disconnectDetection {
			if err := RequireStreams(m); err != nil {
				return nil, err
			}
		}
	}
	if err := c.checkIntervals(); err != nil {
		return nil, err
	}
	return &c, nil
}

func (c *GroupConfig) checkIntervals() error {
	streams := c.Streams(0)
	tooSlow := c.HeartbeatInterval() >= c.SessionTimeout() || c.ShareHeartbeatInterval() >= c.ShareSessionTimeout() ||
		streams.HeartbeatInterval >= streams.SessionTimeout
	if c.Topic.IsZero() && tooSlow {
		return errcode.Newf(errcode.InvalidConfig, "the heartbeat interval must be less than the session timeout")
	}
	return nil
}
