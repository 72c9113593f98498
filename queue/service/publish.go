package service

import (
	"context"
	"errors"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/log/recordbatch"
)

// recordOverhead is the most bytes that a record or a header takes in a batch, beside its key and value.
const recordOverhead = 20

var (
	publishMethod = newMethod("Jobs.Publish", rpc.Forwarding, auth.PublishToQueue, leading.publish)

	errNotAttempted = errcode.New(errcode.NotReady, "not stored, because an earlier message has failed")
)

// NewJob is a job to publish, and its outcome.
type NewJob struct {
	Key, Value []byte
	Headers    []recordbatch.RecordHeader
	// ID makes the job a repeat if the topic has a record with the same one. The zero value is none.
	ID broker.RecordID

	// Publish sets these. For a repeat, they describe the original.
	Partition   int32
	Offset      ids.Offset
	TimestampMs int64
	Err         error
}

// PayloadBytes returns the size that counts against quotas.
func (j *NewJob) PayloadBytes() int {
	n := len(j.Key) + len(j.Value)
	for _, h := range j.Headers {
		n += len(h.Key) + len(h.Value)
	}
	return n
}

func (j *NewJob) maxStoredBytes() int { return j.PayloadBytes() + recordOverhead*(1+len(j.Headers)) }

type publishCall struct {
	Batch        []byte
	PayloadBytes int
	// These are as in broker.Publication.
	IDs         []broker.RecordID
	FindOnly    bool
	PlacedAmong int32
}

type published struct {
	Offset      ids.Offset
	TimestampMs int64
	Outcomes    []broker.RecordOutcome
}

// Publish stores a few jobs in their order, and sets the outcome of each. After an error, it has stored none. Either no
// job has an ID, or each has an ID and a key. It fails with ErrDeleted if the queue was deleted, because the queue
// would skip the jobs if it were created again.
func (x *Session) Publish(jobs []*NewJob) error {
	if err := x.authorize(auth.PublishToQueue); err != nil || len(jobs) == 0 {
		return err
	}
	keyless := x.s.opts.Router.AnyPartition(x.topic)
	for _, j := range jobs {
		if j.Partition = keyless; j.Key != nil {
			j.Partition = broker.PlaceByKey(x.topic, j.Key).Partition(len(x.topic.Partitions))
		}
	}
	jobs, err := x.withoutMovedRepeats(jobs)
	if err != nil {
		return err
	}
	for first := true; len(jobs) > 0; first = false {
		n, size := 1, recordbatch.HeaderSize+jobs[0].maxStoredBytes()
		for n < len(jobs) && jobs[n].Partition == jobs[0].Partition &&
			size+jobs[n].maxStoredBytes() <= int(x.topic.Config.MaxMessageBytes) {
			n, size = n+1, size+jobs[n].maxStoredBytes()
		}
		failure := x.publishBatch(jobs[:n], size)
		if first && MayBeDeleted(failure) && errors.Is(jobs[0].Err, failure) { // nothing is stored yet
			return failure
		}
		// A retry of the failed job would otherwise follow the later ones of its key.
		if jobs = jobs[n:]; failure != nil && !IsInvalid(failure) {
			for _, j := range jobs {
				j.Err = errNotAttempted
			}
			break
		}
	}
	return nil
}

// IsInvalid reports whether err rejects a request or a job for what it contains, so that a retry would fail too.
func IsInvalid(err error) bool {
	kind := errcode.Of(err)
	return kind.HTTP() == errcode.InvalidRequest.HTTP() || kind.HTTP() == errcode.BatchTooLarge.HTTP() ||
		kind == errcode.IDReused
}

func recordIDs(jobs []*NewJob) (list []broker.RecordID) {
	for _, j := range jobs {
		if j.ID != (broker.RecordID{}) {
			list = append(list, j.ID)
		}
	}
	return list
}

