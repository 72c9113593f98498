package kafkaproto

import (
	"strings"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
)

// topicNamer maps Kafka topic names to Felix namespaces and streams and back. "a.b.c" is stream "b.c" in namespace
// "a". A name without a dot is a stream in the default namespace. All APIs use this one mapping.
type topicNamer struct {
	defaultNamespace string
}

// split returns the namespace and stream for a topic name, or an InvalidTopic error. A name prefixed with the default
// namespace is invalid, because the topic would have two names. split does not allocate for valid names.
func (n topicNamer) split(topic string) (namespace, stream string, err error) {
	namespace, stream, dotted := strings.Cut(topic, ".")
	switch {
	case !dotted:
		namespace, stream = n.defaultNamespace, topic
	case len(topic) > cluster.MaxTopicLength || topic == "." || topic == "..":
		return "", "", errTopicName
	case namespace == n.defaultNamespace:
		return "", "", errDefaultPrefix
	default:
		if err := cluster.ValidateName("namespace", namespace); err != nil {
			return "", "", err
		}
	}
	if err := cluster.ValidateStreamName(namespace, stream); err != nil {
		return "", "", err
	}
	return namespace, stream, nil
}

// join returns the Kafka topic name of a stream. It returns "" if the stream has none: its namespace contains a dot,
// it is in the default namespace and contains a dot, or the name would be too long.
func (n topicNamer) join(namespace, stream string) string {
	if namespace == n.defaultNamespace {
		if strings.IndexByte(stream, '.') >= 0 {
			return ""
		}
		return stream
	}
	if strings.IndexByte(namespace, '.') >= 0 || len(namespace)+1+len(stream) > cluster.MaxTopicLength {
		return ""
	}
	return namespace + "." + stream
}

// visible reports whether t is exposed to Kafka clients, which see only durable, non-internal topics.
func visible(t *cluster.Topic) bool { return t != nil && t.Durable && !t.Internal }

var (
	errTopicName = errcode.New(errcode.InvalidTopic,
		"a topic name must have at most 249 characters and must not be '.' or '..'")
	errDefaultPrefix = errcode.New(errcode.InvalidTopic,
		"a topic in the default namespace must be named without the namespace prefix")
	// errNoTopic is returned for a name that matches no visible topic.
	errNoTopic = errcode.New(errcode.UnknownShard, "this server does not host this topic")
	// errNoTopicID is returned for an ID that matches no visible topic.
	errNoTopicID = errcode.New(errcode.UnknownTopicID, "no topic has this id")
	// errForbidden is returned for a topic that the caller may not access, whether or not it exists.
	errForbidden = errcode.New(errcode.UnauthorizedTopic, "the principal is not authorized to access this topic")
	// errInternalTopic is returned for a write to an internal topic.
	errInternalTopic = errcode.New(errcode.InvalidTopic, "this topic is internal to the server")
)
