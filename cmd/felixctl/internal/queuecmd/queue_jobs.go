package queuecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/internal/units"
)

// JobRow describes a record of a work queue. Only queue poll sets the fields after Offset.
type JobRow struct {
	Shard  uint32 `json:"partition"`
	Offset int64  `json:"offset"`
	// Delivery names this delivery of the job for ack, nack and reject.
	Delivery string `json:"delivery,omitempty"`
	Attempts int    `json:"attempts,omitempty"`
	*recordio.Content
}

func rowOf(j client.Job) JobRow { return JobRow{Shard: j.Shard, Offset: j.Offset} }

func (r JobRow) id() string { return fmt.Sprintf("%d:%d", r.Shard, r.Offset) }

// formatDelivery returns a job's ID with its nonce as a suffix.
func formatDelivery(j client.Job) string {
	if j.Nonce == 0 {
		return rowOf(j).id()
	}
	return fmt.Sprintf("%s@%08x", rowOf(j).id(), j.Nonce)
}

// parseJob reverses formatDelivery.
func parseJob(text string) (client.Job, error) {
	id, suffix, hasSuffix := strings.Cut(text, "@")
	before, after, _ := strings.Cut(id, ":")
	shard, shardErr := strconv.ParseUint(before, 10, 32)
	offset, offsetErr := strconv.ParseUint(after, 10, 63)
	nonce, nonceErr := strconv.ParseUint(suffix, 16, 32)
	if shardErr != nil || offsetErr != nil || hasSuffix && (nonceErr != nil || nonce == 0) {
		return client.Job{}, cli.UsageErrorf("invalid job %q: use PARTITION:OFFSET, for example 0:42, or what felixctl "+
			"queue poll prints", text)
	}
	return client.Job{Shard: uint32(shard), Offset: int64(offset), Nonce: uint32(nonce)}, nil
}

// parseJobs returns the distinct jobs in args.
func parseJobs(args []string) (jobs []client.Job, _ error) {
	seen := map[JobRow]bool{}
	for _, arg := range args {
		j, err := parseJob(arg)
		if err != nil {
			return nil, err
		}
		if !seen[rowOf(j)] {
			jobs, seen[rowOf(j)] = append(jobs, j), true
		}
	}
	return jobs, nil
}

// jobErrorsHelp describes how updateJobs handles errors.
const jobErrorsHelp = `A job in the wrong state does not stop the others. Any other failure does. If only some jobs
were changed, a warning lists the rest.`

// updateJobs calls update once for each job in args, for up to limit at a time. It changes nothing if an argument is
// malformed, and otherwise returns the error of the first job that has failed. done is the action in the past tense.
func (a *app) updateJobs(
	ctx context.Context, q *queueTarget, args []string, done string, limit int, update func(client.Job) error,
) error {
	jobs, err := parseJobs(args)
	if err != nil {
		return err
	}
	shards := map[uint32]bool{}
	for _, j := range jobs {
		shards[j.Shard] = true
	}
	if len(shards) > concurrentRequests {
		limit = min(limit, concurrentRequests) // only the jobs of one shard share a request
	}
	errs := make([]error, len(jobs))
	called := callEach(len(jobs), limit, func(i int) bool {
		err := update(jobs[i])
		errs[i] = err
		// These errors concern only one job. After another, each further job could wait for the whole timeout.
		return err == nil || errors.Is(err, client.ErrStaleClaim) || errors.Is(err, client.ErrInvalidRequest)
	})
	rows := make([]JobRow, len(jobs))
	var unconfirmed []string
	for i, j := range jobs {
		rows[i] = rowOf(j)
		if errs[i] != nil || i >= called {
			unconfirmed = append(unconfirmed, formatDelivery(j))
		}
	}
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
		if n := len(jobs) - len(unconfirmed); n > 0 {
			a.Warnf("%s %s; not confirmed: %s", done, units.CountNoun(n, "job"), strings.Join(unconfirmed, " "))
		}
		return q.conn.WrapQueueError(ctx, q.name+", job "+rows[i].id(), errs[i])
	}
	if len(args) == 1 {
		return a.PrintDone(rows[0], "%s job %s", done, rows[0].id())
	}
	return a.PrintDone(rows, "%s %s", done, units.CountNoun(len(jobs), "job"))
}

