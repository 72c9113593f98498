package metadata

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/internal/units"
	"github.com/felixlog/felix/metadata/kafkaconfig"
	"github.com/felixlog/felix/queue/queuetypes"
)

// Names of a queue's own settings.
const (
	QueueMaxAttempts  = "max_attempts"
	QueueMaxInFlight  = "max_in_flight"
	QueueVisibilityMs = "visibility_ms"
	QueueBackoffMs    = "backoff_ms"

	QueueDeadLetterTopic = "dead_letter_topic"
	QueueOrder           = "order"
)

// Names of the Kafka group configs for a dead-letter topic (KIP-1191).
const (
	ShareDeadLetterTopic = "errors.deadletterqueue.topic.name"
	ShareDeadLetterCopy  = "errors.deadletterqueue.copy.record.enable"
)

// Names of the Kafka group configs whose defaults are the node's queue settings.
const (
	ShareDeliveryLimit  = "share.delivery.count.limit"
	ShareMaxRecordLocks = "share.partition.max.record.locks"
	ShareLockDurationMs = "share.record.lock.duration.ms"
)

// StreamsInitialDelayMs names the group config whose default is the node's initial rebalance delay.
const StreamsInitialDelayMs = "streams.initial.rebalance.delay.ms"

const (
	consumerHeartbeatMs = "consumer.heartbeat.interval.ms"
	consumerSessionMs   = "consumer.session.timeout.ms"
	shareHeartbeatMs    = "share.heartbeat.interval.ms"
	shareSessionMs      = "share.session.timeout.ms"
	shareOffsetReset    = "share.auto.offset.reset"
	shareRenewEnable    = "share.renew.acknowledge.enable"

	streamsHeartbeatMs  = "streams.heartbeat.interval.ms"
	streamsSessionMs    = "streams.session.timeout.ms"
	streamsStandbys     = "streams.num.standby.replicas"
	disconnectDetection = "felix.disconnect.detection"

	maxStandbys      = 2
	maxSessionMs     = 1_800_000
	maxClaimMs       = 43_200_000
	maxQueueAttempts = 10_000
	maxQueueInFlight = 1_000_000
)

// GroupSetting defines one config of a Kafka group or a queue.
type GroupSetting struct {
	Name, Doc string
	Type      kafkaconfig.ConfigType
	Default   string // empty if there is none, or if a setting of the node is the default

	parse func(value string) (canonical string, _ error)
}

var queueSettings = []GroupSetting{
	intSetting(QueueBackoffMs, "", 0, maxClaimMs, "Delay after a job's first failed delivery. It doubles each time."),
	{
		Name: QueueDeadLetterTopic, Type: kafkaconfig.TypeString, parse: parseDeadLetterStream,
		Doc: "Topic that receives a copy of each dead letter.",
	},
	{
		Name: QueueMaxAttempts, Type: kafkaconfig.TypeInt, parse: parseAttempts,
		Doc: "Deliveries before a job becomes a dead letter, or " + queuetypes.Unlimited + ".",
	},
	intSetting(QueueMaxInFlight, "", 1, maxQueueInFlight, "Claimed jobs in each shard."),
	enumSetting(QueueOrder, kafkaconfig.TypeString, orderDoc, OrderNone, OrderKey),
	intSetting(QueueVisibilityMs, "", 1, maxClaimMs, "Time after which an unacknowledged job is delivered again."),
}

