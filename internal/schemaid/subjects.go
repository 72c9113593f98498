package schemaid

import "strings"

// Part is the key or the value of a record.
type Part uint8

// The parts that can have a schema.
const (
	Key Part = iota
	Value
)

// String returns "key" or "value".
func (p Part) String() string {
	if p == Key {
		return "key"
	}
	return "value"
}

// Strategy is the rule by which serializers choose a subject.
type Strategy uint8

// The strategies of Confluent's serializers.
const (
	TopicName       Strategy = iota // TOPIC-key or TOPIC-value
	TopicRecordName                 // TOPIC-RECORD
	RecordName                      // RECORD
)

// StrategyPackage is the Java package of the strategies.
const StrategyPackage = "io.confluent.kafka.serializers.subject."

// ParseStrategy returns the strategy with a class name, which may start with StrategyPackage.
func ParseStrategy(class string) (_ Strategy, known bool) {
	switch strings.TrimPrefix(class, StrategyPackage) {
	case "TopicNameStrategy":
		return TopicName, true
	case "TopicRecordNameStrategy":
		return TopicRecordName, true
	case "RecordNameStrategy":
		return RecordName, true
	default:
		return TopicName, false
	}
}

// Subjects is a set of subjects of one tenant.
type Subjects struct {
	Name     string
	IsPrefix bool // the set has every subject that starts with Name, which may be empty
}

// Subjects returns the subjects that s can choose for a part of a topic's records. The name of a record's type is
// unknown without parsing its schema, so any name matches.
func (s Strategy) Subjects(topic string, part Part) Subjects {
	switch s {
	case TopicRecordName:
		return Subjects{Name: topic + "-", IsPrefix: true}
	case RecordName:
		return Subjects{IsPrefix: true}
	default:
		return Subjects{Name: topic + "-" + part.String()}
	}
}

// String describes s for a user, such as "the subject orders-value".
func (s Subjects) String() string {
	switch {
	case !s.IsPrefix:
		return "the subject " + s.Name
	case s.Name == "":
		return "any subject"
	default:
		return "a subject that starts with " + s.Name
	}
}
