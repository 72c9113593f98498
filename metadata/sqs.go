package metadata

import (
	"cmp"
	"errors"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata/kafkaconfig"
	"github.com/felixlog/felix/queue/queuetypes"
)

// This file defines what makes a queue an SQS queue. See docs/reference/sqs.md.

const (
	// SQSGroup is the name of the queue that an SQS queue is on its topic.
	SQSGroup = "sqs"
	// SQSKey is the key of GroupConfig.Values that marks an SQS queue. It is not a setting. Its value has the attributes
	// of SQSQueue, as the query of a URL.
	SQSKey = "sqs"

	// SQSDeduplicationMs is the time for which a FIFO queue recognizes a repeated message.
	SQSDeduplicationMs = 300_000
)

// The range of the attribute MessageRetentionPeriod.
const (
	MinSQSRetentionSeconds = 60
	MaxSQSRetentionSeconds = 14 * 24 * 60 * 60
)

// The attributes of an SQS queue that no setting of a queue or topic holds.
const (
	SQSDelaySeconds         = "DelaySeconds"
	SQSMaxMessageBytes      = "MaximumMessageSize"
	SQSWaitSeconds          = "ReceiveMessageWaitTimeSeconds"
	SQSContentDeduplication = "ContentBasedDeduplication"
	SQSDeduplicationScope   = "DeduplicationScope"
	SQSThroughputLimit      = "FifoThroughputLimit"

	// The controller sets these. The times are Unix seconds.
	SQSCreated   = "CreatedTimestamp"
	SQSModified  = "LastModifiedTimestamp"
	sqsOwnsTopic = "OwnsTopic"
)

// SQSAttribute defines an attribute that a client can set. Its limits are those of Amazon SQS.
type SQSAttribute struct {
	Name, Default string
	OnlyFIFO      bool
	// Parse returns the canonical form of a value, or an error that names the valid ones.
	Parse func(value string) (string, error)
}

// SQSAttributes lists the attributes that a client can set under SQSKey. It must not be modified.
var SQSAttributes = []SQSAttribute{
	{SQSDelaySeconds, "0", false, intSetting("", "", 0, 900, "").parse},
	{SQSMaxMessageBytes, "1048576", false, intSetting("", "", 1024, 1<<20, "").parse},
	{SQSWaitSeconds, "0", false, intSetting("", "", 0, 20, "").parse},
	{SQSContentDeduplication, "false", true, oneOf("false", "true")},
	{SQSDeduplicationScope, "queue", true, oneOf("queue", "messageGroup")},
	{SQSThroughputLimit, "perQueue", true, oneOf("perQueue", "perMessageGroupId")},
}

// FindSQSAttribute returns the element of SQSAttributes with the given name, or nil.
func FindSQSAttribute(name string) *SQSAttribute {
	if i := slices.IndexFunc(SQSAttributes, func(a SQSAttribute) bool { return a.Name == name }); i >= 0 {
		return &SQSAttributes[i]
	}
	return nil
}

// IsFIFO reports whether the SQS queue of the given name is a FIFO queue.
func IsFIFO(name string) bool { return strings.HasSuffix(name, ".fifo") }

// SQSQueue is an SQS queue in one image. It is immutable.
type SQSQueue struct {
	Topic  *Topic
	Config *GroupConfig

	attributes url.Values
}

// IsSQS reports whether c holds the settings of an SQS queue.
func (c *GroupConfig) IsSQS() bool { return c.Values[SQSKey] != "" }

// parseSQSKey accepts the value of SQSKey from a mirror's source. Its attributes are validated when they are read.
func parseSQSKey(value string) (string, error) {
	const maxBytes = 1024 // three times what all attributes take
	if len(value) > maxBytes {
		return "", errors.New("it is too long")
	}
	return value, nil
}

// SQSQueueOf returns the SQS queue on t, or nil if t is nil or has none.
func SQSQueueOf(m *Image, t *Topic) *SQSQueue {
	if t == nil {
		return nil
	}
	c := QueueConfig(m, t, SQSGroup)
	if !c.IsSQS() {
		return nil
	}
	attributes, _ := url.ParseQuery(c.Values[SQSKey]) // a part that is malformed counts as absent
	return &SQSQueue{t, c, attributes}
}

// SQSQueue returns the SQS queue of a valid Kafka topic name, or nil.
func (m *Image) SQSQueue(tenant, name string) *SQSQueue {
	namespace, stream := ids.ParseStreamName(name)
	return SQSQueueOf(m, m.Topic(tenant, namespace, stream))
}

// FIFO reports whether q is a FIFO queue.
func (q *SQSQueue) FIFO() bool { return IsFIFO(q.Topic.FullName()) }

// OwnsTopic reports whether the topic was created with the queue. Only then may an SQS client change or delete it.
func (q *SQSQueue) OwnsTopic() bool { return q.attributes.Has(sqsOwnsTopic) }

// Attribute returns the effective value of an attribute that is stored under SQSKey.
func (q *SQSQueue) Attribute(name string) string {
	a := FindSQSAttribute(name)
	if a == nil {
		return q.attributes.Get(name)
	}
	value, _ := a.Parse(q.attributes.Get(name)) // a mirror does not validate what it copies
	return cmp.Or(value, a.Default)
}

// Number is like Attribute, for one that is a number.
func (q *SQSQueue) Number(name string) int {
	n, _ := strconv.Atoi(q.Attribute(name))
	return n
}

// SQSRetentionSeconds returns the retention of t, limited to the range of MessageRetentionPeriod.
func SQSRetentionSeconds(t *Topic) int64 {
	if t.Config.RetentionMs < 0 {
		return MaxSQSRetentionSeconds
	}
	return min(max(t.Config.RetentionMs/1000, MinSQSRetentionSeconds), MaxSQSRetentionSeconds)
}

