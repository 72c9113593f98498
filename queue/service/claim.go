package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue"
)

// MaxClaimedJobs limits the jobs of one Session.Claim.
const MaxClaimedJobs = 100

var (
	claimMethod = newMethod("Jobs.Claim", rpc.Forwarding, auth.ConsumeQueue, leading.claim)
	awaitMethod = newMethod("Jobs.Await", rpc.Waits, auth.ConsumeQueue, leading.awaitJob)
)

// ClaimCall asks for jobs.
type ClaimCall struct {
	Limit      int
	Visibility time.Duration // 0 selects the queue's setting
	Worker     string
	// Anonymous means that Worker is only shown, and may be many processes. The claim then shares nothing with another.
	Anonymous bool
}

// AwaitCall waits until a leader may have a job.
type AwaitCall struct{}

// Claimed is the result of a ClaimCall.
type Claimed struct {
	Jobs       []Job
	Visibility time.Duration // for which they are claimed
	Failures   []Result      // one for each partition on which the claim has failed
}

// Result is the result for one partition or one delivery.
type Result struct{ Err error }

// Claim claims jobs from all partitions. If there is none, it uses waits to wait for at most wait. It fails only if it
// has no job.
func (x *Session) Claim(c ClaimCall, waits *route.Waits, wait time.Duration) (Claimed, error) {
	for start := time.Now(); ; {
		round := time.Now()
		if err := x.authorize(auth.ConsumeQueue); err != nil {
			return Claimed{}, err
		}
		t := x.s.opts.Broker.Image().TopicByID(x.topic.ID)
		if t == nil {
			return Claimed{}, errcode.New(errcode.UnknownShard, "the topic was deleted")
		}
		leaders := rotatedLeaders(t)
		res := x.claimRound(c, leaders)
		if len(res.Jobs) > 0 {
			return res, nil
		}
		// A partition that is changing its leader delays only its own jobs, unless the topic has no others.
		lasting := slices.IndexFunc(res.Failures, func(r Result) bool { return !isTransient(r.Err) })
		remaining, allFailed := wait-time.Since(start), len(res.Failures) >= len(t.Partitions)
		if allFailed && lasting < 0 {
			remaining = max(remaining, x.s.opts.Broker.Leaders().HoldTime()-time.Since(start))
		}
		if len(res.Failures) > 0 {
			remaining = min(remaining, route.FailurePause)
		}
		switch {
		case remaining > 0 && x.client.Reserve(0) == nil && waits.Await(x.ctx, x.jobWaits(leaders), round, remaining):
		case lasting >= 0 || allFailed:
			return Claimed{}, route.WithoutRedirect(res.Failures[max(lasting, 0)].Err)
		default:
			return res, nil
		}
	}
}

func isTransient(err error) bool { return route.Misrouted(err) || route.Unconfirmed(err) }

// assignment is the partitions that one broker leads.
type assignment struct {
	leader     ids.BrokerID
	partitions []int32
}

// rotatedLeaders groups the partitions of t by their leaders. It begins at a random partition, so that a busy one
// cannot starve the others. A counter could fall into step with a client's requests.
func rotatedLeaders(t *metadata.Topic) (list []assignment) {
	first := rand.N(len(t.Partitions))
	for i := range t.Partitions {
		p := (first + i) % len(t.Partitions)
		at := slices.IndexFunc(list, func(a assignment) bool { return a.leader == t.Partitions[p].Leader })
		if at < 0 {
			at, list = len(list), append(list, assignment{leader: t.Partitions[p].Leader})
		}
		list[at].partitions = append(list[at].partitions, int32(p))
	}
	return list
}

// claimRound asks one leader after the other until it has c.Limit jobs. It does not wait.
func (x *Session) claimRound(c ClaimCall, leaders []assignment) (all Claimed) {
	h := x.header
	h.MaxBytes = PageSize(c.Limit)
	for _, a := range leaders {
		if x.ctx.Err() != nil || c.Limit <= 0 || h.MaxBytes <= 0 {
			break // a client that has left must not be given a job
		}
		h.Partitions = a.partitions
		attempt := func() (Claimed, error) { return claimMethod.send(x.ctx, x, a.leader, &h, c) }
		var res Claimed
		var err error
		if len(all.Jobs) == 0 {
			res, err = withMemory(x.client.Reserve, &h.MaxBytes, attempt)
		} else {
			res, err = attempt() // a job that does not fit stays for the next request
		}
		if err != nil {
			res.Failures = slices.Repeat([]Result{{err}}, len(a.partitions))
		}
		all.Jobs, all.Failures = append(all.Jobs, res.Jobs...), append(all.Failures, res.Failures...)
		if all.Visibility == 0 || len(res.Jobs) > 0 {
			all.Visibility = shorter(all.Visibility, res.Visibility)
		}
		c.Limit -= len(res.Jobs)
		for i := range res.Jobs {
			h.MaxBytes -= res.Jobs[i].Bytes()
		}
	}
	return all
}

