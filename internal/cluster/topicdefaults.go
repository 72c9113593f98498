package cluster

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/felixlog/felix/internal/errcode"
)

// SetTopicDefaults atomically changes the cluster-wide defaults of topic configs (KIP-226). Changes use broker config
// names, such as log.retention.ms.
type SetTopicDefaults struct {
	Changes      []ConfigChange
	Replace      bool // clear the existing defaults first, as AlterConfigs does
	ValidateOnly bool
}

func (SetTopicDefaults) command() {}

// Apply validates the changes and returns the resulting defaults in canonical form. It does not modify current.
func (c SetTopicDefaults) Apply(current map[string]string) (map[string]string, error) {
	next := map[string]string{}
	if !c.Replace {
		maps.Copy(next, current)
	}
	for _, ch := range c.Changes {
		if err := changeTopicDefault(next, ch); err != nil {
			return nil, err
		}
	}
	overrides, err := defaultsAsOverrides(next)
	if err != nil {
		return nil, err
	}
	if _, err := CanonicalOverrides(overrides); err != nil {
		return nil, err
	}
	return next, nil
}

func changeTopicDefault(defaults map[string]string, ch ConfigChange) error {
	d, synonym := TopicConfigBySynonym(ch.Name)
	if d == nil {
		return errcode.Newf(errcode.InvalidRequest,
			"cannot update %.64q dynamically: only the defaults of topic configs can be changed", ch.Name)
	}
	if len(ch.Value) > MaxOverrideLength {
		return errcode.Newf(errcode.InvalidRequest, "the value of %s exceeds %d bytes", ch.Name, MaxOverrideLength)
	}
	current := map[string]string{}
	if v, ok := defaults[ch.Name]; ok {
		current[d.Name] = v
	}
	value, set, err := ApplyConfigChange(current, ConfigChange{Name: d.Name, Op: ch.Op, Value: ch.Value})
	if err != nil {
		return err
	}
	if !set {
		delete(defaults, ch.Name)
		return nil
	}
	if defaults[ch.Name], _, err = synonym.parse(d, value); err != nil {
		return errcode.Newf(errcode.InvalidRequest, "invalid value %.64q for configuration %s: %w", value, ch.Name, err)
	}
	return nil
}

// TopicConfigBySynonym returns the topic config whose default is the named broker config, or nil if there is none.
func TopicConfigBySynonym(name string) (*ConfigDef, Synonym) {
	for i := range topicConfigs {
		for _, s := range topicConfigs[i].Synonyms {
			if s.Name == name {
				return &topicConfigs[i], s
			}
		}
	}
	return nil, Synonym{}
}

// parse returns the canonical text of value in the synonym's unit and in the unit of its topic config d.
func (s Synonym) parse(d *ConfigDef, value string) (own, converted string, err error) {
	if s.UnitMs == 0 {
		own, err = d.Check(value)
		return own, own, err
	}
	n, err := parseInt(value, 32, -1, maxInt32)
	if err != nil {
		return "", "", err
	}
	converted, err = d.Check(strconv.FormatInt(max(n*s.UnitMs, -1), 10)) // -1 means unlimited in every unit
	return strconv.FormatInt(n, 10), converted, err
}

// defaultsAsOverrides converts broker configs to topic configs. The synonym with the highest precedence wins.
func defaultsAsOverrides(defaults map[string]string) (map[string]string, error) {
	overrides, known := map[string]string{}, 0
	for i := range topicConfigs {
		d := &topicConfigs[i]
		for _, s := range slices.Backward(d.Synonyms) {
			value, ok := defaults[s.Name]
			if !ok {
				continue
			}
			_, converted, err := s.parse(d, value)
			if err != nil {
				return nil, fmt.Errorf("topic default %s: %w", s.Name, err)
			}
			overrides[d.Name] = converted
			known++
		}
	}
	if known != len(defaults) {
		return nil, errors.New("unknown topic default")
	}
	return overrides, nil
}

// NodeDefaults returns the default topic config from this node's own settings.
func (m *Image) NodeDefaults() *TopicConfig { return m.nodeDefaults }

// DefaultsFor returns the config that t's overrides apply to. Internal topics ignore cluster-wide defaults, so that a
// size limit or cleanup policy cannot break the server's own logs.
func (m *Image) DefaultsFor(t *Topic) *TopicConfig {
	if t.Internal {
		return m.nodeDefaults
	}
	return m.defaults
}

// TopicDefaults returns the cluster-wide topic defaults by broker config name. The caller must not modify the map.
func (m *Image) TopicDefaults() map[string]string { return m.topicDefaults }

// SetTopicDefaults replaces the cluster-wide topic defaults. It recomputes the config of every topic, so Diff reports
// them as changed and open shards are reconfigured.
func (b *Builder) SetTopicDefaults(defaults map[string]string) error {
	if maps.Equal(defaults, b.m.topicDefaults) {
		return nil
	}
	return b.resolveDefaults(defaults)
}

// resolveDefaults applies defaults to StaticDefaults, and the result to every topic.
func (b *Builder) resolveDefaults(defaults map[string]string) error {
	overrides, err := defaultsAsOverrides(defaults)
	if err != nil {
		return err
	}
	config, err := ParseTopicConfig(overrides, b.m.StaticDefaults())
	if err != nil {
		return err
	}
	b.m.topicDefaults, b.m.defaults = defaults, config
	for _, t := range b.m.SortedTopics() {
		if t.Internal {
			continue
		}
		if err := b.PutTopic(t.Clone()); err != nil {
			return err
		}
	}
	return nil
}
