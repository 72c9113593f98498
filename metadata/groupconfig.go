package metadata

import (
	"cmp"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

const (
	defaultGroupSessionMs   = 45_000
	defaultGroupHeartbeatMs = 5_000
	maxGroupConfigMs        = 1_800_000
	maxConfiguredGroupBytes = 1024
)

// GroupConfig holds the configs of a Kafka consumer group (KIP-848). It is independent of whether the group exists.
// Zero fields are unset. A stored GroupConfig is immutable.
type GroupConfig struct {
	Tenant, Group                         string
	SessionTimeoutMs, HeartbeatIntervalMs int32

	Owner string `rpc:"-"` // see Builder.ActAs
}

// GroupSetting is one config of a group.
type GroupSetting struct {
	Name, Doc    string
	Value        *int32 // the field of the GroupConfig
	Default, Min int32
}

// Settings lists c's configs.
func (c *GroupConfig) Settings() []GroupSetting {
	return []GroupSetting{
		{
			Name: "consumer.heartbeat.interval.ms", Doc: "Interval between a member's heartbeats.",
			Value: &c.HeartbeatIntervalMs, Default: defaultGroupHeartbeatMs, Min: 100,
		},
		{
			Name: "consumer.session.timeout.ms", Doc: "Time without a heartbeat after which a member is removed.",
			Value: &c.SessionTimeoutMs, Default: defaultGroupSessionMs, Min: 6000,
		},
	}
}

// IsSet reports whether any config is set.
func (c *GroupConfig) IsSet() bool { return c.SessionTimeoutMs != 0 || c.HeartbeatIntervalMs != 0 }

// SessionTimeout returns the effective session timeout.
func (c *GroupConfig) SessionTimeout() time.Duration {
	return time.Duration(cmp.Or(c.SessionTimeoutMs, defaultGroupSessionMs)) * time.Millisecond
}

// HeartbeatInterval returns the effective heartbeat interval.
func (c *GroupConfig) HeartbeatInterval() time.Duration {
	return time.Duration(cmp.Or(c.HeartbeatIntervalMs, defaultGroupHeartbeatMs)) * time.Millisecond
}

// Bytes returns the config's size, as counted toward MaxRuleBytes.
func (c *GroupConfig) Bytes() int { return textBytes(c.Tenant, c.Group) }

func (c *GroupConfig) compareKey(o *GroupConfig) int {
	return compareNames(c.Tenant, o.Tenant, c.Group, o.Group)
}

func (c *GroupConfig) change(ch kafkaconfig.ConfigChange) error {
	settings := c.Settings()
	i := slices.IndexFunc(settings, func(s GroupSetting) bool { return s.Name == ch.Name })
	if i < 0 && ch.Op == kafkaconfig.ConfigDelete {
		return nil // an unknown config is never set
	} else if i < 0 {
		return errcode.Newf(errcode.InvalidConfig, "unknown group config %.128q", ch.Name)
	}
	s := settings[i]
	n, err := strconv.ParseInt(strings.TrimSpace(ch.Value), 10, 32)
	if ch.Op == kafkaconfig.ConfigDelete {
		n = 0
	} else if ch.Op != kafkaconfig.ConfigSet || err != nil || n < int64(s.Min) || n > maxGroupConfigMs {
		return errcode.Newf(errcode.InvalidConfig, "set %s to a number from %d to %d", s.Name, s.Min, maxGroupConfigMs)
	}
	*s.Value = int32(n)
	return nil
}

// GroupConfig returns a group's configs. It never returns nil.
func (m *Image) GroupConfig(tenant, group string) *GroupConfig {
	unset := &GroupConfig{Tenant: tenant, Group: group}
	if c, ok := m.groupConfigs.get(unset); ok {
		return c
	}
	return unset
}

// GroupConfigs iterates over the tenant's groups that have a config set.
func (m *Image) GroupConfigs(tenant string) iter.Seq[*GroupConfig] {
	from := m.groupConfigs.from(&GroupConfig{Tenant: tenant}, true)
	return takeWhile(from, func(c *GroupConfig) bool { return c.Tenant == tenant })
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
	Replace       bool // unset the configs that Changes omits
}

func (SetGroupConfig) command() {}

// Resolve validates the command and returns the configs that result from applying it to m.
func (s SetGroupConfig) Resolve(m *Image) (*GroupConfig, error) {
	if s.Group == "" || len(s.Group) > maxConfiguredGroupBytes || !utf8.ValidString(s.Group) {
		return nil, errcode.Newf(errcode.InvalidRequest, "the group id must be 1 to %d bytes of UTF-8",
			maxConfiguredGroupBytes)
	}
	c := GroupConfig{Tenant: s.Tenant, Group: s.Group}
	if !s.Replace {
		c = *m.GroupConfig(s.Tenant, s.Group)
	}
	for _, ch := range s.Changes {
		if err := c.change(ch); err != nil {
			return nil, err
		}
	}
	if c.HeartbeatInterval() >= c.SessionTimeout() {
		return nil, errcode.Newf(errcode.InvalidConfig, "the heartbeat interval must be less than the session timeout")
	}
	return &c, nil
}
