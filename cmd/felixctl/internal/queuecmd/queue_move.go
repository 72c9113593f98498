package queuecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/units"
)

const (
	movedPerPoll = 500
	// moveVisibility exceeds a publisher's delivery timeout, so that no worker gets a job whose copy is in flight.
	moveVisibility = 3 * time.Minute
)

// MoveResult is the output of "queue move".
type MoveResult struct {
	Moved int `json:"moved"`
}

func (a *app) queueMoveCommand() *cobra.Command {
	return a.withQueue(&cobra.Command{
		Use: "move TOPIC GROUP TARGET", Short: "Move the jobs of a queue to another topic",
		Long: `Move the jobs that a queue has now to the topic TARGET, for example from an SQS dead-letter queue back to its
source. Each job is claimed, published with its key and headers, and then acknowledged. Jobs that are claimed or not
due stay. If the command is interrupted, run it again: it loses no job, but can repeat the last few.`,
		Args: cli.ExactArgs(3), Example: "  felixctl queue move emails-dead sqs emails",
	}, func(ctx context.Context, q *queueTarget, args []string) error {
		target, _, err := q.conn.FindStream(ctx, args[0])
		if err != nil {
			return err
		}
		before, err := q.describeAll(ctx)
		if err != nil {
			return err
		}
		// A poll would create a mistyped queue, and move the whole topic.
		if !slices.ContainsFunc(before, func(info client.QueueInfo) bool { return info.Position != client.NoOffset }) {
			return q.notFound()
		}
		// A user who may only publish to the target cannot see this.
		if info, err := q.conn.Queue(target, q.group).Describe(ctx, 0); err == nil && info.Retired {
			return cli.RejectedErrorf("queue group %q of %s was deleted, and would skip the jobs: create it again first",
				q.group, args[0])
		}
		p, err := q.conn.NewPublisher(target, client.PublisherOptions{AckOnCommit: true})
		if err != nil {
			return err
		}
		defer func() { _ = p.Close(ctx) }() // each record has had its result
		m := mover{a: a, q: q, publisher: p, lastProgress: time.Now()}
		for i, shard := range q.shards {
			if err := m.moveShard(ctx, shard, before[i].End); err != nil {
				return fmt.Errorf("after moving %s: %w", units.CountNoun(m.moved, "job"), q.wrapError(ctx, shard, err))
			}
		}
		return a.PrintDone(MoveResult{m.moved}, "moved %s to %s", units.CountNoun(m.moved, "job"), args[0])
	})
}

// mover publishes the jobs of a queue to another topic.
type mover struct {
	a            *app
	q            *queueTarget
	publisher    *client.Publisher
	moved        int
	lastProgress time.Time
}

// moveShard moves the jobs below end. A later one may be a job that has been moved, and has failed again.
func (m *mover) moveShard(ctx context.Context, shard uint32, end int64) error {
	for {
		jobs, err := m.q.Poll(ctx, shard, client.PollOptions{MaxJobs: movedPerPoll, Visibility: moveVisibility})
		if err != nil {
			return err
		}
		before := m.moved
		if err := m.move(ctx, jobs, end); err != nil {
			return err
		}
		if m.moved == before { // a poll returns the earlier jobs first
			break
		}
		m.a.Progressf(&m.lastProgress, "moved %s", units.CountNoun(m.moved, "job"))
	}
	if info, err := m.q.Describe(ctx, shard); err == nil && info.Position < end {
		m.a.Warnf("partition %d keeps jobs that are claimed or not due, and those that wait for them", shard)
	}
	return nil
}

// move publishes and acknowledges the jobs below end, and releases all others.
func (m *mover) move(ctx context.Context, jobs []client.Job, end int64) error {
	errs, stored := make([]error, len(jobs)), make([]bool, len(jobs))
	var results sync.WaitGroup
	for i, j := range jobs {
		if j.Offset >= end {
			continue
		}
		done := func(_ client.Ack, err error) {
			errs[i], stored[i] = err, err == nil
			results.Done()
		}
		results.Add(1)
		// These headers describe the failure that the move undoes.
		headers := slices.DeleteFunc(j.Headers, func(h client.Header) bool { return strings.HasPrefix(h.Key, "__dlq.") })
		record := client.Record{Key: j.Key, Value: j.Value, Headers: headers}
		if err := m.publisher.PublishAsync(ctx, record, done); err != nil {
			done(client.Ack{}, err)
			break
		}
	}
	results.Wait()
	// After an interrupt, this still keeps the stored jobs from being moved again.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), moveVisibility)
	defer cancel()
	for i, j := range jobs {
		if stored[i] {
			m.moved++
			results.Go(func() { errs[i] = m.q.Ack(ctx, j) })
		} else {
			results.Go(func() { errs[i] = errors.Join(errs[i], m.q.Release(ctx, j)) })
		}
	}
	results.Wait()
	return cmp.Or(errs...)
}
