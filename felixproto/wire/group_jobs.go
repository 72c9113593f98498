package wire

// MaxJobErrorBytes is the length to which a server cuts the error text of a job.
const MaxJobErrorBytes = 1024

// JobFailure is the latest error that was reported for a job. It is absent if Error is empty.
type JobFailure struct {
	Error      string
	Worker     string // may be empty
	Attempt    uint32
	UnixMillis uint64
}

func (f *JobFailure) code(c *coder) {
	if set := f.Error != ""; c.present("last_failure", &set) {
		c.object("last_failure", func(c *coder) {
			c.str("error", &f.Error)
			c.strOmitZero("worker", &f.Worker)
			num(c, "attempt", &f.Attempt)
			num(c, "unix_ms", &f.UnixMillis)
		})
	}
}

// GroupJobs is a request for a page of a group's unfinished jobs. The response is GroupJobList. It requires
// FeatureGroupJobs.
type GroupJobs struct {
	GroupScope
	// State selects only the jobs that are "ready", "waiting", "blocked", "claimed" or "dead".
	State string
	// From is the lowest offset to list.
	From uint64
	// Limit is the page size, up to the server's maximum. 0 means that maximum.
	Limit uint32
}

func (*GroupJobs) wireType() string { return "group_jobs" }

func (m *GroupJobs) codeFields(c *coder) {
	m.codeGroupScope(c)
	c.strOmitZero("state", &m.State)
	numOmitZero(c, "from", &m.From)
	numOmitZero(c, "limit", &m.Limit)
}

// GroupSearch is like GroupJobs, but selects the jobs that match a filter, and those that are JobInfo.Undecided.
// Without a state, it also examines the dead letters. It requires FeatureGroupSearch.
type GroupSearch struct {
	GroupJobs
	Filter string // see docs/reference/filters.md
}

func (*GroupSearch) wireType() string { return "group_search" }

func (m *GroupSearch) codeFields(c *coder) {
	m.GroupJobs.codeFields(c)
	c.str("filter", &m.Filter)
}

// GroupJob is a request for one job in any state. The response is a GroupJobList with one job. It requires
// FeatureGroupJobs.
type GroupJob struct {
	GroupScope
	Offset uint64
}

func (*GroupJob) wireType() string { return "group_job" }

func (m *GroupJob) codeFields(c *coder) {
	m.codeGroupScope(c)
	num(c, "offset", &m.Offset)
}

// GroupJobList is the response to GroupJobs, GroupSearch and GroupJob.
type GroupJobList struct {
	Jobs []JobInfo
	// Next is the From of the following page, which even an empty page can have.
	Next      Opt[uint64]
	RequestID uint64
}

// JobInfo describes a job.
type JobInfo struct {
	Offset   uint64
	State    string // as in GroupJobs, or "finished"
	Attempts uint32
	// DueMillis is the Unix time of a waiting job, Worker holds a claimed one, and Reason is that of a dead one.
	DueMillis      uint64
	Worker, Reason string
	Failure        JobFailure
	// Blocker is the offset of the job that a blocked one waits for.
	Blocker Opt[uint64]
	// FailedMillis and Copied are as in the DeadLetter of a dead job.
	FailedMillis uint64
	Copied       bool
	// Undecided means that the server cannot tell whether the job matches the filter.
	Undecided bool
	// Payload is as in a StreamRecord. It is nil if the job is finished, or its record is deleted or cannot be sent.
	Payload         []byte
	TimestampMicros uint64
}

func (*GroupJobList) wireType() string { return "group_job_list" }

func (m *GroupJobList) codeFields(c *coder) {
	list(c, "jobs", &m.Jobs, func(c *coder, j *JobInfo) {
		num(c, "offset", &j.Offset)
		c.str("state", &j.State)
		num(c, "attempts", &j.Attempts)
		numOmitZero(c, "due_ms", &j.DueMillis)
		c.strOmitZero("worker", &j.Worker)
		c.strOmitZero("reason", &j.Reason)
		numOpt(c, "blocker", &j.Blocker)
		j.Failure.code(c)
		numOmitZero(c, "failed_ms", &j.FailedMillis)
		c.booleanOmitZero("copied", &j.Copied)
		c.booleanOmitZero("undecided", &j.Undecided)
		c.bytesOpt("payload", &j.Payload)
		numOmitZero(c, "timestamp_micros", &j.TimestampMicros)
	})
	numOpt(c, "next", &m.Next)
	num(c, "request_id", &m.RequestID)
}