func (x *Session) jobWaits(leaders []assignment) []route.Wait {
	calls := make([]route.Wait, len(leaders))
	for i, a := range leaders {
		h := x.header
		h.Partitions = slices.Sorted(slices.Values(a.partitions))
		calls[i] = route.Wait{
			Key:       fmt.Sprintf("%v %q %q %d %v", h.Topic, h.Grant.Principal, x.name, a.leader, h.Partitions),
			Competing: true,
			Call: func(ctx context.Context) error {
				_, err := awaitMethod.send(ctx, x, a.leader, &h, AwaitCall{})
				return err
			},
		}
	}
	return calls
}

// consumer identifies the worker of a claim. The prefix keeps a native consumer of that name from reclaiming its jobs.
func (l leading) consumer(worker string) Consumer {
	return Consumer{Principal: l.Grant.Principal, Name: "http:" + worker}
}

// claim takes jobs from the partitions in order.
func (l leading) claim(ctx context.Context, c ClaimCall) (res Claimed, _ error) {
	type claimed struct {
		poller *Poller
		jobs   []Job
	}
	var all []claimed
	var needsMemory, unknown error
	page := l.s.newPage(ctx, nil, l.MaxBytes)
	req := PollRequest{
		Reader: page, Visibility: c.Visibility, Consumer: l.consumer(c.Worker), Worker: l.Grant.Principal + "/" + c.Worker,
		WorkerName: c.Worker, WantNonce: true,
	}
	if c.Anonymous {
		req.Consumer, req.Worker = l.consumer(strconv.FormatUint(rand.Uint64(), 36)), ""
	}
	for i, missing := 0, min(c.Limit, MaxClaimedJobs); i < len(l.Partitions) && missing > 0 && needsMemory == nil; i++ {
		q, err := l.openNow(l.Partitions[i])
		if err == nil && res.Visibility == 0 { // it is the same for all partitions
			res.Visibility = min(cmp.Or(c.Visibility, q.Settings().Visibility), l.s.MaxVisibility())
		}
		if err == nil && q.Idle() {
			continue
		}
		var poller *Poller
		var records []Record
		// Each further partition would wait as long to learn whether the queue may be created.
		if err = cmp.Or(err, unknown); err == nil {
			page.shard, page.readBytes = q.shard, 0
			poller, err = q.NewPoller(ctx, req)
		}
		if err == nil {
			records, err = poller.Claim(ctx, missing)
		}
		switch {
		case len(records) > 0:
			all, missing = append(all, claimed{poller, l.claimedJobs(page, records)}), missing-len(records)
		case NeededBytes(err) > 0:
			needsMemory = err
		case errors.Is(err, errOtherPartition):
			unknown, res.Failures = err, append(res.Failures, Result{err})
		case err != nil && !errors.Is(err, ErrNoGroup):
			res.Failures = append(res.Failures, Result{err})
		}
	}
	for _, c := range all {
		// An attempt that is not committed could be numbered again after a failover, and then have two valid receipts.
		if err := c.poller.Committed(); err != nil {
			res.Failures = append(res.Failures, Result{err})
		} else {
			res.Jobs = append(res.Jobs, c.jobs...)
		}
	}
	if len(res.Jobs) == 0 {
		return res, needsMemory
	}
	return res, nil
}

func (l leading) claimedJobs(p *page, records []Record) []Job {
	jobs, name := make([]Job, len(records)), queueChecksum(l.Grant.Queue)
	for i, r := range records {
		j := p.newJob(r.Offset, &r)
		j.Attempts, j.Receipt = r.Attempts, receipt{l.Topic, name, j.Partition, r.Offset, r.Attempts, r.Nonce}.String()
		jobs[i] = j
	}
	return jobs
}

// awaitJob returns when one of the partitions may have a job, or after route.LeaderWait.
func (l leading) awaitJob(ctx context.Context, _ AwaitCall) (none rpc.Empty, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var polls errgroup.Group
	for partitions := range slices.Chunk(l.Partitions, queue.MaxAwaitedQueues) {
		polls.Go(func() error {
			defer cancel()
			queues := make([]queue.Queue, len(partitions))
			for i, p := range partitions {
				q, err := l.openNow(p)
				if err != nil {
					return err
				}
				queues[i] = q.Queue
			}
			// Only a claim may create the queue, because that asks the other partitions first.
			err := queue.AwaitJob(ctx, queues, PollRequest{Wait: route.LeaderWait, Consumer: l.consumer(""), MustExist: true})
			if ctx.Err() != nil {
				return nil // another partition has ended the wait
			}
			return err
		})
	}
	return none, polls.Wait()
}