// withoutMovedRepeats sets the outcomes of the jobs whose IDs the topic has stored in other partitions before it grew,
// and returns the others.
func (x *Session) withoutMovedRepeats(jobs []*NewJob) (others []*NewJob, _ error) {
	list, now := recordIDs(jobs), x.s.opts.ClusterNow()
	if list == nil {
		return jobs, nil
	}
	if err := broker.RequireRecordIDs(x.topic); err != nil {
		return nil, err
	}
	placement := func(i int) broker.Placement { return broker.PlaceByKey(x.topic, jobs[i].Key) }
	search := func(partition int32, list []broker.RecordID) ([]broker.RecordOutcome, error) {
		batch, err := route.Placeholders(len(list), now)
		if err != nil {
			return nil, err
		}
		c := publishCall{Batch: batch, IDs: list, FindOnly: true, PlacedAmong: int32(len(x.topic.Partitions))}
		res, err := publishMethod.on(x, partition, 0, c)
		return res.Outcomes, err
	}
	found, err := route.FindMoved(x.topic, now, list, placement, search)
	for i, j := range jobs {
		if found == nil || found[i] == nil {
			others = append(others, j)
		} else {
			j.Partition, j.Offset, j.TimestampMs, j.Err = found[i].Partition, found[i].Offset, found[i].TimestampMs, found[i].Err
		}
	}
	return others, err
}

// publishBatch stores jobs of one partition, whose batch has at most size bytes. It returns the error of the last.
func (x *Session) publishBatch(jobs []*NewJob, size int) error {
	b := recordbatch.NewBuilder(make([]byte, 0, size), recordbatch.BuilderOptions{})
	c, nowMs := publishCall{IDs: recordIDs(jobs)}, x.s.opts.ClusterNow().UnixMilli()
	if c.IDs != nil {
		c.PlacedAmong = int32(len(x.topic.Partitions))
	}
	for _, j := range jobs {
		b.Append(nowMs, j.Key, j.Value, j.Headers...)
		c.PayloadBytes += j.PayloadBytes()
	}
	var res published
	var err error
	if c.Batch, err = b.Build(); err == nil {
		res, err = publishMethod.on(x, jobs[0].Partition, len(c.Batch), c)
	}
	if err == nil && len(res.Outcomes) != len(c.IDs) {
		err = route.ErrNoResponse
	}
	// A leader rejects a whole batch for one invalid record, which must not fail the others.
	if _, ofRecord := errors.AsType[*errcode.RecordError](err); ofRecord && len(jobs) > 1 {
		return x.publishSingly(jobs)
	}
	for i, j := range jobs {
		if err == nil && c.IDs != nil {
			j.Offset, j.TimestampMs, j.Err = res.Outcomes[i].Offset, res.Outcomes[i].TimestampMs, res.Outcomes[i].Err
		} else {
			j.Offset, j.TimestampMs, j.Err = res.Offset+ids.Offset(i), res.TimestampMs, err
		}
	}
	return jobs[len(jobs)-1].Err
}

func (x *Session) publishSingly(jobs []*NewJob) (failure error) {
	for i, j := range jobs {
		if failure != nil && !IsInvalid(failure) {
			j.Err = errNotAttempted
			continue
		}
		failure = x.publishBatch(jobs[i:i+1], recordbatch.HeaderSize+j.maxStoredBytes())
	}
	return failure
}

func (l leading) publish(ctx context.Context, c publishCall) (res published, _ error) {
	q, err := l.open(ctx)
	if err != nil {
		return res, err
	}
	exists, err := q.Exists(ctx)
	// An interrupted creation can leave only the queue's settings, and retention spares only the jobs of a group. On a
	// read-only topic, the write fails with the better error.
	if err == nil && !exists && !l.topic.ReadOnly() {
		err = q.join(ctx)
	}
	if err != nil {
		return res, err
	}
	g := &l.Grant
	caller := &broker.Caller{
		Tenant: g.Tenant, Incarnation: g.Incarnation, Principal: g.Principal, Source: broker.SourceHTTP,
	}
	res.Offset, res.TimestampMs, res.Outcomes, err = l.s.opts.Router.PublishLocally(ctx, caller, q.shard, c.Batch,
		c.PayloadBytes, route.PublishRules{RequireInSync: true, IDs: c.IDs, FindOnly: c.FindOnly, PlacedAmong: c.PlacedAmong})
	return res, err
}
