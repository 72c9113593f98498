package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue"
	"github.com/felixlog/felix/queue/queuetypes"
)

const (
	// MaxListedJobs limits a page of jobs or dead letters.
	MaxListedJobs = 1000
	// listingTime is how long a listing keeps adding to its page, over all partitions and on each leader.
	listingTime = time.Second
	// maxSpanOffsets is the distance up to which dead letters are read together, which decodes a shared batch once.
	maxSpanOffsets = 1000
)

var (
	countMethod = newMethod("Jobs.Count", rpc.Forwarding, auth.WatchQueue, leading.count)
	sizeMethod  = newMethod("Jobs.Size", rpc.Forwarding, auth.SizeQueue, leading.count)
	listMethod  = newMethod("Jobs.List", rpc.Forwarding, auth.WatchQueue, leading.list)
)

// CountCall asks for the Counts of a partition.
type CountCall struct{}

// Counts describes a queue on some of its partitions. On one that lacks the queue, every record counts as a job, or
// else an autoscaler would never start the first worker.
type Counts struct {
	queuetypes.Counts
	Exists bool // on any of them
}

// Count adds up all partitions. It fails if one does, because the sum would look like a queue with fewer jobs. It does
// not create the queue.
func (x *Session) Count() (Counts, error) { return x.count(countMethod) }

// Size is like Count for an SQS queue, whose producers may call it too.
func (x *Session) Size() (Counts, error) { return x.count(sizeMethod) }

// Claimable returns the number of jobs that a claim can take now.
func (c *Counts) Claimable() int64 { return max(c.Due()-int64(c.InFlight), 0) }

func (x *Session) count(m *method[CountCall, Counts]) (sum Counts, _ error) {
	if err := x.authorize(m.action); err != nil {
		return sum, err
	}
	var mu sync.Mutex
	calls, ctx := errgroup.WithContext(x.ctx)
	calls.SetLimit(maxLeaderCalls)
	for p := range int32(len(x.topic.Partitions)) {
		calls.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err
			}
			c, err := m.on(x, p, 0, CountCall{})
			mu.Lock()
			defer mu.Unlock()
			sum.Add(c.Counts)
			sum.Exists = sum.Exists || c.Exists
			return err
		})
	}
	err := calls.Wait()
	return sum, err
}

func (l leading) count(ctx context.Context, _ CountCall) (Counts, error) {
	q, err := l.open(ctx)
	if err != nil {
		return Counts{}, err
	}
	info, err := q.Describe(ctx)
	c := Counts{info.Counts, info.Position != ids.NoOffset}
	if !c.Exists {
		c.Lag = max(int64(info.HighWatermark-q.shard.Bounds().Start), 0)
	}
	return c, err
}

// ListKind selects the jobs of a ListCall. Its values appear in calls between nodes.
type ListKind uint8

// The kinds of lists.
const (
	ListJobs        ListKind = iota + 1 // see queue.Queue.Jobs
	ListDeadLetters                     // with the time of each
	ListOneJob                          // the one at From, or none if that is not readable yet
)

// ListCall asks for a page of jobs with their records.
type ListCall struct {
	Kind  ListKind
	State JobState // for ListJobs
	From  ids.Offset
	Limit int
	// Filter makes the list a search; see Queue.Search. It requires metadata version 4.
	Filter string
}

// Listed is the result of a ListCall.
type Listed struct {
	Jobs []Job
	Next ids.Offset // where the next page starts, or NoOffset at the end of the partition
}

// PartitionError names the partition on which a request for several has failed.
type PartitionError struct {
	Partition int32
	Err       error
}

// Error implements error.
func (e *PartitionError) Error() string { return fmt.Sprintf("partition %d: %v", e.Partition, e.Err) }

// Unwrap returns e.Err.
func (e *PartitionError) Unwrap() error { return e.Err }

// List returns a page that begins in a partition, and continues in the following ones. nextPartition belongs to the
// page's Next, and is the number of partitions after the last page.
func (x *Session) List(partition int32, c ListCall) (page Listed, nextPartition int32, _ error) {
	if err := x.authorize(auth.WatchQueue); err != nil {
		return page, 0, err
	}
	if c.Filter != "" { // an older leader would ignore it
		if err := x.s.opts.Broker.Image().MetadataVersion().Require(metadata.MetadataV4, "a filter"); err != nil {
			return page, 0, err
		}
	}
	maxBytes := PageSize(c.Limit)
	attempt := func() (Listed, error) { return listMethod.on(x, partition, maxBytes, c) }
	for start := time.Now(); int(partition) < len(x.topic.Partitions); {
		if c.Limit <= 0 || maxBytes <= 0 || time.Since(start) > listingTime {
			break
		}
		var res Listed
		var err error
		if len(page.Jobs) > 0 {
			// The next page reports an error, or has the memory for a record that does not fit.
			if res, err = attempt(); err != nil {
				break
			}
		} else if res, err = withMemory(x.client.Reserve, &maxBytes, attempt); err != nil {
			return page, 0, &PartitionError{partition, err}
		}
		page.Jobs, c.Limit = append(page.Jobs, res.Jobs...), c.Limit-len(res.Jobs)
		maxBytes = min(maxBytes, PageBytes) // any further memory was for one large record or batch
		for i := range res.Jobs {
			maxBytes -= res.Jobs[i].Bytes()
		}
		if c.From = res.Next; res.Next == ids.NoOffset {
			partition, c.From = partition+1, 0
		}
	}
	page.Next = c.From
	if c.Kind == ListDeadLetters && len(page.Jobs) == 0 {
		return page, partition, x.confirmExists()
	}
	return page, partition, nil
}