var kafkaGroupSettings = []GroupSetting{
	intSetting(consumerHeartbeatMs, "5000", 100, maxSessionMs, "Interval between a member's heartbeats."),
	intSetting(consumerSessionMs, "45000", 6000, maxSessionMs,
		"Time without a heartbeat after which a member is removed."),
	enumSetting(ShareDeadLetterCopy, kafkaconfig.TypeBoolean,
		"Whether the dead-letter topic receives the contents of each record.", "false", "true"),
	{
		Name: ShareDeadLetterTopic, Type: kafkaconfig.TypeString, parse: parseDeadLetterTopic,
		Doc: "Topic that receives the share group's dead letters. Blank means none.",
	},
	enumSetting(disconnectDetection, kafkaconfig.TypeBoolean,
		"Whether a member of a Streams group that closes its connection must return within seconds.", "true", "false"),
	enumSetting(GroupOrder, kafkaconfig.TypeString, orderDoc, OrderNone, OrderKey),
	{
		Name: shareOffsetReset, Type: kafkaconfig.TypeString, Default: "latest",
		Doc: "Where a share group starts in a new partition: latest, earliest or by_duration:PnDTnHnMn.nS.",
		parse: func(value string) (string, error) {
			_, err := parseShareStart(value)
			return value, err
		},
	},
	intSetting(ShareDeliveryLimit, "", 1, maxQueueAttempts, "Deliveries before a record becomes a dead letter."),
	intSetting(shareHeartbeatMs, "5000", 100, maxSessionMs, "Interval between a share consumer's heartbeats."),
	enumSetting("share.isolation.level", kafkaconfig.TypeString, "Share groups always read committed records.",
		"read_committed"),
	intSetting(ShareMaxRecordLocks, "", 1, maxQueueInFlight, "Records of a partition that can be acquired at a time."),
	intSetting(ShareLockDurationMs, "", 100, maxClaimMs, "Time after which an acquired record is delivered again."),
	enumSetting(shareRenewEnable, kafkaconfig.TypeBoolean, "Whether consumers may renew their locks.", "true", "false"),
	intSetting(shareSessionMs, "45000", 6000, maxSessionMs, "Time without a heartbeat after which a member is removed."),
	enumSetting("streams.assignor.name", kafkaconfig.TypeString, "Assignor of a Streams group.", "sticky"),
	intSetting(streamsHeartbeatMs, "1000", 100, maxSessionMs,
		"Interval between the heartbeats of a stable Streams group."),
	intSetting(StreamsInitialDelayMs, "", 0, maxSessionMs, "Time that an empty Streams group waits for more members."),
	intSetting(streamsStandbys, "0", 0, maxStandbys, "Standbys of each stateful task."),
	{
		Name: "streams.rack.aware.assignment.tags", Type: kafkaconfig.TypeList, Doc: "It is always empty.",
		parse: func(value string) (string, error) {
			if value != "" {
				return "", errors.New("tasks are not placed by client tags")
			}
			return "", nil
		},
	},
	intSetting(streamsSessionMs, "45000", 6000, maxSessionMs, "Time without a heartbeat after which a member is removed."),
}

func intSetting(name, def string, low, high int, doc string) GroupSetting {
	parse := func(value string) (string, error) {
		n, err := strconv.Atoi(value)
		if err != nil || n < low || n > high {
			if strings.HasSuffix(name, "_ms") && err == nil { // people enter these with units
				format := func(ms int) string { return units.Milliseconds.Describe(int64(ms)) }
				return "", fmt.Errorf("that is %s: use a number from %d to %d, which is %s", format(n), low, high, format(high))
			}
			return "", fmt.Errorf("use a number from %d to %d", low, high)
		}
		return strconv.Itoa(n), nil
	}
	return GroupSetting{Name: name, Doc: doc, Type: kafkaconfig.TypeInt, Default: def, parse: parse}
}

func parseAttempts(value string) (string, error) {
	if value == queuetypes.Unlimited || value == strconv.Itoa(queuetypes.UnlimitedAttempts) {
		return queuetypes.Unlimited, nil
	}
	value, err := intSetting("", "", 1, maxQueueAttempts, "").parse(value)
	if err != nil {
		return "", fmt.Errorf("%w, or %s", err, queuetypes.Unlimited)
	}
	return value, nil
}

// enumSetting defines a setting whose default is the first of values.
func enumSetting(name string, typ kafkaconfig.ConfigType, doc string, values ...string) GroupSetting {
	return GroupSetting{Name: name, Doc: doc, Type: typ, Default: values[0], parse: oneOf(values...)}
}

// oneOf returns a parser that accepts values in any case.
func oneOf(values ...string) func(string) (string, error) {
	return func(value string) (string, error) {
		i := slices.IndexFunc(values, func(v string) bool { return strings.EqualFold(v, value) })
		if i < 0 {
			return "", fmt.Errorf("use %s", strings.Join(values, " or "))
		}
		return values[i], nil
	}
}

// Settings lists the configs that c can have, sorted by name. The caller must not modify the slice.
func (c *GroupConfig) Settings() []GroupSetting {
	if c.Topic.IsZero() {
		return kafkaGroupSettings
	}
	return queueSettings
}

// setting returns the zero GroupSetting if the name is unknown.
func (c *GroupConfig) setting(name string) GroupSetting {
	for _, s := range c.Settings() {
		if s.Name == name {
			return s
		}
	}
	return GroupSetting{}
}

func (c *GroupConfig) number(name string) int {
	n, _ := strconv.Atoi(cmp.Or(c.Values[name], c.setting(name).Default, "0")) // stored values are valid
	return n
}

func (c *GroupConfig) duration(name string) time.Duration {
	return time.Duration(c.number(name)) * time.Millisecond
}

// SessionTimeout returns the effective session timeout of a consumer group.
func (c *GroupConfig) SessionTimeout() time.Duration { return c.duration(consumerSessionMs) }

// HeartbeatInterval returns the effective heartbeat interval of a consumer group.
func (c *GroupConfig) HeartbeatInterval() time.Duration { return c.duration(consumerHeartbeatMs) }

// ShareSessionTimeout returns the effective session timeout of a share group.
func (c *GroupConfig) ShareSessionTimeout() time.Duration { return c.duration(shareSessionMs) }

// ShareHeartbeatInterval returns the effective heartbeat interval of a share group.
func (c *GroupConfig) ShareHeartbeatInterval() time.Duration { return c.duration(shareHeartbeatMs) }

