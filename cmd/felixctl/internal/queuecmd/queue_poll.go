package queuecmd

import (
	"cmp"
	"context"
	"errors"
	"math"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/nativeconn"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
)

func (a *app) queuePollCommand() *cobra.Command {
	var o client.PollOptions
	var decoder recordio.Decoder
	cmd := &cobra.Command{
		Use: "poll TOPIC GROUP", Short: "Claim and print the next available jobs",
		Long: `Claim and print the next available jobs, without waiting for new ones. Each job is delivered again after the
visibility timeout unless you acknowledge it with felixctl queue ack. The suffix of a job's ID names this delivery,
so that a late ack cannot finish another.`,
		Args: cli.ExactArgs(2), Example: "  felixctl queue poll emails senders --count 10",
	}
	decoder.Register(cmd.Flags())
	a.withQueue(cmd, func(ctx context.Context, q *queueTarget, _ []string) error {
		if o.MaxJobs < 1 || o.Visibility < 0 {
			return cli.UsageErrorf("--count and --visibility must be positive")
		}
		decoder.Topic = q.stream.String()
		if err := decoder.Open(a.App, cmd, !a.WantsJSON()); err != nil {
			return err
		}
		defer decoder.Close()
		// A shard without the group would show no lag, and a share consumer would start at its end.
		if q.isNew(ctx) {
			join := func(ctx context.Context, shard uint32) (none struct{}, _ error) { return none, q.Join(ctx, shard) }
			if _, err := mapShards(ctx, q, q.shards, concurrentRequests, join); err != nil {
				return err
			}
			a.warnOfCreation(q)
		}
		list := a.NewListWriter("JOB", "ATTEMPTS", "KEY", "HEADERS", "VALUE")
		p := poller{q: q, options: o, deliver: func(j client.Job) error { return listClaimedJob(list, &decoder, j) }}
		if err := p.run(ctx); err != nil {
			if p.claimed > 0 {
				_ = list.Finish() // these jobs are claimed, so print them; err matters more than a failure of that
			}
			return err
		}
		return list.Finish()
	})
	cmd.Flags().IntVar(&o.MaxJobs, "count", 1, "maximum number of jobs to claim")
	cli.DurationVar(cmd.Flags(), &o.Visibility, "visibility", 0,
		"how long the jobs stay claimed; 0 uses the queue's setting")
	return cmd
}

func listClaimedJob(list *cli.ListWriter, decoder *recordio.Decoder, j client.Job) error {
	row := JobRow{Shard: j.Shard, Offset: j.Offset, Delivery: formatDelivery(j), Attempts: j.Attempts}
	stored := nativeconn.NewRecord(j.Key, j.Value, j.Headers)
	stored.Partition, stored.Offset = int32(j.Shard), j.Offset
	rec := decoder.Decode(stored)
	row.Content = new(recordio.ContentOf(rec))
	var headers []string
	for _, h := range j.Headers {
		headers = append(headers, h.Key+"="+string(h.Value))
	}
	return list.Add(row, row.Delivery, strconv.Itoa(j.Attempts), cli.EscapeUnprintable(string(rec.Key)),
		cli.EscapeUnprintable(strings.Join(headers, ",")), cli.EscapeUnprintable(string(rec.Value)))
}

// shardPoll is a poll of one shard for at most maxJobs, which is 0 for a shard without jobs.
type shardPoll struct {
	shard   uint32
	maxJobs int
}

// poller claims up to options.MaxJobs from the shards of a queue, starting with the first shard. It polls several
// shards at once if their limits together cannot exceed the number that is still wanted.
type poller struct {
	q       *queueTarget
	options client.PollOptions
	deliver func(client.Job) error

	countsHidden atomic.Bool // an ACL denies the user Describe on the group

	claimed  int
	pending  []shardPoll // not sent yet
	reserved int         // the sum of their limits
}

func (p *poller) run(ctx context.Context) error {
	for poll, err := range readShards(ctx, p.q, p.plan) {
		if err != nil {
			return cmp.Or(p.flush(ctx), err) // the earlier shards are available
		}
		// The pending polls may find fewer jobs than they have reserved, and this shard must then make up for that.
		if poll.maxJobs > p.unreserved() {
			if err := p.flush(ctx); err != nil {
				return err
			}
			poll.maxJobs = min(poll.maxJobs, p.unreserved())
		}
		p.pending, p.reserved = append(p.pending, poll), p.reserved+poll.maxJobs
		if p.unreserved() == 0 || len(p.pending) == concurrentRequests {
			if err := p.flush(ctx); err != nil || p.unreserved() == 0 {
				return err
			}
		}
	}
	return p.flush(ctx)
}

// plan returns a poll for all the jobs that a shard may have. Its maxJobs is math.MaxInt if the number is unknown.
// plan changes nothing, because it runs ahead to shards that the command may not reach. It is safe for concurrent use.
func (p *poller) plan(ctx context.Context, shard uint32) (shardPoll, error) {
	unknown := shardPoll{shard, math.MaxInt}
	// The first shard often has enough jobs, and then counting them would only add a round trip.
	if shard == 0 || p.countsHidden.Load() {
		return unknown, nil
	}
	info, err := p.q.Describe(ctx, shard)
	switch {
	case errors.Is(err, client.ErrForbidden):
		p.countsHidden.Store(true)
		return unknown, nil
	case err != nil:
		return shardPoll{}, err
	case info.Position == client.NoOffset:
		return unknown, nil // the poll creates the group, or reports that it was deleted
	}
	// Blocked jobs count, because a poll releases them once the order has been turned off.
	jobs := max(info.Lag-info.InFlight-info.Waiting, 0)
	return shardPoll{shard, int(min(jobs, math.MaxInt))}, nil
}

// unreserved returns how many further jobs may be claimed, even if every pending poll reaches its limit.
func (p *poller) unreserved() int { return p.options.MaxJobs - p.claimed - p.reserved }

// flush sends the pending polls at once. It delivers all their jobs in order, even if one of the polls fails.
func (p *poller) flush(ctx context.Context) (failed error) {
	polls := p.pending
	p.pending, p.reserved = nil, 0
	results, errs := make([][]client.Job, len(polls)), make([]error, len(polls))
	var calls sync.WaitGroup
	for i, poll := range polls {
		if poll.maxJobs == 0 {
			// Like any poll, this marks the queue as in use, so that a release of its owner's memory does not delete it here.
			calls.Go(func() { errs[i] = p.q.Join(ctx, poll.shard) })
			continue
		}
		o := p.options
		o.MaxJobs = poll.maxJobs
		calls.Go(func() { results[i], errs[i] = p.q.Poll(ctx, poll.shard, o) })
	}
	calls.Wait()
	for i, jobs := range results {
		if errs[i] != nil {
			failed = cmp.Or(failed, p.q.wrapError(ctx, polls[i].shard, errs[i]))
		}
		p.claimed += len(jobs)
		for _, j := range jobs {
			if err := p.deliver(j); err != nil {
				return err
			}
		}
	}
	return failed
}
