package queuetypes

import "github.com/felixlog/felix/internal/ids"

// Counts has the number of a queue's jobs in each state, on one partition or on several.
type Counts struct {
	// InFlight counts the claimed jobs, and Ready the redeliveries and delayed jobs that are due.
	InFlight    int `json:"in_flight"`
	Ready       int `json:"to_retry"`
	DeadLetters int `json:"dead_letters"`
	// Lag counts the unfinished records, including those that were never delivered.
	Lag int64 `json:"lag"`
	// OldestUnixMs is when the oldest unfinished job became due, or 0 if none is due or that is unknown.
	OldestUnixMs int64 `json:"oldest_unix_ms,omitzero"`
	// Waiting counts the delayed jobs that a poll has reached, and that are not due. Lag includes them.
	Waiting int `json:"waiting"`
	// Removed counts the unfinished records that were deleted from the stream since the queue was created.
	Removed int64 `json:"removed"`
	// Blocked counts the jobs that wait for an earlier job of their key. Lag includes them.
	Blocked int `json:"blocked"`
}

// Add includes another partition in c.
func (c *Counts) Add(o Counts) {
	c.Lag += o.Lag
	c.InFlight += o.InFlight
	c.Ready += o.Ready
	c.DeadLetters += o.DeadLetters
	c.Waiting += o.Waiting
	c.Blocked += o.Blocked
	c.Removed += o.Removed
	if c.OldestUnixMs == 0 || o.OldestUnixMs != 0 && o.OldestUnixMs < c.OldestUnixMs {
		c.OldestUnixMs = o.OldestUnixMs
	}
}

// Due returns the number of unfinished jobs that are claimed, or that a poll can take.
func (c *Counts) Due() int64 { return c.Lag - int64(c.Waiting+c.Blocked) }

// Unknown is a number of jobs that could not be counted.
const Unknown = -1

// AddJobs adds two numbers of jobs, either of which may be Unknown.
func AddJobs(a, b int64) int64 {
	if a == Unknown || b == Unknown {
		return Unknown
	}
	return a + b
}

// Tally describes what a queue has below an offset, and therefore what a trim or a seek to that offset would drop.
type Tally struct {
	Position ids.Offset // NoOffset if the queue does not exist
	Retired  bool       // it has the marker of a deletion
	Claimed  int64      // at any offset
	// Cursor is the first offset that no poll has reached. The queue knows nothing about the records from there on.
	Cursor ids.Offset `rpc:"-"`

	// Unfinished is an upper limit, because it includes offsets from Cursor on that have no record.
	Unfinished int64
	// Redriven and Delayed are among the unfinished jobs. Delayed counts those that are not due, and may be Unknown.
	Redriven, Delayed int64
	DeadLetters       int64 // that still have their record
	// Finished is an upper limit for the finished jobs at or after the offset, which a seek would deliver again.
	Finished int64
}

// Add includes another partition in t. Its Position stays NoOffset only if neither has the queue.
func (t *Tally) Add(o Tally) {
	t.Position, t.Retired = max(t.Position, o.Position), t.Retired || o.Retired
	t.Claimed += o.Claimed
	t.Unfinished += o.Unfinished
	t.Redriven += o.Redriven
	t.Delayed = AddJobs(t.Delayed, o.Delayed)
	t.DeadLetters += o.DeadLetters
	t.Finished += o.Finished
}