// StreamsSettings holds the effective configs of a Streams group.
type StreamsSettings struct {
	SessionTimeout, HeartbeatInterval, InitialDelay time.Duration
	Standbys                                        int
	DetectDisconnects                               bool
}

// Streams returns the effective configs of a Streams group. initialDelay is the node's default.
func (c *GroupConfig) Streams(initialDelay time.Duration) StreamsSettings {
	if c.Values[StreamsInitialDelayMs] != "" {
		initialDelay = c.duration(StreamsInitialDelayMs)
	}
	return StreamsSettings{
		SessionTimeout: c.duration(streamsSessionMs), HeartbeatInterval: c.duration(streamsHeartbeatMs),
		InitialDelay: initialDelay, Standbys: c.number(streamsStandbys),
		DetectDisconnects: c.Values[disconnectDetection] != "false",
	}
}

// RequireStreams returns an error until the cluster can store Streams groups and their configs.
func RequireStreams(m *Image) error {
	return m.MetadataVersion().Require(MetadataV4, "a Streams group")
}

// AllowsRenewal reports whether share consumers may renew their locks (KIP-1222).
func (c *GroupConfig) AllowsRenewal() bool { return c.Values[shareRenewEnable] != "false" }

// NoBackoff is the QueueSettings.Backoff of a queue whose backoff is set to 0. It overrides a worker's default.
const NoBackoff time.Duration = -1

// QueueSettings holds the limits of a queue. Zero fields are unset.
type QueueSettings struct {
	MaxAttempts int           // deliveries before a job becomes a dead letter
	MaxInFlight int           // claimed jobs in each shard
	Visibility  time.Duration // duration of a claim
	Backoff     time.Duration // delay after a job's first failed delivery; it doubles with each further one
}

// Or returns s with its unset fields taken from defaults.
func (s QueueSettings) Or(defaults QueueSettings) QueueSettings {
	return QueueSettings{
		MaxAttempts: cmp.Or(s.MaxAttempts, defaults.MaxAttempts), MaxInFlight: cmp.Or(s.MaxInFlight, defaults.MaxInFlight),
		Visibility: cmp.Or(s.Visibility, defaults.Visibility), Backoff: cmp.Or(s.Backoff, defaults.Backoff),
	}
}

// QueueSettings returns the limits that are set on a queue, or for the share consumers of a Kafka group.
func (c *GroupConfig) QueueSettings() QueueSettings {
	if c.Topic.IsZero() {
		return QueueSettings{
			MaxAttempts: c.number(ShareDeliveryLimit), MaxInFlight: c.number(ShareMaxRecordLocks),
			Visibility: c.duration(ShareLockDurationMs),
		}
	}
	s := QueueSettings{
		MaxAttempts: c.number(QueueMaxAttempts), MaxInFlight: c.number(QueueMaxInFlight),
		Visibility: c.duration(QueueVisibilityMs), Backoff: c.duration(QueueBackoffMs),
	}
	if c.Values[QueueBackoffMs] == "0" {
		s.Backoff = NoBackoff
	}
	if c.Values[QueueMaxAttempts] == queuetypes.Unlimited {
		s.MaxAttempts = queuetypes.UnlimitedAttempts
	}
	return s
}

// ShareStart is where a share group starts in a partition that has no queue of its name. The zero value is the end.
type ShareStart struct {
	Earliest bool
	MaxAge   time.Duration // if positive, the group starts at the first record that is no older
}

// ShareStart returns the effective value of share.auto.offset.reset.
func (c *GroupConfig) ShareStart() ShareStart {
	start, _ := parseShareStart(cmp.Or(c.Values[shareOffsetReset], "latest")) // stored values are valid
	return start
}

// byDuration matches the ISO 8601 durations that Java's Duration accepts, without signs. The digits are limited so that
// the sum cannot overflow.
var byDuration = regexp.MustCompile(
	`^by_duration:(?i)P(?:(\d{1,4})D)?(?:T(?:(\d{1,5})H)?(?:(\d{1,7})M)?(?:(\d{1,9}(?:\.\d{1,9})?)S)?)?$`,
)

func parseShareStart(value string) (start ShareStart, _ error) {
	if value == "latest" || value == "earliest" {
		return ShareStart{Earliest: value == "earliest"}, nil
	}
	match := byDuration.FindStringSubmatch(value)
	if match == nil || strings.Join(match[1:], "") == "" {
		return start, errors.New("use latest, earliest, or a duration such as by_duration:PT1H")
	}
	for i, unit := range []time.Duration{24 * time.Hour, time.Hour, time.Minute, time.Second} {
		n, _ := strconv.ParseFloat(cmp.Or(match[i+1], "0"), 64) // the pattern admits only numbers
		start.MaxAge += time.Duration(n * float64(unit))
	}
	return start, nil
}
