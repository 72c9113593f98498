package kafkaconfig

import (
	"errors"
	"strings"

	"github.com/felixlog/felix/internal/schemaid"
)

// The topic configs that make records require a registered schema. They have Confluent's names.
const (
	KeySchemaValidation   = "confluent.key.schema.validation"
	KeySubjectStrategy    = "confluent.key.subject.name.strategy"
	ValueSchemaValidation = "confluent.value.schema.validation"
	ValueSubjectStrategy  = "confluent.value.subject.name.strategy"
)

// SchemaValidation holds the configs for the schemas of either keys or values.
type SchemaValidation struct {
	Enabled  bool
	Strategy schemaid.Strategy
	// strategyText is the strategy as it was set, so that a tool which compares configs finds no difference.
	strategyText string
}

// ValidatesSchemas reports whether keys or values require a schema ID.
func (c *TopicConfig) ValidatesSchemas() bool {
	return c.Schemas[schemaid.Key].Enabled || c.Schemas[schemaid.Value].Enabled
}

// ConfiguresSchemas reports whether the config is part of a SchemaValidation.
func (d *ConfigDef) ConfiguresSchemas() bool {
	switch d.Name {
	case KeySchemaValidation, KeySubjectStrategy, ValueSchemaValidation, ValueSubjectStrategy:
		return true
	default:
		return false
	}
}

// EnabledSchemaValidation returns the name of one of configs that switches validation on, or "".
func EnabledSchemaValidation(configs map[string]string) string {
	for _, name := range []string{ValueSchemaValidation, KeySchemaValidation} {
		if enabled, _ := parseBool(configs[name]); enabled {
			return name
		}
	}
	return ""
}

func schemaValidationDef(name string, part schemaid.Part) ConfigDef {
	return boolDef(name, func(c *TopicConfig) *bool { return &c.Schemas[part].Enabled },
		"Whether each new record's "+part.String()+" must be null or have the ID of a schema in the topic's subject.")
}

func subjectStrategyDef(name string, part schemaid.Part) ConfigDef {
	return ConfigDef{
		Name: name, Type: TypeString, Default: schemaid.StrategyPackage + "TopicNameStrategy",
		Doc: "Which subjects validation accepts for the " + part.String() + ": TopicNameStrategy (TOPIC-" + part.String() +
			"), TopicRecordNameStrategy (any that starts with TOPIC-) or RecordNameStrategy (any).",
		set: func(c *TopicConfig, value string) (string, error) {
			value = strings.TrimSpace(value)
			strategy, known := schemaid.ParseStrategy(value)
			if !known {
				return "", errors.New("must be TopicNameStrategy, TopicRecordNameStrategy or RecordNameStrategy")
			}
			c.Schemas[part].Strategy, c.Schemas[part].strategyText = strategy, value
			return value, nil
		},
		get: func(c *TopicConfig) string { return c.Schemas[part].strategyText },
	}
}
