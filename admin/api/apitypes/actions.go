package apitypes

import (
	"github.com/felixlog/felix/internal/units"
	"github.com/felixlog/felix/queue/queuetypes"
)

// Error codes with which the server rejects a destructive action. Nothing has changed.
const (
	// CodeChanged means that the action would now do something other than its request describes.
	CodeChanged = "changed"
	// CodeInUse means that the action requires force.
	CodeInUse = "in_use"
)

// AnyJobs is the number of jobs in a request that accepts any, and in a result if the number is unknown.
const AnyJobs = queuetypes.Unknown

// DescribeJobs returns a phrase for an upper limit of unfinished jobs, which may be AnyJobs.
func DescribeJobs(jobs int64) string {
	if jobs == AnyJobs {
		return "an unknown number of unfinished jobs"
	}
	return "up to " + units.CountNoun(jobs, "unfinished job")
}

// Effect is the part of the result that all destructive actions have.
type Effect struct {
	DryRun  bool   `json:"dry_run,omitzero"`
	Summary string `json:"summary" jsonschema_description:"What the action does, as a phrase such as 'delete the queue'."`

	UnfinishedJobs int64    `json:"unfinished_jobs" jsonschema_description:"Upper limit for the jobs that may never run, or -1 if it is unknown."`
	InUse          string   `json:"in_use,omitzero" jsonschema_description:"Why the action requires force."`
	Warnings       []string `json:"warnings,omitzero"`
}

// Guard holds what the caller of an action on a topic has seen.
type Guard struct {
	TopicID        string `json:"topic_id,omitzero" jsonschema_description:"Reject the action if the topic has another ID."`
	UnfinishedJobs int64  `json:"unfinished_jobs,omitzero" jsonschema_description:"Reject the action if it affects more jobs. The default is 0, and -1 accepts any."`
}

// Kinds of a Position.
const (
	PositionEarliest = "earliest"
	PositionLatest   = "latest"
	PositionOffset   = "offset"
	PositionTime     = "time"
	PositionShift    = "shift"
)

// Position selects an offset in each of several partitions.
type Position struct {
	Kind  string `json:"kind" jsonschema_description:"earliest, latest, offset, time or shift. A trim has no shift."`
	Value int64  `json:"value,omitzero" jsonschema_description:"The offset, the Unix time in milliseconds, or the number of offsets to move by."`
}

// Selection names an offset for some partitions of a topic.
type Selection struct {
	Position   *Position       `json:"position,omitzero"`
	Partitions []int32         `json:"partitions,omitzero" jsonschema_description:"The partitions that position applies to. The default is all."`
	Offsets    map[int32]int64 `json:"offsets,omitzero" jsonschema_description:"Exact offsets by partition, which override position."`
}

// TrimRequest deletes the records before the selected offsets.
type TrimRequest struct {
	Guard
	Selection
}

// Trim is the result of a TrimRequest.
type Trim struct {
	Effect
	Records    RecordCount     `json:"records"`
	Partitions []TrimPartition `json:"partitions"`
	Request    TrimRequest     `json:"request" jsonschema_description:"Send this to do exactly what a dry run has shown."`
}

// TrimPartition is one partition before a trim, which deletes the offsets from Start up to Before.
type TrimPartition struct {
	Partition int32       `json:"partition"`
	Start     int64       `json:"start"`
	Before    int64       `json:"before"`
	End       int64       `json:"end"`
	Records   RecordCount `json:"records"`
}

// RecordCount is a number of records, without transaction markers and aborted records.
type RecordCount struct {
	Count  int64 `json:"count"`
	AtMost bool  `json:"at_most,omitzero" jsonschema_description:"There were too many to read, so count is the number of offsets."`
}

// Add returns the sum of c and other.
func (c RecordCount) Add(other RecordCount) RecordCount {
	return RecordCount{c.Count + other.Count, c.AtMost || other.AtMost}
}

// String returns a phrase such as "up to 3 records".
func (c RecordCount) String() string {
	if c.AtMost {
		return "up to " + units.CountNoun(c.Count, "record")
	}
	return units.CountNoun(c.Count, "record")
}

// TopicDeletionRequest deletes a topic.
type TopicDeletionRequest struct {
	Guard
	MaxRecords *int64 `json:"max_records,omitzero" jsonschema_description:"Reject the deletion if the topic may have more records."`
}

// TopicDeletion is the result of a TopicDeletionRequest.
type TopicDeletion struct {
	Effect
	Request TopicDeletionRequest `json:"request" jsonschema_description:"Send this to do exactly what a dry run has shown."`
}

// TopicChangeRequest changes either the configs or the settings of a topic.
type TopicChangeRequest struct {
	Guard
	Configs    *TopicConfigsPatch `json:"configs,omitzero"`
	Settings   *StreamSettings    `json:"settings,omitzero"`
	MaxRecords *int64             `json:"max_records,omitzero" jsonschema_description:"Reject the change if it may delete more records."`
}

// StreamSettings is a StreamPatch that must not have unknown fields.
type StreamSettings StreamPatch

// ChangeEffect is the Effect of a change of configs.
type ChangeEffect struct {
	Effect
	Records int64 `json:"records" jsonschema_description:"Upper limit for the present records that the new configs delete, or -1 if it is unknown."`
}

// TopicChange is the result of a TopicChangeRequest.
type TopicChange struct {
	ChangeEffect
	Request TopicChangeRequest `json:"request" jsonschema_description:"Send this to do exactly what a dry run has shown."`
}

