package kafkaproto

import (
	"strings"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// splitTopicName returns the namespace and stream for a Kafka topic name, or an InvalidTopic error. It does not
// allocate for valid names.
//
// "a.b.c" is stream "b.c" in namespace "a". Any name without a namespace prefix, such as "orders", "__heartbeat.db" or
// "default.orders", is a stream of exactly that name in the default namespace. The mapping is one-to-one, covers every
// name that Kafka accepts and does not depend on which namespaces exist. All APIs use it.
func splitTopicName(topic string) (namespace, stream string, err error) {
	if err := metadata.ValidateTopicName(topic); err != nil {
		return "", "", err
	}
	if namespace, stream, ok := ids.CutNamespace(topic); ok {
		return namespace, stream, nil
	}
	return ids.DefaultNamespace, topic, nil
}

// joinTopicName returns the Kafka topic name of a stream. It returns "" if the stream has none, because the name would
// be too long or belongs to another stream.
func joinTopicName(namespace, stream string) string {
	if namespace == ids.DefaultNamespace {
		if _, _, prefixed := ids.CutNamespace(stream); prefixed {
			return ""
		}
		return stream
	}
	if strings.IndexByte(namespace, '.') >= 0 || len(namespace)+1+len(stream) > metadata.MaxTopicLength {
		return ""
	}
	return namespace + "." + stream
}

// topicNameOf is like joinTopicName, but also returns "" for a stream that uses the name of an internal topic.
func topicNameOf(t *metadata.Topic) string {
	if !t.Internal && isReservedTopic(t.Namespace, t.Name) {
		return ""
	}
	return joinTopicName(t.Namespace, t.Name)
}

// isReservedTopic reports whether a name belongs to one of Kafka's internal topics, which clients cannot create or
// change.
func isReservedTopic(namespace, stream string) bool {
	switch stream {
	case metadata.GroupsKafkaName, "__transaction_state", "__share_group_state", "__cluster_metadata":
		return namespace == ids.DefaultNamespace
	default:
		return false
	}
}

// visible reports whether t is exposed to Kafka clients, which see only durable, non-internal topics.
func visible(t *metadata.Topic) bool { return t != nil && t.Durable && !t.Internal }

var (
	// errNoTopic is returned for a name that matches no visible topic.
	errNoTopic = errcode.New(errcode.UnknownShard, "this server does not host this topic")
	// errNoTopicID is returned for an ID that matches no visible topic.
	errNoTopicID = errcode.New(errcode.UnknownTopicID, "no topic has this id")
	// errForbidden is returned for a topic that the caller may not access, whether or not it exists.
	errForbidden = errcode.New(errcode.UnauthorizedTopic, "the principal is not authorized to access this topic")
	// errInternalTopic is returned for a write to an internal topic.
	errInternalTopic = errcode.New(errcode.InvalidTopic, "this topic is internal to the server")
)
