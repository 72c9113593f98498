package queuecmd

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/internal/units"
)

// DeadLetterRow is one entry in the output of "queue dead-letters".
type DeadLetterRow struct {
	Shard    uint32 `json:"partition"`
	Offset   int64  `json:"offset"`
	Reason   string `json:"reason"`
	Attempts int    `json:"attempts"`
	UnixMs   int64  `json:"unix_ms,omitempty"`
	Copied   bool   `json:"copied"`

	LastFailure *FailureRow `json:"last_failure,omitempty"`
}

func (a *app) queueDeadLettersCommand() *cobra.Command {
	var search jobSearch
	var decoder recordio.Decoder
	cmd := &cobra.Command{
		Use: "dead-letters TOPIC GROUP", Short: "List a queue group's dead letters with their reasons",
		Long: `List a queue group's dead letters as PARTITION:OFFSET, with the reason, the number of attempts, the time of
the failure and the last error that was reported. COPIED shows whether a dead-letter topic has the record.
felixctl queue jobs --state dead shows their keys and values, and describes --filter.`,
		Args: cli.ExactArgs(2), Example: "  felixctl queue dead-letters emails senders",
	}
	search.register(cmd.Flags())
	return a.withQueue(cmd, func(ctx context.Context, q *queueTarget, _ []string) error {
		if err := search.parse(); err != nil {
			return err
		}
		if exists, err := q.exists(ctx); !exists {
			return cmp.Or(err, q.notFound())
		}
		list := a.NewListWriter("JOB", "REASON", "ATTEMPTS", "TIME", "COPIED", "LAST ERROR")
		if search.filter != nil {
			decoder.Topic = q.stream.String()
			if err := decoder.Open(a.App, cmd, false); err != nil {
				return err
			}
			defer decoder.Close()
			err := search.run(ctx, a, q, &decoder, client.StateDead, math.MaxInt, func(j client.JobInfo) error {
				return listDeadLetter(list, j.DeadLetter())
			})
			return cmp.Or(list.Finish(), err)
		}
		for letters, err := range readShards(ctx, q, q.DeadLetters) {
			if err != nil {
				return err
			}
			for _, l := range letters {
				if err := listDeadLetter(list, l); err != nil {
					return err
				}
			}
		}
		return list.Finish()
	})
}

func listDeadLetter(list *cli.ListWriter, l client.DeadLetter) error {
	row := DeadLetterRow{Shard: l.Shard, Offset: l.Offset, Reason: l.Reason, Attempts: l.Attempts, Copied: l.Copied}
	row.LastFailure = failureRow(l.LastFailure)
	when := "-"
	if !l.Time.IsZero() {
		row.UnixMs, when = l.Time.UnixMilli(), l.Time.UTC().Format(time.RFC3339)
	}
	return list.Add(row, JobRow{Shard: l.Shard, Offset: l.Offset}.id(), cli.OrDash(cli.EscapeUnprintable(l.Reason)),
		strconv.Itoa(l.Attempts), when, cli.YesNo(l.Copied), row.LastFailure.cell())
}

// deadLetterAction describes a command that changes dead letters.
type deadLetterAction struct {
	name, short, done string
	limit             int // of the calls of one that are in flight
	one               func(*client.Queue, context.Context, uint32, int64) error
	all               func(context.Context, *queueTarget) error
}

func (a *app) queueRedriveCommand() *cobra.Command {
	return a.deadLetterCommand(deadLetterAction{
		name: "redrive", short: "Return dead letters to the queue with their attempts reset", done: "requeued",
		one: (*client.Queue).Redrive, all: a.redriveAll,
		limit: 1, // in an ordered queue, a job must not overtake an earlier one of its key
	})
}

func (a *app) queueDiscardCommand() *cobra.Command {
	return a.deadLetterCommand(deadLetterAction{
		name: "discard", short: "Remove jobs from the dead-letter list", done: "discarded",
		one: (*client.Queue).Discard, all: a.discardAll, limit: concurrentRequests,
	})
}

func (a *app) deadLetterCommand(action deadLetterAction) *cobra.Command {
	var all bool
	cmd := a.withQueue(&cobra.Command{
		Use: action.name + " TOPIC GROUP [PARTITION:OFFSET...]", Short: action.short, Args: cli.MinArgs(2),
		Long:    action.short + ". Name the jobs or pass --all.\n" + jobErrorsHelp,
		Example: "  felixctl queue " + action.name + " emails senders 0:42 1:7",
	}, func(ctx context.Context, q *queueTarget, args []string) error {
		if all == (len(args) > 0) {
			return cli.UsageErrorf("pass either jobs as PARTITION:OFFSET or --all")
		}
		if !all {
			return a.updateJobs(ctx, q, args, action.done, action.limit, func(j client.Job) error {
				return action.one(q.Queue, ctx, j.Shard, j.Offset)
			})
		}
		if exists, err := q.exists(ctx); !exists {
			return cmp.Or(err, q.notFound())
		}
		return action.all(ctx, q)
	})
	cmd.Flags().BoolVar(&all, "all", false, action.name+" all dead letters of the group")
	return cmd
}

func (a *app) warnIfPartial(done string, n int) {
	if n > 0 {
		a.Warnf("%s %s before the error", done, units.CountNoun(n, "job"))
	}
}

func (a *app) redriveAll(ctx context.Context, q *queueTarget) error {
	type counts struct{ requeued, remaining int }
	redrive := func(ctx context.Context, shard uint32) (counts, error) {
		// Count first, because a redriven job can fail again at once.
		before, err := q.Describe(ctx, shard)
		if err != nil {
			return counts{}, err
		}
		n, err := q.RedriveAll(ctx, shard)
		return counts{n, max(int(before.DeadLetters)-n, 0)}, err
	}
	results, err := mapShards(ctx, q, q.shards, concurrentRequests, redrive)
	var requeued, remaining int
	for _, r := range results {
		requeued += r.requeued
		remaining += r.remaining
	}
	if err != nil {
		a.warnIfPartial("requeued", requeued)
		return err
	}
	text := "requeued " + units.CountNoun(requeued, "job")
	if remaining > 0 {
		text += fmt.Sprintf("; kept %s whose records were deleted", units.CountNoun(remaining, "dead letter"))
	}
	return a.PrintDone(map[string]int{"requeued": requeued, "remaining": remaining}, "%s", text)
}

func (a *app) discardAll(ctx context.Context, q *queueTarget) error {
	infos, err := mapShards(ctx, q, q.shards, concurrentRequests, q.Describe)
	if err != nil {
		return err
	}
	var shown int64
	seen := map[uint32]client.QueueInfo{}
	for i, info := range infos {
		shown, seen[q.shards[i]] = shown+info.DeadLetters, info
	}
	if shown > 0 {
		if err := a.Confirm("discard " + units.CountNoun(shown, "dead letter") + " of " + q.name); err != nil {
			return err
		}
	}
	counts, err := mapShards(ctx, q, q.shards, concurrentRequests, func(ctx context.Context, shard uint32) (int, error) {
		if a.Unattended() { // nobody has seen the count
			return q.DiscardAll(ctx, shard)
		}
		return q.DiscardSeen(ctx, shard, seen[shard])
	})
	total := 0
	for _, n := range counts {
		total += n
	}
	if err != nil {
		a.warnIfPartial("discarded", total)
		return err
	}
	return a.PrintDone(map[string]int{"discarded": total}, "discarded %s", units.CountNoun(total, "job"))
}
