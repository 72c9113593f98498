package console

import (
	"cmp"
	"fmt"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/recordfilter"
)

// jobSearchTime is how long a page looks for jobs. A state or a filter that few jobs have can take a whole backlog.
const jobSearchTime = 2 * time.Second

// jobSearch finds one page of a queue's jobs.
type jobSearch struct {
	NextCursor string
	Percent    int64 // of the queue's offsets that precede NextCursor
	Undecoded  int   // jobs on this page for which the filter has no result
	// Running means that the page has found nothing yet, and that the browser loads the next one by itself.
	Running bool

	filter *recordfilter.Filter
}

// run calls add for each job of the page in the request's query.
func (s *jobSearch) run(
	r *request, q queue, handle *client.Queue, state client.JobState, add func(client.JobInfo),
) error {
	at, err := parseJob(cmp.Or(r.value("cursor"), "0:0"))
	if err != nil {
		return err
	}
	o := client.JobsOptions{State: state}
	if s.filter, err = recordfilter.ParseForJobs(r.raw("filter")); err != nil {
		return invalid("The filter is not valid %s.", err)
	}
	found := 0
	for start := time.Now(); int(at.Shard) < len(q.Shards); {
		if time.Since(start) > jobSearchTime {
			s.stopAt(q, at)
			s.Running = found == 0 && s.Undecoded == 0 && r.value("stopped") == ""
			break
		}
		o.From, o.Limit = at.Offset, jobsPerPage-found+1 // the extra job starts the next page
		if s.filter != nil {
			o.Filter, o.Limit = r.raw("filter"), 10*jobsPerPage // most may be undecided
		}
		jobs, next, err := handle.Jobs(r.ctx, at.Shard, o)
		if err != nil {
			return err
		}
		for _, j := range jobs {
			if !s.selects(r, &j) {
				continue
			}
			if found++; found > jobsPerPage {
				s.stopAt(q, client.Job{Shard: j.Shard, Offset: j.Offset})
				return nil
			}
			add(j)
		}
		if at.Offset = next; next == client.NoOffset {
			at.Shard, at.Offset = at.Shard+1, 0
		}
	}
	if s.Running {
		r.writer.Header().Set("Refresh", "0; url="+(&view{request: r}).With("cursor", s.NextCursor, "searching", "1"))
	}
	return nil
}

func (s *jobSearch) stopAt(q queue, at client.Job) {
	var done, total int64
	for shard, info := range q.Shards {
		first := max(info.Position, 0)
		size := max(info.End-first, 1)
		if total += size; shard < int(at.Shard) {
			done += size
		} else if shard == int(at.Shard) {
			done += min(max(at.Offset-first, 0), size-1)
		}
	}
	s.NextCursor, s.Percent = fmt.Sprintf("%d:%d", at.Shard, at.Offset), 100*done/total
}

// selects applies the filter to a job that the server could not decide, because it does not decode schemas.
func (s *jobSearch) selects(r *request, j *client.JobInfo) bool {
	showsUndecoded := r.value("undecoded") != ""
	if !j.Undecided {
		return !showsUndecoded
	}
	matches, err := s.match(r, j)
	if err != nil && !showsUndecoded {
		s.Undecoded++
	}
	return showsUndecoded && err != nil || !showsUndecoded && matches
}

func (s *jobSearch) match(r *request, j *client.JobInfo) (bool, error) {
	if j.Record == nil {
		return false, errNoJobRecord
	}
	rec := r.schemas.resolve(r.ctx, recordOfJob(j))
	release, err := r.acquireRead(r.ctx)
	if err != nil {
		return false, err
	}
	defer release()
	fields := rec.fields()
	if j.LastFailure != nil {
		fields.Failure = j.LastFailure.Error
	}
	return s.filter.Match(r.ctx, fields)
}
