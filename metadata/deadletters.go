package metadata

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// ConfigAcceptsDeadLetters is the topic config with which a dead-letter topic opts in.
const ConfigAcceptsDeadLetters = "errors.deadletterqueue.group.enable"

const (
	// deadLetterSources is the key of DeadLetterGrant.Sources in GroupConfig.Values. It is not a setting, so clients
	// can neither change nor describe it.
	deadLetterSources = "dead_letter_sources"
	// deadLetterAuthor is likewise the key of DeadLetterGrant.Author.
	deadLetterAuthor = "dead_letter_author"

	maxDeadLetterSourcesBytes = 16 << 10
)

// DeadLetterTarget is the topic that receives a queue's dead letters (KIP-1191).
type DeadLetterTarget struct {
	Topic      *Topic
	CopyRecord bool   // include the record's contents, and not only the headers that identify it
	Author     string // see DeadLetterGrant
	// OfKafkaGroup means that the setting is the Kafka group's. It applies only to a queue that a caller with Read
	// on that group has used, which only the queue's leader knows.
	OfKafkaGroup bool
}

// DeadLetterTargetOf returns the dead-letter topic of a group's queue on source, or the zero value if it has none. The
// queue's own setting takes precedence over the Kafka group's config. If the topic is unusable, the error names the
// cause and the remedy. It does not check the author; see access.Authority.DeadLetterTarget.
func DeadLetterTargetOf(m *Image, source *Topic, group string) (DeadLetterTarget, error) {
	c, copyRecord := QueueConfig(m, source, group), true
	ofKafkaGroup := c.DeadLetterTopic() == ""
	if ofKafkaGroup {
		c = m.GroupConfig(source.Tenant, group)
		copyRecord = c.Values[ShareDeadLetterCopy] == "true"
		switch {
		case c.DeadLetterTopic() == "" || !hasTopicName(source): // a Kafka group reaches only Kafka topics
			return DeadLetterTarget{}, nil
		case !c.CopiesFrom(source):
			return DeadLetterTarget{}, errcode.Newf(errcode.UnauthorizedTopic,
				"the user who set the group's dead-letter topic could not read %s; set %s again as a user who can",
				source.FullName(), ShareDeadLetterTopic)
		}
	}
	name := c.DeadLetterTopic()
	namespace, stream := ids.ParseStreamName(name)
	var problem string
	switch t := m.Topic(source.Tenant, namespace, stream); {
	case t == nil && ids.TopicName(namespace, stream) != "":
		return DeadLetterTarget{}, errcode.Newf(errcode.UnknownShard,
			"dead-letter topic %s does not exist; run felixctl topic create %s --config %s=true",
			name, name, ConfigAcceptsDeadLetters)
	case t == nil:
		return DeadLetterTarget{}, errcode.Newf(errcode.UnknownShard,
			"dead-letter topic %s does not exist; create it", name)
	case t.ID == source.ID:
		problem = "is the queue's own stream; choose another topic"
	case t.Internal || !t.Durable:
		problem = "is not a durable stream; choose another topic"
	case t.Config.CleanupCompact:
		problem = "is compacted; set its cleanup.policy to delete"
	case t.Config.ValidatesSchemas():
		// A job often fails because its record is invalid, and one rejected copy would block all later ones.
		problem = "validates schema IDs; switch that off, or choose another topic"
	case !t.Config.AcceptsDeadLetters:
		// Permission to write is not checked at the time of a copy, so the opt-in is the only control that the owner of
		// the topic has.
		problem = "is not enabled; as a user who may change it, run " + optInCommand(source, group, t)
	default:
		return DeadLetterTarget{t, copyRecord, c.Values[deadLetterAuthor], ofKafkaGroup}, nil
	}
	return DeadLetterTarget{}, errcode.Newf(errcode.InvalidConfig, "dead-letter topic %s %s", name, problem)
}

func hasTopicName(t *Topic) bool { return ids.TopicName(t.Namespace, t.Name) != "" }

// optInCommand returns the command that makes target accept the dead letters of a queue.
func optInCommand(source *Topic, group string, target *Topic) string {
	if hasTopicName(target) {
		return "felixctl topic set " + target.FullName() + " --set " + ConfigAcceptsDeadLetters + "=true"
	}
	// "topic set" changes this config through Kafka, which cannot name the stream.
	return SetDeadLetterTopicCommand(source, group, target)
}

// SetDeadLetterTopicCommand returns the command that makes target the dead-letter topic of a queue.
func SetDeadLetterTopicCommand(source *Topic, group string, target *Topic) string {
	quotedGroup := "'" + strings.ReplaceAll(group, "'", `'\''`) + "'"
	return "felixctl queue set --dead-letter-topic " + target.FullName() + " -- " + source.FullName() + " " + quotedGroup
}

// DisabledDeadLetterTopic returns the named topic if it is a durable stream that has not opted in, and otherwise nil.
func DisabledDeadLetterTopic(m *Image, tenant, name string) *Topic {
	namespace, stream := ids.ParseStreamName(name)
	if t := m.Topic(tenant, namespace, stream); t != nil && t.Durable && !t.Internal && !t.Config.AcceptsDeadLetters {
		return t
	}
	return nil
}