// SQSAction is what a ChangeSQSQueue does. Its values appear in calls between nodes.
type SQSAction uint8

// The actions.
const (
	CreateSQSQueue    SQSAction = iota + 1 // with its topic; fails with TopicExists
	AdoptSQSQueue                          // on an existing topic; fails with TopicExists if that has an SQS queue
	ConfigureSQSQueue                      // the last two fail with GroupIDNotFound unless it has one
	DeleteSQSQueue                         // with its topic if it owns that, and otherwise only its settings
)

// RequireSQS returns an error unless the cluster can have SQS queues and key pairs.
func RequireSQS(m *Image) error { return m.MetadataVersion().Require(MetadataV4, "the SQS API") }

// ErrNoSQSQueue means that a name has no SQS queue.
var ErrNoSQSQueue = errcode.New(errcode.GroupIDNotFound, "the queue does not exist")

// ChangeSQSQueue changes an SQS queue, its topic and its dead-letter topic atomically. It requires metadata version 4.
type ChangeSQSQueue struct {
	Action SQSAction
	// Topic is the topic to create. For the other actions, only its ID, tenant and names are used.
	Topic NewTopic

	Attributes map[string]string // see SQSAttributes
	// Settings may change the visibility, the attempts and the dead-letter topic.
	Settings         []kafkaconfig.ConfigChange
	RetentionSeconds int64 // 0 leaves the retention as it is

	// A client chooses neither of these.
	Author string      // see DeadLetterGrant
	OptIn  ids.TopicID // the dead-letter topic, if the client may make it accept dead letters
}

func (ChangeSQSQueue) command() {}

// DeadLetterTopic returns the name of the dead-letter topic that c sets, or "".
func (c ChangeSQSQueue) DeadLetterTopic() (name string) {
	for _, ch := range c.Settings {
		if ch.Name == QueueDeadLetterTopic && ch.Op == kafkaconfig.ConfigSet {
			name = ch.Value
		}
	}
	return name
}

// SQSTopicConfigs returns the configs of a topic that is created for the SQS queue of the given name.
func SQSTopicConfigs(name string) map[string]string {
	configs := map[string]string{
		"max.message.bytes": "2000000", // a message of 1 MiB fits with its attributes, also as a dead letter
		"cleanup.policy":    "delete",  // the cluster's default may be compaction, which would drop messages
	}
	if IsFIFO(name) {
		configs[kafkaconfig.IDWindowMs] = strconv.Itoa(SQSDeduplicationMs)
	}
	return configs
}

// newSQSSettings returns the settings that a new queue gets, because a node's defaults are not those of SQS. It leaves
// out those that someone has chosen in existing.
func newSQSSettings(existing *GroupConfig, fifo bool) (changes []kafkaconfig.ConfigChange) {
	for _, s := range [][2]string{
		{QueueVisibilityMs, "30000"},
		{QueueOrder, OrderNone},
		{QueueMaxAttempts, queuetypes.Unlimited},
		{QueueMaxInFlight, "120000"},
	} {
		if existing.Values[s[0]] == "" {
			changes = append(changes, kafkaconfig.ConfigChange{Name: s[0], Op: kafkaconfig.ConfigSet, Value: s[1]})
		}
	}
	if fifo {
		changes = append(changes, kafkaconfig.ConfigChange{Name: QueueOrder, Op: kafkaconfig.ConfigSet, Value: OrderKey})
	}
	return changes
}

// Resolve validates c, and returns the settings that the queue on t has afterwards. It is not for DeleteSQSQueue.
func (c ChangeSQSQueue) Resolve(m *Image, t *Topic, nowMs int64) (*GroupConfig, error) {
	now, fifo := strconv.FormatInt(nowMs/1000, 10), IsFIFO(t.FullName())
	set := SetGroupConfig{
		Tenant: t.Tenant, Topic: t.ID, Group: SQSGroup, Changes: c.Settings, Grant: DeadLetterGrant{Author: c.Author},
	}
	attributes := url.Values{SQSCreated: {now}}
	if existing := SQSQueueOf(m, t); existing != nil {
		attributes = maps.Clone(existing.attributes)
	} else {
		set.Changes = slices.Concat(newSQSSettings(QueueConfig(m, t, SQSGroup), fifo), c.Settings)
	}
	if c.Action == CreateSQSQueue {
		attributes.Set(sqsOwnsTopic, "true")
	}
	attributes.Set(SQSModified, now)
	for name, text := range c.Attributes {
		value, err := ParseSQSAttribute(name, text, fifo)
		if err != nil {
			return nil, err
		}
		attributes.Set(name, value)
	}
	config, err := set.Resolve(m)
	if err == nil {
		config.Values[SQSKey] = attributes.Encode()
	}
	return config, err
}

// ParseSQSAttribute returns the canonical value of an attribute in SQSAttributes.
func ParseSQSAttribute(name, text string, fifo bool) (string, error) {
	a := FindSQSAttribute(name)
	if a == nil || a.OnlyFIFO && !fifo {
		return "", errcode.Newf(errcode.InvalidConfig, "this queue has no attribute %.64q", name)
	}
	value, err := a.Parse(text)
	switch {
	case err != nil:
		return "", errcode.Newf(errcode.InvalidConfig, "invalid value %.64q for %s: %w", text, name, err)
	case fifo && name == SQSDelaySeconds && value != "0":
		return "", ErrDelayedFIFO
	}
	return value, nil
}

// ErrDelayedFIFO rejects a delay in a FIFO queue.
var ErrDelayedFIFO = errcode.New(errcode.InvalidRequest,
	"DelaySeconds must be 0 in a FIFO queue, because delayed messages could overtake each other")
