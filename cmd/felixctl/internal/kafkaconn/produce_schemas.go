package kafkaconn

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/internal/schemaid"
)

// schemaRules holds the schemas that a topic requires, by schemaid.Part. The Kafka client drops the server's reason for
// a rejection, so felixctl has to work it out.
type schemaRules [2]struct {
	enabled  bool
	subjects schemaid.Subjects
}

func parseSchemaRules(topic string, configs map[string]string) (rules schemaRules) {
	for _, part := range []schemaid.Part{schemaid.Key, schemaid.Value} {
		prefix := "confluent." + part.String()
		strategy, _ := schemaid.ParseStrategy(configs[prefix+".subject.name.strategy"])
		rules[part].enabled = configs[prefix+".schema.validation"] == "true"
		rules[part].subjects = strategy.Subjects(topic, part)
	}
	return rules
}

func (rules *schemaRules) collect(r *kgo.Record) (c schemaid.Collector) {
	var headers schemaid.Headers
	for _, h := range r.Headers {
		headers.Add([]byte(h.Key), h.Value)
	}
	c.Reset(rules[schemaid.Key].enabled, rules[schemaid.Value].enabled)
	c.Add(0, r.Key, r.Value, &headers)
	return c
}

func (rules *schemaRules) enabled() bool {
	return rules[schemaid.Key].enabled || rules[schemaid.Value].enabled
}

// missingID returns why r has no usable schema ID, or "" if it has one or needs none.
func (rules *schemaRules) missingID(topic string, r *kgo.Record) string {
	if !rules.enabled() {
		return ""
	}
	f := rules.collect(r).Fault
	if f.Err == nil {
		return ""
	}
	flag := [...]string{schemaid.Key: "--key-schema", schemaid.Value: "--schema"}[f.Part]
	return f.Explain(topic, rules[f.Part].subjects) + ": encode it with " + flag
}

// unregisteredID explains the rejection of a batch whose records all have schema IDs.
func (rules *schemaRules) unregisteredID(topic string) string {
	text := "the record is invalid, probably because of its schema ID: " + topic + " requires"
	for part, rule := range rules {
		if rule.enabled {
			text += fmt.Sprintf(" %ss with a schema of %s,", schemaid.Part(part), rule.subjects)
		}
	}
	return text + " and felixctl topic describe " + topic + " shows the last rejection"
}