// DeadLetterTopic returns the full name of the dead-letter topic that c sets, or "".
func (c *GroupConfig) DeadLetterTopic() string {
	return cmp.Or(c.Values[QueueDeadLetterTopic], c.Values[ShareDeadLetterTopic])
}

// parseDeadLetterStream accepts the names that ids.ParseStreamName does.
func parseDeadLetterStream(value string) (string, error) {
	namespace, stream := ids.ParseStreamName(value)
	if err := cmp.Or(ValidateName("namespace", namespace), ValidateStreamName(namespace, stream)); err != nil {
		return "", err
	}
	name := ids.StreamName(namespace, stream)
	if strings.HasPrefix(name, "__") {
		return "", errors.New(`the name must not start with "__"`)
	}
	return name, nil
}

// parseDeadLetterTopic accepts a Kafka topic name, or "" for none.
func parseDeadLetterTopic(value string) (string, error) {
	if value == "" {
		return "", nil
	}
	if err := ValidateTopicName(value); err != nil {
		return "", err
	}
	return parseDeadLetterStream(value)
}

// DeadLetterGrant records the permissions of the user who sets a Kafka group's dead-letter configs. Those configs name
// no source, so without it the user could have records copied from a topic that only other members may read.
// GroupOrder uses Sources for the same reason.
type DeadLetterGrant struct {
	Topic string // the dead-letter topic, which the user may write to
	// Sources lists patterns of the topics that the user may read, in the syntax of auth.Grants.ReadableTopics.
	Sources []string
	// Author is the result of access.DeadLetterAuthor. It is the only field that a queue's own setting uses.
	Author string
}

// CopiesFrom reports whether the dead-letter configs of the Kafka group c apply to t, according to the stored
// DeadLetterGrant.Sources.
func (c *GroupConfig) CopiesFrom(t *Topic) bool { return coversTopic(c.Values[deadLetterSources], t) }

// coversTopic reports whether stored DeadLetterGrant.Sources include t.
func coversTopic(sources string, t *Topic) (allowed bool) {
	if !hasTopicName(t) {
		return false
	}
	topic, stream := t.FullName(), t.Namespace+"/"+t.Name
	for pattern := range strings.FieldsSeq(sources) {
		pattern, deny := strings.CutPrefix(pattern, "!")
		pattern, prefix := strings.CutSuffix(pattern, "*")
		name := topic
		if strings.Contains(pattern, "/") {
			name = stream
		}
		if rest, ok := strings.CutPrefix(name, pattern); !ok || (!prefix && rest != "") {
			continue
		}
		if deny {
			return false
		}
		allowed = true
	}
	return allowed
}

// DeadLetterTopicToAuthorize returns the topic that the caller must be allowed to write to. It returns "" if s sets no
// dead-letter config or leaves the group without a dead-letter topic.
func (s SetGroupConfig) DeadLetterTopicToAuthorize(m *Image) (string, error) {
	if !s.setsDeadLetterConfig() {
		return "", nil
	}
	c, err := s.applyChanges(m)
	if err != nil {
		return "", err
	}
	return c.DeadLetterTopic(), nil
}

func (s SetGroupConfig) setsDeadLetterConfig() bool {
	return slices.ContainsFunc(s.Changes, func(ch kafkaconfig.ConfigChange) bool {
		named := ch.Name == QueueDeadLetterTopic || ch.Name == ShareDeadLetterTopic || ch.Name == ShareDeadLetterCopy
		return named && ch.Op == kafkaconfig.ConfigSet
	})
}

// resolveDeadLetters validates the dead-letter topic of c, the result of s, and stores the grant in c.
func (s SetGroupConfig) resolveDeadLetters(m *Image, c *GroupConfig) error {
	name, sources := c.DeadLetterTopic(), strings.Join(s.Grant.Sources, " ")
	if name == "" || s.setsDeadLetterConfig() { // setting the same topic again takes the setting over
		delete(c.Values, deadLetterAuthor)
		if name != "" && s.Grant.Author != "" {
			c.Values[deadLetterAuthor] = s.Grant.Author
		}
	}
	switch {
	case name == "":
		delete(c.Values, deadLetterSources)
	case !s.setsDeadLetterConfig():
		// The earlier grant stays in force.
	case !s.Topic.IsZero():
		if name == m.TopicByID(s.Topic).FullName() {
			return errcode.New(errcode.InvalidConfig, "the dead-letter topic must differ from the queue's stream")
		}
	case name != s.Grant.Topic:
		// Another request changed the topic after this one was authorized.
		return errcode.New(errcode.InvalidConfig, "the group's dead-letter topic has just changed; try again")
	case len(sources) > maxDeadLetterSourcesBytes:
		return errcode.New(errcode.InvalidConfig,
			"your permissions name too many topics; set the dead-letter topic as a user with fewer rules")
	default:
		c.Values[deadLetterSources] = sources
	}
	return nil
}
