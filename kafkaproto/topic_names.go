package kafkaproto

import (
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// splitTopicName returns the namespace and stream for a Kafka topic name, or an InvalidTopic error. It does not
// allocate for valid names.
func splitTopicName(topic string) (namespace, stream string, err error) {
	if err := metadata.ValidateTopicName(topic); err != nil {
		return "", "", err
	}
	namespace, stream = ids.ParseStreamName(topic)
	return namespace, stream, nil
}

// topicNameOf is like ids.TopicName, but also returns "" for a stream that uses the name of an internal topic.
func topicNameOf(t *metadata.Topic) string {
	if !t.Internal && metadata.IsReservedTopic(t.Namespace, t.Name) {
		return ""
	}
	return ids.TopicName(t.Namespace, t.Name)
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