// queueJobCommands returns the commands that act on claimed jobs.
func (a *app) queueJobCommands() []*cobra.Command {
	var attempt int
	command := func(name, short, done string, act func(context.Context, *queueTarget, client.Job) error) *cobra.Command {
		return a.withQueue(&cobra.Command{
			Use: name + " TOPIC GROUP PARTITION:OFFSET...", Short: short, Args: cli.MinArgs(3),
			Long:    short + ". With the suffix that poll prints, a job must still be in that delivery.\n" + jobErrorsHelp,
			Example: "  felixctl queue " + name + " emails senders 0:42 1:7",
		}, func(ctx context.Context, q *queueTarget, args []string) error {
			return a.updateJobs(ctx, q, args, done, concurrentUpdates, func(job client.Job) error {
				job.Attempts = attempt
				return act(ctx, q, job)
			})
		})
	}
	var delay time.Duration
	var errorText string // the server stores nothing for an empty one
	nack := command("nack", "Release jobs for another attempt", "released",
		func(ctx context.Context, q *queueTarget, j client.Job) error {
			granted, err := q.Fail(ctx, j, delay, errors.New(errorText))
			if err == nil && granted < delay {
				a.Warnf("job %d:%d is delayed by only %s, which is the server's group_max_visibility_ms",
					j.Shard, j.Offset, units.FormatDuration(granted))
			}
			return err
		})
	cli.DurationVar(nack.Flags(), &delay, "delay", 0, "time until the job can be delivered again")
	reject := command("reject", "Turn jobs into dead letters", "rejected",
		func(ctx context.Context, q *queueTarget, j client.Job) error {
			return q.Reject(ctx, j, errors.New(errorText))
		})
	for _, cmd := range []*cobra.Command{nack, reject} {
		cmd.Flags().StringVar(&errorText, "error", "", "why the jobs have failed, for felixctl queue jobs and dead-letters")
	}
	ack := command("ack", "Finish jobs", "acknowledged",
		func(ctx context.Context, q *queueTarget, j client.Job) error { return q.Ack(ctx, j) })
	commands := []*cobra.Command{nack, reject, ack}
	for _, cmd := range commands {
		cmd.Flags().IntVar(&attempt, "attempt", 0, "fail if a job was delivered again after this attempt, which poll prints")
	}
	return commands
}

// CancelRow is one entry in the output of "queue cancel".
type CancelRow struct {
	JobRow
	Outcome string `json:"outcome"`
	Error   string `json:"error,omitempty"`
}

func (a *app) queueCancelCommand() *cobra.Command {
	var timestampMs int64
	cmd := &cobra.Command{
		Use: "cancel TOPIC GROUP PARTITION:OFFSET...", Short: "Cancel jobs that are not running", Args: cli.MinArgs(3),
		Long: `Finish jobs in one queue without running them, and print each outcome: cancelled, running, finished or failed.
A running job is left alone, and makes the exit status 4. A failure does not stop the other jobs. Those of
a partition are cancelled in the given order, so in an ordered queue, name the last job of a key first.`,
		Example: "  felixctl queue cancel emails senders 0:42 1:7",
	}
	cmd.Flags().Int64Var(&timestampMs, "timestamp", 0, "fail unless the job's record has this time in Unix `milliseconds`")
	return a.withQueue(cmd, func(ctx context.Context, q *queueTarget, args []string) error {
		jobs, err := parseJobs(args)
		if err != nil {
			return err
		}
		cancel := q.Cancel
		if cmd.Flags().Changed("timestamp") {
			cancel = func(ctx context.Context, shard uint32, offset int64) (client.CancelOutcome, error) {
				return q.CancelRecord(ctx, shard, offset, time.UnixMilli(timestampMs))
			}
		}
		outcomes, errs := make([]client.CancelOutcome, len(jobs)), make([]error, len(jobs))
		// In an ordered queue, cancelling a job lets the next one of its key start, so the order of the arguments matters.
		callInShardOrder(jobs, func(i int) {
			if outcomes[i], errs[i] = cancel(ctx, jobs[i].Shard, jobs[i].Offset); outcomes[i] != client.JobFinished {
				return
			}
			if info, _ := q.Job(ctx, jobs[i].Shard, jobs[i].Offset); info.State == client.StateDead {
				a.Warnf("job %s is a dead letter: felixctl queue discard removes it", rowOf(jobs[i]).id())
			}
		})
		var failed, running error
		view, rows := make([]CancelRow, len(jobs)), make([][]string, len(jobs))
		for i, job := range jobs {
			j, outcome, err := rowOf(job), outcomes[i], errs[i]
			view[i] = CancelRow{JobRow: j, Outcome: string(outcome)}
			rows[i] = []string{j.id(), cli.EscapeUnprintable(string(outcome))}
			if err != nil {
				view[i].Outcome, view[i].Error = "failed", cli.ErrorText(err)
				rows[i][1] = "failed: " + cli.EscapeUnprintable(view[i].Error)
				failed = cmp.Or(failed, q.conn.WrapQueueError(ctx, q.name+", job "+j.id(), err))
			} else if outcome == client.JobRunning {
				running = cli.RejectedErrorf("job %s is running, so it was left alone: try again if it fails", j.id())
			}
		}
		printErr := a.PrintResult(view, []string{"JOB", "OUTCOME"}, rows)
		return cmp.Or(failed, running, printErr)
	})
}
