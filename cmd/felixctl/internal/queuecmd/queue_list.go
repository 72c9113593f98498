package queuecmd

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/units"
	"github.com/felixlog/felix/queue/queuetypes"
)

// QueueSummary is one entry in the output of "queue ls".
type QueueSummary struct {
	Topic string `json:"topic"`
	Group string `json:"group"`
	queuetypes.Counts
	Warnings []string `json:"warnings,omitempty"`
}

// formatAge formats the age of a timestamp, which is 0 if there is none.
func formatAge(unixMs int64) string {
	if unixMs == 0 {
		return "-"
	}
	return max(time.Since(time.UnixMilli(unixMs)), 0).Round(time.Second).String()
}

// queuesOf returns a stream's queues by group.
func queuesOf(ctx context.Context, c *cli.ControlClient, name cli.StreamName) (map[string]QueueSummary, error) {
	var groups []apitypes.QueueGroup
	for g, err := range cli.ListItems[apitypes.QueueGroup](ctx, c, c.StreamPath(name)+"/queue-groups", nil) {
		if err != nil {
			return nil, cli.WithOp("list the queues of "+name.String(), err)
		}
		groups = append(groups, g)
	}
	return summarizeQueues(name, groups), nil
}

// summarizeQueues adds up the shards of each group.
func summarizeQueues(name cli.StreamName, groups []apitypes.QueueGroup) map[string]QueueSummary {
	queues := map[string]QueueSummary{}
	for _, g := range groups {
		q := queues[g.Group]
		q.Topic, q.Group = name.String(), g.Group
		q.Add(g.Counts)
		for _, warning := range g.Warnings {
			q.Warnings = append(q.Warnings, fmt.Sprintf("partition %d: %s", g.Shard, warning))
		}
		queues[g.Group] = q
	}
	return queues
}

// streamQueues iterates over the queues of one stream after another. The iteration can continue after an error.
type streamQueues = iter.Seq2[map[string]QueueSummary, error]

// selectQueues iterates over the queues of the stream in args, or of all streams if there is none.
func (a *app) selectQueues(ctx context.Context, c *cli.ControlClient, args []string) (streamQueues, error) {
	if len(args) == 0 {
		return a.allQueues(ctx, c), nil
	}
	name, err := a.ResolveStream(ctx, args[0])
	return func(yield func(map[string]QueueSummary, error) bool) { yield(queuesOf(ctx, c, name)) }, err
}

func (a *app) allQueues(ctx context.Context, c *cli.ControlClient) streamQueues {
	return func(yield func(map[string]QueueSummary, error) bool) {
		query := url.Values{}
		if a.Namespace != ids.DefaultNamespace {
			query.Set("namespace", a.Namespace)
		}
		failed := false
		for s, err := range cli.ListItems[apitypes.StreamQueues](ctx, c, c.TenantPath("queue-groups"), query) {
			name := cli.StreamName{Namespace: s.Namespace, Stream: s.Stream}
			queues := summarizeQueues(name, s.Groups)
			// The stream's own list either succeeds by now, or fails with the right remedy and exit code. Only the first
			// failure is reported, so there is no need to ask after that.
			if s.Error != "" && !failed {
				queues, err = queuesOf(ctx, c, name)
			}
			failed = failed || err != nil
			if !yield(queues, err) {
				return
			}
		}
	}
}

func (a *app) queueListCommand() *cobra.Command {
	return a.withControlAPI(&cobra.Command{
		Use: "ls [TOPIC]", Aliases: []string{"list"}, Short: "List queues with their lag, oldest job and dead letters",
		Long: `List queues, including those of Kafka share groups, with their lag, the age of their oldest job and their
dead letters. It uses the control API, and shows the queues that you may consume or manage.`,
		Args: cli.OptionalArg, Example: "  felixctl queue ls",
	}, func(ctx context.Context, c *cli.ControlClient, args []string) error {
		streams, failed := a.selectQueues(ctx, c, args)
		if failed != nil {
			return failed
		}
		list := a.NewListWriter("TOPIC", "GROUP", "LAG", "OLDEST", "IN-FLIGHT", "DEAD-LETTERS", "WAITING", "BLOCKED")
		lastProgress, listed := time.Now(), 0
		for queues, err := range streams {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			failed = cmp.Or(failed, err) // list the other streams, and fail at the end
			for _, group := range slices.Sorted(maps.Keys(queues)) {
				if err := a.listQueue(list, queues[group]); err != nil {
					return err
				}
			}
			listed += len(queues)
			a.Progressf(&lastProgress, "%s so far", units.CountNoun(listed, "queue"))
		}
		if listed == 0 && failed != nil {
			return failed // an empty list would suggest that there are no queues
		}
		return cmp.Or(list.Finish(), failed)
	})
}

func (a *app) listQueue(list *cli.ListWriter, q QueueSummary) error {
	for _, warning := range q.Warnings {
		a.Warnf("queue group %q of %s, %s", q.Group, q.Topic, cli.EscapeUnprintable(warning))
	}
	return list.Add(q, q.Topic, cli.EscapeUnprintable(q.Group), cli.IntOrDash(q.Lag), formatAge(q.OldestUnixMs),
		strconv.Itoa(q.InFlight), strconv.Itoa(q.DeadLetters), strconv.Itoa(q.Waiting), strconv.Itoa(q.Blocked))
}
