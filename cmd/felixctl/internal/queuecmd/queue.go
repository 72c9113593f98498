package queuecmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/nativeconn"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/units"
)

// app adds this package's commands to the shared CLI state.
type app struct{ *cli.App }

// Commands returns the package's commands.
func Commands(shared *cli.App) []*cobra.Command {
	a := &app{shared}
	return cli.ForServer(cli.NativeServer, a.WithNamespaceFlag(a.queueCommand(), a.scheduleCommand())...)
}

// queueTarget is the queue group and the shards that a command acts on.
type queueTarget struct {
	*client.Queue
	stream       client.Stream
	topic, group string // as Kafka clients name them
	conn         *nativeconn.Conn
	name         string // for messages
	shards       []uint32
}

func (q *queueTarget) wrapError(ctx context.Context, shard uint32, err error) error {
	return q.conn.WrapQueueError(ctx, fmt.Sprintf("%s, partition %d", q.name, shard), err)
}

// exists reports whether any shard has the group.
func (q *queueTarget) exists(ctx context.Context) (bool, error) {
	hasGroup := func(ctx context.Context, shard uint32) (bool, error) {
		info, err := q.Describe(ctx, shard)
		return err == nil && info.Position != client.NoOffset, err
	}
	for _, shards := range [][]uint32{q.shards[:1], q.shards[1:]} { // the first one usually has it
		if found, err := mapShards(ctx, q, shards, concurrentRequests, hasGroup); slices.Contains(found, true) {
			return true, nil
		} else if err != nil {
			return false, err
		}
	}
	return false, nil
}

func (q *queueTarget) isNew(ctx context.Context) bool {
	exists, err := q.exists(ctx)
	return err == nil && !exists // the command itself reports an error
}

// warnOfCreation warns when a command creates the group, because its name may be mistyped.
func (a *app) warnOfCreation(q *queueTarget) {
	a.Warnf("%s does not exist, so this creates it: see felixctl queue ls for the others", q.name)
}

func (q *queueTarget) notFound() error {
	return cli.NotFoundErrorf("%s does not exist: see felixctl queue ls", q.name)
}

func (a *app) queueCommand() *cobra.Command {
	commands := append(a.queueJobCommands(), a.queuePollCommand(), a.queueDescribeCommand(),
		a.queueDeadLettersCommand(), a.queueSeekCommand(), a.queueDeleteCommand(), a.queueListCommand(),
		a.queueSetCommand(), a.queueRedriveCommand(), a.queueDiscardCommand(), a.queueCancelCommand(),
		a.queueJobsCommand(), a.queueMoveCommand())
	return cli.ParentCommand("queue", "Consume a topic as a work queue and manage dead letters", nil, commands...)
}

// withQueue completes cmd, whose first arguments are STREAM and GROUP. work receives the remaining arguments.
func (a *app) withQueue(cmd *cobra.Command, work func(context.Context, *queueTarget, []string) error) *cobra.Command {
	cmd.ValidArgsFunction = a.CompleteStreams(false)
	cmd.RunE = a.openQueue(work)
	return cmd
}

// openQueue returns a cobra RunE function that connects to the queue in the first two arguments, and calls work.
func (a *app) openQueue(work func(context.Context, *queueTarget, []string) error) func(*cobra.Command, []string) error {
	return nativeconn.With(a.App, func(ctx context.Context, n *nativeconn.Conn, args []string) error {
		s, count, err := n.FindStream(ctx, args[0])
		if err != nil {
			return err
		}
		q := &queueTarget{Queue: n.Queue(s, args[1]), conn: n, name: fmt.Sprintf("queue group %q of %s", args[1], s)}
		q.stream, q.topic, q.group = s, ids.StreamName(s.Namespace, s.Name), args[1]
		for shard := range uint32(count) {
			q.shards = append(q.shards, shard)
		}
		return work(ctx, q, args[2:])
	})
}

// QueueRow describes a queue group on one shard. Position is -1 if the group has not used the shard.
type QueueRow struct {
	Shard        uint32   `json:"partition"`
	Position     int64    `json:"position"`
	End          int64    `json:"end"`
	InFlight     int64    `json:"in_flight"`
	Ready        int64    `json:"ready"`
	DeadLetters  int64    `json:"dead_letters"`
	Lag          int64    `json:"lag"`
	OldestUnixMs int64    `json:"oldest_unix_ms,omitempty"`
	Waiting      int64    `json:"waiting"`
	Removed      int64    `json:"removed"`
	Uncopied     int64    `json:"uncopied"`
	Warnings     []string `json:"warnings,omitempty"`

	Blocked int64             `json:"blocked"`
	Blocker *apitypes.Blocker `json:"blocker,omitempty"`
}

func (a *app) queueDescribeCommand() *cobra.Command {
	return a.withQueue(&cobra.Command{
		Use: "describe TOPIC GROUP", Short: "Show a queue group's position and counts on each partition",
		Args: cli.ExactArgs(2), Example: "  felixctl queue describe emails senders",
	}, func(ctx context.Context, q *queueTarget, _ []string) error { return a.printQueue(ctx, q) })
}

func (a *app) printQueue(ctx context.Context, q *queueTarget) error {
	view, rows, exists := make([]QueueRow, len(q.shards)), make([][]string, len(q.shards)), false
	infos, err := q.describeAll(ctx)
	if err != nil {
		return err
	}
	for i, shard := range q.shards {
		info := infos[i]
		exists = exists || info.Position != client.NoOffset
		view[i] = QueueRow{
			shard, info.Position, info.End, info.InFlight, info.Ready, info.DeadLetters, info.Lag, info.OldestUnixMs,
			info.Waiting, info.Removed, info.Uncopied, info.Warnings,
			info.Blocked, apitypes.NewBlocker(info.Blocker, info.BehindBlocker),
		}
		for _, n := range []int64{int64(shard), info.Position, info.End, info.InFlight, info.Ready, info.DeadLetters} {
			rows[i] = append(rows[i], cli.IntOrDash(n))
		}
		rows[i] = append(rows[i], cli.IntOrDash(info.Lag), formatAge(info.OldestUnixMs), cli.IntOrDash(info.Waiting))
		for _, warning := range info.Warnings {
			a.Warnf("partition %d: %s", shard, cli.EscapeUnprintable(warning))
		}
	}
	if !exists {
		return q.notFound()
	}
	header := []string{"PARTITION", "POSITION", "END", "IN-FLIGHT", "TO-RETRY", "DEAD-LETTERS", "LAG", "OLDEST", "WAITING"}
	if slices.ContainsFunc(view, func(r QueueRow) bool { return r.Blocked > 0 }) {
		header = append(header, "BLOCKED", "MOST-BLOCKED-BY")
		for i, r := range view {
			blocker := "-"
			if r.Blocker != nil {
				blocker = fmt.Sprintf("%d:%d (%s)", r.Shard, r.Blocker.Offset, units.CountNoun(int(r.Blocker.Jobs), "job"))
			}
			rows[i] = append(rows[i], cli.IntOrDash(r.Blocked), blocker)
		}
	}
	return a.PrintResult(view, header, rows)
}
