package client

import (
	"context"
	"fmt"
	"math"
	"time"
	"unicode/utf8"

	"github.com/felixlog/felix/felixproto/wire"
)

// JobState is the state of a job in one queue.
type JobState string

// The states of a job.
const (
	// StateReady means that a poll can take the job. A job that no poll has reached is ready even if its key is busy.
	StateReady JobState = "ready"
	// StateWaiting means that the job waits for its delivery time, or for a retry.
	StateWaiting JobState = "waiting"
	// StateBlocked means that an ordered queue has yet to finish an earlier job of the same key.
	StateBlocked JobState = "blocked"
	// StateClaimed means that a worker has the job.
	StateClaimed JobState = "claimed"
	// StateDead means that the job is a dead letter.
	StateDead JobState = "dead"
	// StateFinished means that the job was acknowledged, cancelled or deleted.
	StateFinished JobState = "finished"
)

// JobFailure is the latest error that was reported for a job. Its strings come from another client, and may contain
// control characters.
type JobFailure struct {
	// Error has at most 1,024 bytes: the start and the end of a longer text.
	Error string
	// Worker is the consumer's name, or else its address. It is empty if it is unknown.
	Worker  string
	Attempt int
	Time    time.Time
}

func newJobFailure(f wire.JobFailure) *JobFailure {
	if f.Error == "" {
		return nil
	}
	return &JobFailure{f.Error, f.Worker, int(f.Attempt), time.UnixMilli(clampInt64(f.UnixMillis))}
}

// JobInfo describes a job without claiming it.
type JobInfo struct {
	Shard  uint32
	Offset int64
	State  JobState
	// Attempts is the number of deliveries since the latest redrive. It is 0 for a finished job.
	Attempts int
	// Due is when a waiting job becomes ready.
	Due time.Time
	// Worker holds a claimed job. It is empty if an earlier leader of the shard delivered the job.
	Worker string
	// Blocker is the offset of the job that a blocked job waits for. It is nil for a server of 0.4.0.
	Blocker *int64
	// Reason, FailedAt and Copied are the Reason, Time and Copied of a dead job's DeadLetter.
	Reason   string
	FailedAt time.Time
	Copied   bool
	// Undecided means that the server cannot apply JobsOptions.Filter to the job. A part that the filter names has a
	// schema ID, is not JSON, or was deleted.
	Undecided bool
	// LastFailure is nil unless an error was reported.
	LastFailure *JobFailure
	// Record is nil if the job is finished, or if its record was deleted or cannot be decoded.
	Record *Event
}

// DeadLetter returns a dead job as Queue.DeadLetters lists it.
func (j *JobInfo) DeadLetter() DeadLetter {
	return DeadLetter{
		Shard: j.Shard, Offset: j.Offset, Reason: j.Reason, Attempts: j.Attempts, Time: j.FailedAt, Copied: j.Copied,
		LastFailure: j.LastFailure,
	}
}

// Job returns the state of the job at an offset. It requires the permission to consume the queue, and does not create
// the queue. It fails with ErrInvalidRequest if no job has the offset yet.
func (q *Queue) Job(ctx context.Context, shard uint32, offset int64) (JobInfo, error) {
	jobs, _, err := q.inspect(ctx, &wire.GroupJob{GroupScope: q.scope(shard), Offset: uint64(offset)})
	if err != nil {
		return JobInfo{}, err
	}
	if len(jobs) != 1 {
		return JobInfo{}, fmt.Errorf("%w: the response has %d jobs instead of one", ErrProtocol, len(jobs))
	}
	return jobs[0], nil
}

// JobsOptions configures Queue.Jobs.
type JobsOptions struct {
	// State selects only the jobs in one state, which must not be StateFinished. Default: all unfinished jobs.
	State JobState
	// Filter selects only the jobs that meet a condition, such as key = "c17" or error contains "timeout", and those
	// that are JobInfo.Undecided. Without State, it also examines the dead letters. See docs/reference/filters.md.
	Filter string
	// From is the lowest offset to list.
	From int64
	// Limit is the page size, up to 1,000. Default: 100.
	Limit int
}

// Jobs is like Job for a page of a shard's jobs in offset order. next is the From of the following page, or NoOffset
// after the last. The server examines about 16 MiB of records for a page, so a short or empty one can have a successor.
func (q *Queue) Jobs(ctx context.Context, shard uint32, o JobsOptions) (jobs []JobInfo, next int64, _ error) {
	const defaultLimit = 100
	if o.Limit <= 0 {
		o.Limit = defaultLimit
	}
	list := wire.GroupJobs{
		GroupScope: q.scope(shard), State: string(o.State), From: uint64(max(o.From, 0)),
		Limit: uint32(min(o.Limit, math.MaxInt32)),
	}
	switch {
	case o.Filter == "":
		return q.inspect(ctx, &list)
	case !utf8.ValidString(o.Filter):
		return nil, NoOffset, errNotUTF8("a filter")
	}
	return q.inspect(ctx, &wire.GroupSearch{GroupJobs: list, Filter: o.Filter})
}

func (q *Queue) inspect(ctx context.Context, m wire.GroupRequest) (jobs []JobInfo, next int64, _ error) {
	a, err := queueRequest[*wire.GroupJobList](ctx, q, true, m)
	if err != nil {
		return nil, NoOffset, err
	}
	d := newPayloadDecoder(len(a.Jobs))
	for _, j := range a.Jobs {
		info := JobInfo{
			Shard: m.Scope().Shard, Offset: clampInt64(j.Offset), State: JobState(j.State), Attempts: int(j.Attempts),
			Worker: j.Worker, Reason: j.Reason, LastFailure: newJobFailure(j.Failure), Copied: j.Copied, Undecided: j.Undecided,
		}
		if blocker := optionalOffset(j.Blocker); blocker != NoOffset {
			info.Blocker = &blocker
		}
		if j.FailedMillis != 0 {
			info.FailedAt = time.UnixMilli(clampInt64(j.FailedMillis))
		}
		if j.DueMillis != 0 {
			info.Due = time.UnixMilli(clampInt64(j.DueMillis))
		}
		if j.Payload != nil {
			e := &Event{Shard: info.Shard, Offset: info.Offset, Time: time.UnixMicro(clampInt64(j.TimestampMicros))}
			if e.Key, e.Value, e.Headers, err = d.decode(j.Payload); err != nil {
				return nil, NoOffset, err
			}
			info.Record = e
		}
		jobs = append(jobs, info)
	}
	return jobs, optionalOffset(a.Next), nil
}
