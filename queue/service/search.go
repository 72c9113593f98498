package service

import (
	"cmp"
	"context"
	"errors"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/recordfilter"
	"github.com/felixlog/felix/internal/schemaid"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/queue"
)

// A leader does not decode schemas for a search, because the caller may not be allowed to read them. It returns such
// jobs as undecided, and the front end that shows them applies the filter again.
var (
	errEncoded  = errors.New("the key or value has a schema ID")
	errNoRecord = errors.New("the record was deleted, or cannot be read")
)

// ParseFilter parses the filter of a search. It returns nil for an empty one, and InvalidRequest errors.
func ParseFilter(text string) (*recordfilter.Filter, error) {
	f, err := recordfilter.ParseForJobs(text)
	if err != nil {
		return nil, errcode.Newf(errcode.InvalidRequest, "the filter is not valid %v", err)
	}
	return f, nil
}

// Search returns a page of the jobs that match c.Filter, and of those for which that is Undecided. Without a state, it
// examines the unfinished jobs and the dead letters. reserve is like Client.Reserve. The caller must authorize the
// request.
func (q Queue) Search(ctx context.Context, c ListCall, reserve func(bytes int) error) (Listed, error) {
	maxBytes := PageSize(c.Limit)
	return withMemory(reserve, &maxBytes, func() (Listed, error) {
		return q.search(ctx, c, q.s.newPage(ctx, q.shard, maxBytes))
	})
}

func (q Queue) search(ctx context.Context, c ListCall, p *page) (Listed, error) {
	filter, err := ParseFilter(c.Filter)
	if err != nil {
		return Listed{}, err
	}
	if c.Kind == ListDeadLetters {
		c.State = JobDead
	}
	p.isSearch = true
	m := newMatcher(ctx, filter)
	infos, next, err := q.FindJobs(ctx, queue.JobSearch{State: c.State, From: c.From, Limit: c.Limit, Match: m.match}, p)
	// Once ctx has ended, the filter has no result for any job.
	if err := cmp.Or(err, ctx.Err()); err != nil {
		return Listed{}, err
	}
	return p.listed(infos, next), nil
}

// listed returns jobs with the records that p has read for them.
func (p *page) listed(infos []JobInfo, next ids.Offset) Listed {
	res := Listed{Next: next}
	for _, info := range infos {
		j := p.newJob(info.Offset, info.Record)
		j.State, j.Attempts, j.DueMs, j.Worker = info.State, info.Attempts, info.DueMs, info.Worker
		j.Reason, j.FailedMs, j.Copied = info.Reason.String(), info.FailedMs, info.Copied
		j.Failure, j.Undecided = info.Failure, info.Undecided
		res.Jobs = append(res.Jobs, j)
	}
	return res
}

// matcher applies a filter to stored records. It is not safe for concurrent use.
type matcher struct {
	ctx     context.Context //nolint:containedctx // scoped to the request
	filter  *recordfilter.Filter
	current *recordbatch.Record
	fields  recordfilter.Record
}

func newMatcher(ctx context.Context, filter *recordfilter.Filter) *matcher {
	m := &matcher{ctx: ctx, filter: filter}
	m.fields.Header = m.header
	return m
}

// match implements queue.JobSearch.Match.
func (m *matcher) match(r *recordbatch.Record, failure string) (bool, error) {
	m.current, m.fields.Failure = r, failure
	if r == nil {
		m.fields.Key, m.fields.Value = recordfilter.Part{Err: errNoRecord}, recordfilter.Part{Err: errNoRecord}
	} else {
		m.fields.Key, m.fields.Value = m.part(r.Key, schemaid.KeyHeader), m.part(r.Value, schemaid.ValueHeader)
	}
	return m.filter.Match(m.ctx, &m.fields)
}

func (m *matcher) part(data []byte, schemaHeader string) recordfilter.Part {
	if _, _, err := schemaid.FromPrefix(data); data != nil && (err == nil || m.header(schemaHeader) != nil) {
		return recordfilter.Part{Err: errEncoded}
	}
	return recordfilter.Part{Data: data}
}

func (m *matcher) header(name string) (value []byte) {
	if m.current == nil || m.current.HeaderCount == 0 {
		return nil
	}
	headers := m.current.Headers()
	for h, more := headers.Next(); more; h, more = headers.Next() {
		if string(h.Key) == name {
			value = h.Value
		}
	}
	return value
}