// confirmExists keeps a mistyped name from looking like a queue without dead letters.
func (x *Session) confirmExists() error { return x.s.opts.Cluster.Exists(x.ctx, x.topic, x.name) }

// Job returns the job at an offset, in any state. It fails with ErrNoJob if that is not readable yet.
func (x *Session) Job(partition int32, offset ids.Offset) (Job, error) {
	if err := x.authorize(auth.WatchQueue); err != nil {
		return Job{}, err
	}
	res, err := listMethod.withOneRecord(x, partition, ListCall{Kind: ListOneJob, From: offset})
	if err != nil || len(res.Jobs) == 0 {
		return Job{}, cmp.Or[error](err, ErrNoJob)
	}
	return res.Jobs[0], nil
}

func (l leading) list(ctx context.Context, c ListCall) (res Listed, _ error) {
	q, err := l.open(ctx)
	if err != nil {
		return res, err
	}
	page, infos := l.s.newPage(ctx, q.shard, l.MaxBytes), make([]JobInfo, 1)
	if c.Filter != "" {
		return q.search(ctx, c, page)
	}
	switch c.Kind {
	case ListJobs:
		infos, res.Next, err = q.Jobs(ctx, c.State, c.From, c.Limit, page)
	case ListOneJob:
		infos[0], err = q.Job(ctx, c.From, page)
	case ListDeadLetters:
		return q.listDeadLetters(ctx, c, page)
	default:
		err = route.ErrMalformed
	}
	if errors.Is(err, ErrNoJob) {
		return Listed{Next: ids.NoOffset}, q.shard.Confirm(ctx) // a leader that has been replaced lacks the newest records
	} else if err != nil {
		return Listed{}, err
	}
	return page.listed(infos, res.Next), nil
}

func (q Queue) listDeadLetters(ctx context.Context, c ListCall, p *page) (res Listed, _ error) {
	letters, next, err := q.FailedJobs(ctx, c.From, min(max(c.Limit, 0), MaxListedJobs))
	for start := time.Now(); err == nil && len(res.Jobs) < len(letters); {
		var jobs []Job
		jobs, err = p.readDeadLetters(letters[len(res.Jobs):])
		res.Jobs = append(res.Jobs, jobs...)
		if p.full || time.Since(start) > listingTime {
			break
		}
	}
	if len(res.Jobs) == 0 && err != nil { // otherwise the next page meets the error again
		return res, err
	}
	res.Next = next
	if len(res.Jobs) < len(letters) {
		res.Next = letters[len(res.Jobs)].Offset
	}
	return res, nil
}

// readDeadLetters returns the first few of letters, which must not be empty, as far as the page has capacity.
func (p *page) readDeadLetters(letters []queue.FailedJob) (jobs []Job, _ error) {
	isDead := map[ids.Offset]bool{}
	span := Span{From: letters[0].Offset}
	for _, l := range letters {
		if l.Offset-span.From < maxSpanOffsets {
			isDead[l.Offset], span.End = true, l.Offset+1
		}
	}
	span.Next = max(span.From, p.shard.Bounds().Start)
	err := p.fill(&span, maxSpanOffsets, func(r *recordbatch.Record) bool { return !isDead[ids.Offset(r.Offset)] })
	if _, outside := errors.AsType[*errcode.RangeError](err); outside && span.Next < p.shard.Bounds().Start {
		err = nil // retention has just passed the span, which the next call sees
	}
	records := map[ids.Offset]*Record{}
	for i, r := range span.Records {
		records[r.Offset] = &span.Records[i]
	}
	for _, l := range letters {
		if l.Offset >= min(span.Next, span.End) {
			break
		}
		j := p.newJob(l.Offset, records[l.Offset])
		j.Attempts, j.Reason, j.FailedMs, j.Failure = l.Attempts, l.Reason.String(), l.UnixMs, l.Failure
		jobs = append(jobs, j)
	}
	return jobs, err
}
