package queue

import (
	"context"
	"math"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

const (
	// maxExaminedJobs limits the jobs that a page looks at under the lock.
	maxExaminedJobs = 8192
	// maxSpanGap is the distance up to which listed jobs are read together, which decodes a shared batch only once.
	maxSpanGap = 64
	// A page of a search ends after searchTime, or after maxSearchedJobs of those that it looks up under the lock.
	searchTime, maxSearchedJobs = 200 * time.Millisecond, 2048
)

// JobState is the state of a job in one queue. Its values are part of the protocols.
type JobState string

// The states.
const (
	// JobReady means that a poll can take the job. A job that no poll has reached is ready even if its key is busy.
	JobReady   JobState = "ready"
	JobWaiting JobState = "waiting" // for its delivery time, or for a retry
	JobBlocked JobState = "blocked" // by an earlier job of its key
	JobClaimed JobState = "claimed"
	JobDead    JobState = "dead"
	// JobFinished means that the job was acknowledged, cancelled or deleted, or that the offset has no job.
	JobFinished JobState = "finished"
)

// ValidateFilter returns an error unless Queue.Jobs can select s.
func (s JobState) ValidateFilter() error {
	switch s {
	case "", JobReady, JobWaiting, JobBlocked, JobClaimed, JobDead:
		return nil
	case JobFinished:
	}
	return errcode.New(errcode.InvalidRequest, "the state must be ready, waiting, blocked, claimed or dead")
}

// JobInfo describes a job.
type JobInfo struct {
	Offset   ids.Offset
	State    JobState
	Attempts uint32     // deliveries since the latest redrive; 0 for a finished job
	DueMs    int64      // the Unix time at which a waiting job becomes ready
	Worker   string     // of a claimed job; empty if an earlier leader delivered it
	Blocker  ids.Offset // the earlier job of its key that a blocked job waits for
	Failure  Failure
	// These are as in the DeadLetter of a dead job.
	Reason   Reason
	FailedMs int64
	Copied   bool
	// Undecided is set in the result of a search if JobSearch.Match has failed, or could not be called.
	Undecided bool
	// Record is nil if it was deleted. A finished job has none either, because its queue may have started after it.
	Record *Record
}

// Jobs returns a page of at most limit jobs at or after from, in offset order. The empty state selects all unfinished
// jobs. next is the start of the following page, or NoOffset. A page examines about 16 MiB of records, so even an empty
// one can have a successor.
//
// It does not create the group, and describes a missing one as a first poll would find it. It fails with ErrDeleted
// if the group was retired.
func (q Queue) Jobs(
	ctx context.Context, state JobState, from ids.Offset, limit int, reader Reader,
) (jobs []JobInfo, next ids.Offset, _ error) {
	if err := state.ValidateFilter(); err != nil {
		return nil, 0, err
	}
	return q.list(ctx, reader, jobQuery{
		from: max(from, 0), end: math.MaxInt64, limit: min(max(limit, 1), maxPollRecords),
		selects: func(s JobState) bool { return s == state || state == "" && s != JobDead },
	})
}

// JobSearch is the argument of Queue.FindJobs.
type JobSearch struct {
	State JobState // the empty state selects the unfinished jobs and the dead letters
	From  ids.Offset
	Limit int
	// Match is called without a lock, with a job's record and the text of its failure. The record is nil for a dead letter
	// that has none, and is valid only during the call.
	Match func(r *recordbatch.Record, failure string) (bool, error)
}

// FindJobs is like Jobs, but returns only the jobs that match, or that are Undecided. Its memory does not depend on the
// number of jobs.
func (q Queue) FindJobs(ctx context.Context, s JobSearch, reader Reader) (jobs []JobInfo, next ids.Offset, _ error) {
	if err := s.State.ValidateFilter(); err != nil {
		return nil, 0, err
	}
	return q.list(ctx, reader, jobQuery{
		from: max(s.From, 0), end: math.MaxInt64, limit: min(max(s.Limit, 1), maxPollRecords), match: s.Match,
		selects: func(state JobState) bool { return state == s.State || s.State == "" },
	})
}

// ErrNoJob means that an offset is after the jobs of its shard.
var ErrNoJob = errcode.New(errcode.InvalidRequest,
	"no job has this offset yet: it is at or after the end of the partition, or in an open transaction")

// Job is like Jobs for one offset in any state. It fails with ErrNoJob for an offset that is not readable yet.
func (q Queue) Job(ctx context.Context, offset ids.Offset, reader Reader) (JobInfo, error) {
	jobs, next, err := q.list(ctx, reader, jobQuery{
		from: offset, end: offset + 1, limit: 1, single: true, selects: func(JobState) bool { return true },
	})
	switch {
	case err != nil:
		return JobInfo{}, err
	case len(jobs) > 0:
		return jobs[0], nil
	case next != ids.NoOffset: // the reader has made no progress, which must not be taken for a missing record
		return JobInfo{}, errcode.New(errcode.NotReady, "the record is not readable yet")
	}
	return JobInfo{Offset: offset, State: JobFinished}, nil
}

type jobQuery struct {
	from, end ids.Offset
	limit     int
	single    bool // from must be readable
	selects   func(JobState) bool
	match     func(*recordbatch.Record, string) (bool, error) // nil unless this is a search
}

// listing is one page of a jobQuery. It is planned under the lock, and then completed with the records.
type listing struct {
	jobQuery
	nowMs int64
	// jobs has the selected jobs by offset: those below the cursor from the plan, and the others once they are read.
	jobs      map[ids.Offset]JobInfo
	tracked   []ids.Offset // the jobs from the plan, ascending
	start     ids.Offset   // of the log
	unread    offsetRange  // the part of the page from the cursor on
	cancelled map[ids.Offset]bool
	next      ids.Offset // follows the planned offsets; NoOffset if no job does

	examinedBytes int
	startedAt     time.Time // when a search examined its first record
}

func (j *JobInfo) textBytes() int { return len(j.Worker) + len(j.Failure.Text) + len(j.Failure.Worker) }

// isFull reports whether the page must end after the record that it has just passed over.
func (l *listing) isFull() bool {
	return l.examinedBytes >= maxWithheldBytes || l.match != nil && time.Since(l.startedAt) >= searchTime
}

// accepts applies the query's match to j, whose record r may be nil.
func (l *listing) accepts(j *JobInfo, r *recordbatch.Record) bool {
	if l.match == nil {
		return true
	}
	matches, err := l.match(r, j.Failure.Text)
	j.Undecided = err != nil
	return matches || j.Undecided
}

func (q Queue) list(ctx context.Context, reader Reader, query jobQuery) ([]JobInfo, ids.Offset, error) {
	for {
		l := &listing{jobQuery: query, jobs: map[ids.Offset]JobInfo{}, next: ids.NoOffset}
		if err := q.commit(ctx, func(m *machine) error { return l.plan(m, q.name) }); err != nil {
			return nil, 0, err
		}
		spans := l.spans(q.s.opts.MaxDecodedBytes)
		var err error
		if len(spans) > 0 {
			err = reader.Read(spans, l.limit)
		}
		// After some progress, the next page meets the error again.
		if err == nil || spans[0].Next > spans[0].From {
			jobs, next := l.cutMatches(l.complete(spans))
			return jobs, next, nil
		}
		// If records were deleted between the plan and the read, the next plan starts after them.
		if reader.Discard(); !isTrimmed(err) {
			return nil, 0, err
		}
	}
}

func (l *listing) plan(m *machine, name string) error {
	b := m.bounds()
	if err := m.checkNotDeleted(name, 0); err != nil {
		return err
	}
	g := m.groups[name]
	l.nowMs, l.start = m.s.nowMs(), b.Start
	l.unread = offsetRange{max(l.from, b.Start), min(l.end, b.HighWatermark)}
	if g != nil {
		l.unread.from = max(l.unread.from, g.next)
	}
	// A new leader may not know yet that records are committed which its predecessor has delivered. They are missing
	// from a read, and would be reported as deleted.
	if g != nil && min(g.next, l.end) > max(b.HighWatermark, b.Start) {
		return errcode.New(errcode.NotReady, "the records are not readable yet")
	}
	if l.single && (l.from < 0 || l.from >= b.HighWatermark) {
		return ErrNoJob
	}
	if !l.selects(JobReady) && !l.selects(JobWaiting) { // an unread record has no other state
		l.unread.end = l.unread.from
	}
	if g != nil {
		l.planTracked(g)
		l.planCancelled(g)
	}
	return nil
}

// planTracked selects the jobs below the cursor. If the page ends among them, it has no unread part.
func (l *listing) planTracked(g *group) {
	g.refreshSettings()
	textBytes, examined := 0, maxExaminedJobs
	if l.match != nil {
		examined = maxSearchedJobs
	}
	for i, offset := range g.offsetsWithState(offsetRange{l.from, min(l.end, max(g.next, l.start))}, examined+1) {
		isFull := len(l.tracked) == l.limit || textBytes >= maxPageTextBytes
		if l.match != nil {
			isFull = false // it is not known yet which jobs are on the page; see cutMatches
		}
		if i == examined || isFull {
			l.next, l.unread.end = offset, l.unread.from
			return
		}
		if j := g.describeJob(offset, l.nowMs); j.State != JobFinished && l.selects(j.State) {
			l.jobs[offset], l.tracked = j, append(l.tracked, offset)
			textBytes += j.textBytes()
		}
	}
}

// planCancelled copies the cancellations of the unread part, and shortens that if it has too many.
func (l *listing) planCancelled(g *group) {
	l.cancelled = map[ids.Offset]bool{}
	g.cancelled.Ascend(l.unread.from, func(offset ids.Offset, _ ids.LeaderEpoch) bool {
		if offset < l.unread.end && len(l.cancelled) == maxExaminedJobs {
			l.next, l.unread.end = offset, offset
		}
		l.cancelled[offset] = true
		return offset < l.unread.end
	})
}

// describeJob returns the job of an offset that the cursor or the log start offset has passed, without its record.
func (g *group) describeJob(offset ids.Offset, nowMs int64) JobInfo {
	info := JobInfo{Offset: offset, State: JobReady}
	info.Failure = g.failures.of(offset)
	w, waiting := g.waiting.get(offset)
	letter, dead := g.dead.Get(offset)
	switch j := g.jobs[offset]; {
	case j != nil && j.state != ready:
		info.State, info.Attempts, info.Worker = JobClaimed, j.attempts, j.worker
	case j != nil:
		info.Attempts = j.attempts
	case waiting && w.dueMs > nowMs:
		info.State, info.Attempts, info.DueMs = JobWaiting, w.attempts, w.dueMs
	case waiting:
		info.Attempts = w.attempts
	case g.keys.isPending(offset):
		if g.byKey && !g.keys.runnable.Contains(offset) {
			info.State, info.Blocker = JobBlocked, g.keys.blockerOf(offset)
		}
	case dead: // this comes last, because a seek can give a dead letter a job again
		info.State, info.Attempts, info.Reason = JobDead, letter.Attempts, letter.Reason
		info.FailedMs, info.Copied = letter.UnixMs, letter.Copied
	default:
		info.State = JobFinished
	}
	return info
}

// spans returns the ranges that have the records of the page.
func (l *listing) spans(maxDecodedBytes int) (spans []Span) {
	add := func(from, end ids.Offset) {
		if n := len(spans); n > 0 && from-spans[n-1].End < maxSpanGap {
			spans[n-1].End = end
			return
		}
		spans = append(spans, Span{
			From: from, Next: from, End: end, withheld: withholding{listing: l, maxDecodedBytes: maxDecodedBytes},
		})
	}
	for _, offset := range l.tracked {
		if offset >= l.start { // a dead letter can outlast its record
			add(offset, offset+1)
		}
	}
	if l.unread.from < l.unread.end {
		add(l.unread.from, l.unread.end)
	}
	return spans
}

// withhold reports whether r is not on the page.
func (l *listing) withhold(r *recordbatch.Record) bool {
	if l.match != nil && l.startedAt.IsZero() {
		l.startedAt = time.Now()
	}
	offset := ids.Offset(r.Offset)
	j, listed := l.jobs[offset]
	if offset >= l.unread.from {
		var dueMs int64
		if r.HeaderCount > 0 {
			dueMs = r.DeliveryTime()
		}
		j, listed = l.describeUnread(offset, dueMs)
	}
	if listed && l.accepts(&j, r) {
		l.jobs[offset] = j
		return false
	}
	delete(l.jobs, offset)
	l.examinedBytes += r.Size()
	return true
}

// describeUnread returns the job at an offset that the cursor has not passed, and whether its state is selected.
func (l *listing) describeUnread(offset ids.Offset, dueMs int64) (_ JobInfo, selected bool) {
	j := JobInfo{Offset: offset, State: JobReady}
	if dueMs != invalidTime && dueMs > l.nowMs {
		j.State, j.DueMs = JobWaiting, dueMs
	}
	return j, l.selects(j.State) && !l.cancelled[offset]
}

// cutMatches applies the limits of a page to the result of a search. Those of a list are applied by its plan.
func (l *listing) cutMatches(jobs []JobInfo, next ids.Offset) ([]JobInfo, ids.Offset) {
	for i, textBytes := 0, 0; l.match != nil && i < len(jobs); i++ {
		if i == l.limit || textBytes >= maxPageTextBytes {
			return jobs[:i], jobs[i].Offset
		}
		textBytes += jobs[i].textBytes()
	}
	return jobs, next
}

// complete returns the jobs as far as spans have been read, and the start of the following page.
func (l *listing) complete(spans []Span) (jobs []JobInfo, next ids.Offset) {
	tracked := l.tracked
	// passTracked handles the planned jobs below end, whose records were not found. That finishes all but dead letters.
	passTracked := func(end ids.Offset) {
		for ; len(tracked) > 0 && tracked[0] < end; tracked = tracked[1:] {
			if j := l.jobs[tracked[0]]; j.State == JobDead && j.Record == nil && l.accepts(&j, nil) {
				jobs = append(jobs, j)
			}
		}
	}
	for _, s := range spans {
		for i, r := range s.Records {
			passTracked(r.Offset)
			// A Reader reports the offsets of a batch that it cannot decode without calling withhold.
			j, listed := l.jobs[r.Offset]
			if !listed && r.Offset >= l.unread.from {
				j, listed = l.describeUnread(r.Offset, 0)
			}
			if listed {
				j.Undecided = j.Undecided || l.match != nil && r.Undeliverable
				j.Record = &s.Records[i]
				l.jobs[r.Offset], jobs = j, append(jobs, j)
			}
		}
		if passTracked(s.Next); s.Next < s.End {
			return jobs, s.Next
		}
	}
	passTracked(math.MaxInt64)
	return jobs, l.next
}
