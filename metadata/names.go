package metadata

import (
	"strings"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// Name and size limits. The state machine enforces them, so they must be the same on every node.
const (
	MaxNameLength         = ids.MaxNameLength  // tenant and namespace
	MaxTopicLength        = ids.MaxTopicLength // "<namespace>.<stream>", or the stream alone in the default namespace
	MaxPartitionsPerTopic = 100_000
	MaxPartitions         = 1_000_000 // per cluster
	MaxDeletedTopicIDs    = 16_384    // deleted topic IDs kept in an image
	MaxDisplayNameLength  = 256       // bytes, for a tenant or namespace
)

// Cluster-wide limits, which cap each node's memory use and the snapshot size.
const (
	MaxTenants       = 10_000
	MaxNamespaces    = 100_000
	MaxTopics        = 250_000
	MaxQuotas        = 100_000   // client quotas of all tenants
	MaxOverrideBytes = 256 << 20 // total size of config override names and values
)

// ValidateName checks that name has 1 to 128 characters from A-Z a-z 0-9 . _ - and starts with a letter or digit.
// kind, such as "tenant", appears in the message. The error kind is errcode.InvalidTopic.
func ValidateName(kind, name string) error {
	switch {
	case name == "":
		return errcode.Newf(errcode.InvalidTopic, "the %s name is empty", kind)
	case len(name) > MaxNameLength:
		return errcode.Newf(errcode.InvalidTopic, "the %s name has %d characters, at most %d are allowed",
			kind, len(name), MaxNameLength)
	case !ids.ValidNameChars(name):
		return errcode.Newf(errcode.InvalidTopic, "%s name %q: only letters, digits, '.', '_' and '-' are allowed",
			kind, truncate(name))
	case !ids.ValidName(name):
		return errcode.Newf(errcode.InvalidTopic, "%s name %q: the first character must be a letter or a digit",
			kind, name)
	}
	return nil
}

// ValidateStreamName checks name against Kafka's topic naming rules. The 249-character limit includes the namespace
// prefix, except in the default namespace. The error kind is errcode.InvalidTopic.
func ValidateStreamName(namespace, name string) error {
	full := len(name)
	if namespace != ids.DefaultNamespace {
		full += len(namespace) + 1
	}
	switch {
	case name == "":
		return errcode.Newf(errcode.InvalidTopic, "the topic name is empty")
	case name == "." || name == "..":
		return errcode.Newf(errcode.InvalidTopic, "the topic name cannot be %q", name)
	case full > MaxTopicLength:
		return errcode.Newf(errcode.InvalidTopic, "the topic name has %d characters, at most %d are allowed",
			full, MaxTopicLength)
	case !ids.ValidNameChars(name):
		return errcode.Newf(errcode.InvalidTopic, "topic name %q: only letters, digits, '.', '_' and '-' are allowed",
			truncate(name))
	}
	return nil
}

// ValidateTopicName checks a complete Kafka topic name. The error kind is errcode.InvalidTopic.
func ValidateTopicName(name string) error { return ValidateStreamName(ids.DefaultNamespace, name) }

// truncate shortens a client-supplied name for use in an error message.
func truncate(s string) string {
	const maxBytes = 64
	if len(s) <= maxBytes {
		return s
	}
	return strings.ToValidUTF8(s[:maxBytes], "") + "…"
}

// IsReservedTopic reports whether a name belongs to one of Kafka's internal topics, which clients cannot create or
// change.
func IsReservedTopic(namespace, stream string) bool {
	switch stream {
	case GroupsKafkaName, "__transaction_state", "__share_group_state", "__cluster_metadata":
		return namespace == ids.DefaultNamespace
	default:
		return false
	}
}
