package kafkaconfig

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// ConfigType is the type of a config value. The values match DescribeConfigs.
type ConfigType int8

// Config value types.
const (
	TypeBoolean  ConfigType = 1
	TypeString   ConfigType = 2
	TypeInt      ConfigType = 3
	TypeShort    ConfigType = 4
	TypeLong     ConfigType = 5
	TypeDouble   ConfigType = 6
	TypeList     ConfigType = 7
	TypeClass    ConfigType = 8
	TypePassword ConfigType = 9
)

// Synonym names a broker setting that provides the default for a topic config.
type Synonym struct {
	Name   string
	UnitMs int64 // milliseconds per unit, for settings in hours or minutes; 0 if the units match
}

// ConfigDef defines a topic config: its name, type, default and parser.
type ConfigDef struct {
	Name    string
	Type    ConfigType
	Default string // built-in default in canonical form
	Doc     string
	// Synonyms lists the equivalent broker settings, highest precedence first, for DescribeConfigs.
	Synonyms []Synonym
	// Since is the metadata version that a cluster needs to store the config. It is 0 if every cluster can.
	Since uint32

	// set parses value into c and returns the canonical text.
	set func(c *TopicConfig, value string) (string, error)
	// get returns the value in c as canonical text.
	get func(c *TopicConfig) string
}

// Value returns this config's value in c as canonical text.
func (d *ConfigDef) Value(c *TopicConfig) string { return d.get(c) }

// sinceVersion returns d with its metadata version. Only a config above the oldest version at which a node serves
// needs it.
//
//nolint:unused // not every release adds a config
func sinceVersion(version uint32, d ConfigDef) ConfigDef {
	d.Since = version
	return d
}

// Check parses a value and returns its canonical text.
func (d *ConfigDef) Check(value string) (string, error) { return d.set(new(TopicConfig), value) }

// TopicConfigs returns all topic config definitions, sorted by name. The caller must not modify the slice.
func TopicConfigs() []ConfigDef { return topicConfigs }

// TopicConfigByName returns the definition of a topic config, or nil if the name is unknown.
func TopicConfigByName(name string) *ConfigDef {
	i, ok := slices.BinarySearchFunc(topicConfigs, name,
		func(d ConfigDef, name string) int { return strings.Compare(d.Name, name) })
	if !ok {
		return nil
	}
	return &topicConfigs[i]
}

var errNotBoolean = errors.New("must be true or false")

func parseBool(s string) (bool, error) {
	switch strings.ToLower(strings.TrimSpace(s)) {
	case "true":
		return true, nil
	case "false":
		return false, nil
	default:
		return false, errNotBoolean
	}
}

func parseInt(s string, bits int, low, high int64) (int64, error) {
	v, err := strconv.ParseInt(strings.TrimSpace(s), 10, bits)
	if err != nil {
		return 0, fmt.Errorf("must be a %d-bit integer", bits)
	}
	if v < low {
		return 0, fmt.Errorf("must be at least %d", low)
	}
	if v > high {
		return 0, fmt.Errorf("must be no more than %d", high)
	}
	return v, nil
}

// splitList splits a comma-separated list and trims each element. It returns nil for an empty string.
func splitList(s string) []string {
	s = strings.TrimSpace(s)
	if s == "" {
		return nil
	}
	parts := strings.Split(s, ",")
	for i := range parts {
		parts[i] = strings.TrimSpace(parts[i])
	}
	return parts
}

func joinList(list []string) string { return strings.Join(list, ",") }

// boolDef defines a config whose default is false.
func boolDef(name string, field func(*TopicConfig) *bool, doc string, synonyms ...Synonym) ConfigDef {
	return ConfigDef{
		Name: name, Type: TypeBoolean, Default: "false", Doc: doc, Synonyms: synonyms,
		set: func(c *TopicConfig, value string) (string, error) {
			v, err := parseBool(value)
			if err != nil {
				return "", err
			}
			*field(c) = v
			return strconv.FormatBool(v), nil
		},
		get: func(c *TopicConfig) string { return strconv.FormatBool(*field(c)) },
	}
}

