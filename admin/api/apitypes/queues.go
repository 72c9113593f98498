package apitypes

import (
	"cmp"
	"strconv"
	"time"

	"github.com/felixlog/felix/queue/queuetypes"
)

// QueueGroup is the state of a queue group on one shard.
type QueueGroup struct {
	Shard int    `json:"shard"`
	Group string `json:"group"`
	// Position is the offset below which all records are finished or redriven.
	Position int64 `json:"position"`
	// End is the shard's high watermark.
	End int64 `json:"end"`
	queuetypes.Counts
	// RetentionPercent is the part of the retention time or size that the unfinished jobs need.
	RetentionPercent int `json:"retention_percent,omitzero"`
	// Warnings describe problems with retention, memory or the dead-letter topic.
	Warnings []string `json:"warnings,omitzero"`
	// Ordered means that the jobs of one key run one at a time and in order.
	Ordered bool `json:"ordered,omitzero"`
	// Blocker is the job that blocks the most, or nil.
	Blocker *Blocker `json:"blocker,omitzero"`
}

// StreamQueues holds the queue groups of one stream. Exactly one of Groups and Error is set.
type StreamQueues struct {
	Namespace string       `json:"namespace"`
	Stream    string       `json:"stream"`
	Shards    int          `json:"shards"`
	Groups    []QueueGroup `json:"groups,omitempty" jsonschema_description:"In the order of shard and group."`
	Error     string       `json:"error,omitzero" jsonschema_description:"Why the stream's groups could not be read."`
}

// Blocker is an unfinished job of an ordered queue, with the number of jobs that wait for it.
type Blocker struct {
	Offset int64 `json:"offset"`
	Jobs   int64 `json:"jobs"`
}

// NewBlocker returns nil if jobs is 0.
func NewBlocker(offset, jobs int64) *Blocker {
	if jobs == 0 {
		return nil
	}
	return &Blocker{Offset: offset, Jobs: jobs}
}

// QueueLimits holds the values of a queue's settings. Zero fields are unset.
type QueueLimits struct {
	MaxAttempts  int64  `json:"max_attempts,omitzero" jsonschema_description:"2147483647 means unlimited."`
	MaxInFlight  int64  `json:"max_in_flight,omitzero"`
	VisibilityMs int64  `json:"visibility_ms,omitzero"`
	BackoffMs    *int64 `json:"backoff_ms,omitzero" jsonschema_description:"0 turns the backoff off."`

	DeadLetterTopic string `json:"dead_letter_topic,omitzero"`
	Order           string `json:"order,omitzero" jsonschema_description:"none or key."`
}

// QueueSettings holds the settings of one group on one stream.
type QueueSettings struct {
	Effective QueueLimits `json:"effective" jsonschema_description:"Includes the node's defaults, but not a Kafka group's limits."`
	Overrides QueueLimits `json:"overrides" jsonschema_description:"The settings that the queue has of its own."`

	WorkerBackoffMs int64 `json:"worker_backoff_ms,omitzero" jsonschema_description:"If the queue has no backoff, that of HTTP workers and of the Go client's Work. Other workers then have none."`

	Warning string `json:"warning,omitzero" jsonschema_description:"Why the dead-letter topic is unusable."`
}

// DeadLetterRoute is a setting that copies the dead letters of a queue to a topic.
type DeadLetterRoute struct {
	Source string `json:"source,omitzero" jsonschema_description:"Absent for a Kafka group's config, which names none."`
	Group  string `json:"group"`
	Target string `json:"target"`
}

// DeadLetterRoutes lists the routes that end and start at one stream.
type DeadLetterRoutes struct {
	Into  []DeadLetterRoute `json:"into"`
	OutOf []DeadLetterRoute `json:"out_of"`
}

// SettingRow is a setting in a form for display.
type SettingRow struct{ Name, Value, Source string }

func millis(ms int64) string { return (time.Duration(ms) * time.Millisecond).String() }

// Backoff describes the backoff that each kind of worker gets.
func (s QueueSettings) Backoff() string {
	switch ms := s.Effective.BackoffMs; {
	case ms == nil && s.WorkerBackoffMs > 0:
		return millis(s.WorkerBackoffMs) + " over HTTP and in Go's Work (otherwise none)"
	case ms == nil || *ms == 0:
		return "none"
	default:
		return millis(*ms)
	}
}

// Rows returns the effective settings with their sources.
func (s QueueSettings) Rows() []SettingRow {
	row := func(name, value string, override int64) SettingRow {
		if override == 0 {
			return SettingRow{name, value, "node default"}
		}
		return SettingRow{name, value, "set on this queue"}
	}
	e, own := s.Effective, s.Overrides
	topic := row("dead-letter topic", cmp.Or(e.DeadLetterTopic, "none"), int64(len(own.DeadLetterTopic)))
	if e.DeadLetterTopic != own.DeadLetterTopic {
		topic.Source = "Kafka group config"
	}
	order := row("order", cmp.Or(e.Order, "none"), int64(len(own.Order)))
	if own.Order == "" && order.Value != "none" {
		order.Source = "Kafka group config"
	}
	backoff := SettingRow{"backoff", s.Backoff(), "node default"}
	if own.BackoffMs != nil {
		backoff.Source = "set on this queue"
	}
	return []SettingRow{
		row("max attempts", queuetypes.FormatAttempts(e.MaxAttempts), own.MaxAttempts),
		row("max in flight", strconv.FormatInt(e.MaxInFlight, 10)+" per partition", own.MaxInFlight),
		row("visibility", millis(e.VisibilityMs), own.VisibilityMs), backoff, topic, order,
	}
}

// QueueSettingsPatch changes the settings that it names. Null restores a default.
type QueueSettingsPatch struct {
	MaxAttempts  LimitPatch `json:"max_attempts,omitzero" jsonschema_description:"2147483647 means unlimited."`
	MaxInFlight  LimitPatch `json:"max_in_flight,omitzero"`
	VisibilityMs LimitPatch `json:"visibility_ms,omitzero"`
	BackoffMs    LimitPatch `json:"backoff_ms,omitzero"`

	DeadLetterTopic NamePatch `json:"dead_letter_topic,omitzero" jsonschema_description:"A full topic name."`
	Order           NamePatch `json:"order,omitzero" jsonschema_description:"none or key."`
}

// NamePatch is the Patch of a name.
type NamePatch = Patch[string]

// DeadLetter identifies a record that a queue group has stopped delivering.
type DeadLetter struct {
	Shard    int    `json:"shard"`
	Offset   int64  `json:"offset"`
	Reason   string `json:"reason"`
	Attempts uint32 `json:"attempts"`
	// UnixMs is when the job became a dead letter.
	UnixMs int64 `json:"unix_ms"`
	// Copied means that a dead-letter topic has it.
	Copied bool `json:"copied"`
}
