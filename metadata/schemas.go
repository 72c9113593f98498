package metadata

import (
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/schemaid"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// SchemaSubjects returns the subjects whose schemas t accepts for a part of its records, if it validates that part.
func (t *Topic) SchemaSubjects(part schemaid.Part) schemaid.Subjects {
	return t.Config.Schemas[part].Strategy.Subjects(t.FullName(), part)
}

// CheckSchemaValidation returns an InvalidConfig error if t's overrides validate schemas, although t has no Kafka name.
// Serializers derive their subjects from that name.
func (t *Topic) CheckSchemaValidation() error {
	if name := kafkaconfig.EnabledSchemaValidation(t.Overrides); name != "" && !hasTopicName(t) {
		return errcode.Newf(errcode.InvalidConfig,
			"%s requires a topic that has a Kafka name, from which its subjects get theirs", name)
	}
	return nil
}

// CheckWithoutRegistry returns an InvalidConfig error if setting configs would make a topic reject every record. Only a
// node that does not serve the schema registry calls it. Other nodes may serve it, which the metadata shows once they
// have stored a schema.
func (m *Image) CheckWithoutRegistry(configs map[string]string) error {
	name := kafkaconfig.EnabledSchemaValidation(configs)
	if name == "" || m.TopicByID(SchemasTopicID) != nil {
		return nil
	}
	return errcode.Newf(errcode.InvalidConfig, "%s requires the schema registry, which is off on this node and has no "+
		"schemas: set schema_registry.listen, or first register a schema through a node that has that setting", name)
}