func intDef(
	name, def string, low, high int64, field func(*TopicConfig) *int32, doc string, synonyms ...Synonym,
) ConfigDef {
	return ConfigDef{
		Name: name, Type: TypeInt, Default: def, Doc: doc, Synonyms: synonyms,
		set: func(c *TopicConfig, value string) (string, error) {
			v, err := parseInt(value, 32, low, high)
			if err != nil {
				return "", err
			}
			*field(c) = int32(v)
			return strconv.FormatInt(v, 10), nil
		},
		get: func(c *TopicConfig) string { return strconv.FormatInt(int64(*field(c)), 10) },
	}
}

func longDef(name, def string, low int64, field func(*TopicConfig) *int64, doc string, synonyms ...Synonym) ConfigDef {
	d := wideIntDef(name, def, low, math.MaxInt64, field, doc, synonyms...)
	d.Type = TypeLong
	return d
}

// wideIntDef defines a config of Kafka type INT that is stored as an int64, for use in 64-bit arithmetic.
func wideIntDef(
	name, def string, low, high int64, field func(*TopicConfig) *int64, doc string, synonyms ...Synonym,
) ConfigDef {
	return ConfigDef{
		Name: name, Type: TypeInt, Default: def, Doc: doc, Synonyms: synonyms,
		set: func(c *TopicConfig, value string) (string, error) {
			bits := 64
			if high == maxInt32 {
				bits = 32
			}
			v, err := parseInt(value, bits, low, high)
			if err != nil {
				return "", err
			}
			*field(c) = v
			return strconv.FormatInt(v, 10), nil
		},
		get: func(c *TopicConfig) string { return strconv.FormatInt(*field(c), 10) },
	}
}

// enumDef defines a string config with a fixed, case-sensitive set of values.
func enumDef(
	name, def string, names []string, field func(c *TopicConfig, set *string) string, doc string, synonyms ...Synonym,
) ConfigDef {
	return ConfigDef{
		Name: name, Type: TypeString, Default: def, Doc: doc, Synonyms: synonyms,
		set: func(c *TopicConfig, value string) (string, error) {
			value = strings.TrimSpace(value)
			if !slices.Contains(names, value) {
				return "", fmt.Errorf("must be one of %s", strings.Join(names, ", "))
			}
			field(c, &value)
			return value, nil
		},
		get: func(c *TopicConfig) string { return field(c, nil) },
	}
}

// throttleDef defines a config that holds a list of partition:broker pairs, or "*". The value is validated and stored
// but has no effect.
func throttleDef(name string, field func(*TopicConfig) *string, doc string) ConfigDef {
	return ConfigDef{
		Name: name, Type: TypeList, Default: "", Doc: doc,
		set: func(c *TopicConfig, value string) (string, error) {
			list := splitList(value)
			for _, e := range list {
				if e == "*" && len(list) == 1 {
					continue
				}
				partition, broker, ok := strings.Cut(e, ":")
				_, err := parseInt(partition, 32, 0, math.MaxInt32)
				_, err2 := parseInt(broker, 32, 0, math.MaxInt32)
				if !ok || err != nil || err2 != nil {
					return "", errors.New("must be * or a list of partition:broker pairs")
				}
			}
			*field(c) = joinList(list)
			return *field(c), nil
		},
		get: func(c *TopicConfig) string { return *field(c) },
	}
}

// Inapplicable returns the reason why the config has no effect in Felix, or "" if it has one. Such configs are still
// accepted, because tools copy them from Kafka.
func (d *ConfigDef) Inapplicable() string {
	switch d.Name {
	case "file.delete.delay.ms":
		return "segment files are deleted immediately, which does not disturb readers"
	case "follower.replication.throttled.replicas", "leader.replication.throttled.replicas":
		return "throttles apply to all new replicas, and never to other followers"
	case "remote.copy.lag.bytes", "remote.copy.lag.ms":
		return "a segment is uploaded as soon as it has rolled"
	case "segment.index.bytes":
		return "index files are written once and never preallocated"
	case "segment.jitter.ms":
		return "segments roll without jitter and are synced in the background"
	case "unclean.leader.election.enable":
		return "an out-of-sync replica never becomes leader"
	default:
		return ""
	}
}
