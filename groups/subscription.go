package groups

import (
	"encoding/binary"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// topicName returns the name that Kafka clients use for t.
func topicName(t *metadata.Topic) string {
	if t.ID == metadata.GroupsTopicID {
		return metadata.GroupsKafkaName
	}
	return t.FullName()
}

// topicByName returns the topic that the Kafka clients of k's tenant know by name, or nil.
func topicByName(img *metadata.Image, k Key, name string) *metadata.Topic {
	if name == metadata.GroupsKafkaName {
		return img.TopicByID(metadata.GroupsTopicID)
	}
	namespace, stream := ids.ParseStreamName(name)
	t := img.Topic(k.Tenant, namespace, stream)
	if t == nil || !t.Durable || t.Internal || !img.HasTenant(k.Tenant, k.Incarnation) ||
		metadata.ValidateTopicName(name) != nil {
		return nil
	}
	return t
}

// subscriptions returns the names of the topics that the group's members subscribe to. It returns false if any
// subscription is missing or malformed.
func (e *groupEntry) subscriptions() (map[string]bool, bool) {
	if g := e.offsetGroup(); g != nil {
		return g.Subscribed(), true
	}
	names := map[string]bool{}
	for _, m := range e.g.byID {
		if !parseSubscription(m.metadata(e.g.protocol), func(name []byte) { names[string(name)] = true }) {
			return nil, false
		}
	}
	return names, true
}

// parseSubscription calls yield for each topic in a Kafka ConsumerProtocolSubscription, and reports whether b is well
// formed. It ignores the version-specific fields after the topic list.
func parseSubscription(b []byte, yield func(name []byte)) bool {
	if len(b) < 6 || int16(binary.BigEndian.Uint16(b)) < 0 {
		return false
	}
	n := int32(binary.BigEndian.Uint32(b[2:]))
	b = b[6:]
	if n < 0 || int64(n) > int64(len(b)/2) {
		return false
	}
	for range n {
		if len(b) < 2 {
			return false
		}
		size := int(int16(binary.BigEndian.Uint16(b)))
		b = b[2:]
		if size < 0 || size > len(b) {
			return false
		}
		yield(b[:size])
		b = b[size:]
	}
	return true
}