// DefaultsChangeRequest changes the cluster-wide defaults of topic configs, by their names as broker configs.
type DefaultsChangeRequest struct {
	Configs        TopicConfigsPatch `json:"configs,omitzero"`
	UnfinishedJobs int64             `json:"unfinished_jobs,omitzero" jsonschema_description:"Reject the action if it affects more jobs. The default is 0, and -1 accepts any."`
	MaxRecords     *int64            `json:"max_records,omitzero" jsonschema_description:"Reject the change if it may delete more records."`
}

// DefaultsChange is the result of a DefaultsChangeRequest.
type DefaultsChange struct {
	ChangeEffect
	Request DefaultsChangeRequest `json:"request" jsonschema_description:"Send this to do exactly what a dry run has shown."`
}

// QueueRequest is the part that the requests for a queue have in common.
type QueueRequest struct {
	Guard
	Group string `json:"group"`
	Force bool   `json:"force,omitzero" jsonschema_description:"Proceed although the queue is in use."`
}

// QueueDeletionRequest deletes a queue.
type QueueDeletionRequest struct {
	QueueRequest
	MaxDeadLetters *int64 `json:"max_dead_letters,omitzero" jsonschema_description:"Reject the deletion if there are more dead letters."`
}

// QueueDeletion is the result of a QueueDeletionRequest.
type QueueDeletion struct {
	Effect
	Afterwards string               `json:"afterwards" jsonschema_description:"What happens to the queue's workers."`
	Request    QueueDeletionRequest `json:"request" jsonschema_description:"Send this to do exactly what a dry run has shown."`
}

// SeekRequest moves or creates a queue.
type SeekRequest struct {
	QueueRequest
	Selection
	RepeatedJobs int64 `json:"repeated_jobs,omitzero" jsonschema_description:"Reject the seek if it delivers more finished jobs again. The default is 0, and -1 accepts any."`
}

// Seek is the result of a SeekRequest.
type Seek struct {
	Effect
	RepeatedJobs int64 `json:"repeated_jobs" jsonschema_description:"Upper limit for the finished jobs that are delivered again."`
	RedrivenJobs int64 `json:"redriven_jobs" jsonschema_description:"The skipped jobs that become dead letters again."`
	DelayedJobs  int64 `json:"delayed_jobs" jsonschema_description:"Upper limit for the skipped jobs that are not due yet, or -1 if it is unknown."`

	Partitions []MovedPartition `json:"partitions"`
	Request    SeekRequest      `json:"request" jsonschema_description:"Send this to do exactly what a dry run has shown."`
}

// MovedPartition is the position of a queue or a group in one partition, before and after a seek or a reset.
type MovedPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Old       int64  `json:"old" jsonschema_description:"-1 if there was no position."`
	New       int64  `json:"new"`
	Start     int64  `json:"start"`
	End       int64  `json:"end"`
	Note      string `json:"note,omitzero"`
}

// ResetRequest sets the committed offsets of a Kafka group that has no members.
type ResetRequest struct {
	Group    string       `json:"group"`
	Position *Position    `json:"position,omitzero" jsonschema_description:"Omit it to commit the offsets in topics."`
	Topics   []ResetTopic `json:"topics,omitzero" jsonschema_description:"The default is every partition that has a committed offset."`
}

// ResetTopic selects partitions of one topic for a reset.
type ResetTopic struct {
	Topic      string          `json:"topic"`
	TopicID    string          `json:"topic_id,omitzero" jsonschema_description:"Reject the reset if the topic has another ID."`
	Partitions []int32         `json:"partitions,omitzero" jsonschema_description:"The partitions that position applies to. The default is all."`
	Offsets    map[int32]int64 `json:"offsets,omitzero" jsonschema_description:"Exact offsets by partition, instead of position."`
	Committed  map[int32]int64 `json:"committed,omitzero" jsonschema_description:"Reject the reset if the group has other offsets now. -1 stands for none."`
}

// Reset is the result of a ResetRequest.
type Reset struct {
	Effect
	Partitions []MovedPartition `json:"partitions"`
	Request    ResetRequest     `json:"request" jsonschema_description:"Send this to do exactly what a dry run has shown."`
}

// GroupRequest deletes a Kafka group that has no members.
type GroupRequest struct {
	Group          string `json:"group"`
	Force          bool   `json:"force,omitzero" jsonschema_description:"Proceed although the queues of a share group have claimed jobs."`
	UnfinishedJobs int64  `json:"unfinished_jobs,omitzero" jsonschema_description:"Reject the action if it affects more jobs. The default is 0, and -1 accepts any."`
	MaxDeadLetters *int64 `json:"max_dead_letters,omitzero" jsonschema_description:"Reject the deletion if there are more dead letters."`
}

// GroupDeletion is the result of a GroupRequest.
type GroupDeletion struct {
	Effect
	Request GroupRequest `json:"request" jsonschema_description:"Send this to do exactly what a dry run has shown."`
}

// ScopeDeletionRequest deletes a cache, a namespace or a tenant.
type ScopeDeletionRequest struct {
	Contents       string `json:"contents,omitzero" jsonschema_description:"Reject the deletion unless it concerns the same streams and caches as the dry run that returned this."`
	UnfinishedJobs int64  `json:"unfinished_jobs,omitzero" jsonschema_description:"Reject the action if it affects more jobs. The default is 0, and -1 accepts any."`
	MaxRecords     *int64 `json:"max_records,omitzero" jsonschema_description:"Reject the deletion if there may be more records and keys."`
}

// ScopeDeletion is the result of a ScopeDeletionRequest.
type ScopeDeletion struct {
	Effect
	Request ScopeDeletionRequest `json:"request" jsonschema_description:"Send this to do exactly what a dry run has shown."`
}
