package queuecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/nativeconn"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/internal/units"
)

// ScheduleRow describes a schedule, with the field names of the HTTP API. Its content is that of its ticks.
type ScheduleRow struct {
	Topic    string     `json:"topic"`
	Name     string     `json:"name"`
	At       *time.Time `json:"at,omitempty"`
	EveryMs  int64      `json:"every_ms,omitempty"`
	Cron     string     `json:"cron,omitempty"`
	TimeZone string     `json:"time_zone,omitempty"`
	recordio.Content
	NextTick   *time.Time  `json:"next_tick"`
	LastTick   *time.Time  `json:"last_tick"`
	Upcoming   []time.Time `json:"upcoming,omitempty"`
	Partition  uint32      `json:"partition"`
	Paused     bool        `json:"paused"`
	LastOffset *int64      `json:"last_offset,omitempty"`
	Skipped    int64       `json:"skipped"`
	Author     string      `json:"author,omitempty"`
	Problem    string      `json:"problem,omitempty"`
}

func optionalTime(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return new(t.UTC())
}

// tickOf returns the record of a schedule's ticks.
func tickOf(s *client.ScheduleInfo, d *recordio.Decoder) *recordio.Record {
	d.Topic = s.Stream.String()
	return d.Decode(nativeconn.NewRecord([]byte(cmp.Or(s.Key, s.Name)), s.Value, s.Headers))
}

func scheduleRow(s *client.ScheduleInfo, tick *recordio.Record) ScheduleRow {
	row := ScheduleRow{
		Topic: s.Stream.String(), Name: s.Name, At: optionalTime(s.At), EveryMs: s.Every.Milliseconds(), Cron: s.Cron,
		TimeZone: s.TimeZone, Content: recordio.ContentOf(tick), Partition: s.Shard, Paused: s.Paused,
		NextTick: optionalTime(s.Next), LastTick: optionalTime(s.Last), Skipped: s.Skipped, Author: s.Author,
		Problem: s.Problem,
	}
	for _, t := range s.Upcoming {
		row.Upcoming = append(row.Upcoming, t.UTC())
	}
	if s.LastOffset != client.NoOffset {
		row.LastOffset = new(s.LastOffset)
	}
	return row
}

// formatTick returns t in a form that --at accepts, or none if t is zero.
func formatTick(t time.Time, none string) string {
	if t.IsZero() {
		return none
	}
	return t.UTC().Format(time.RFC3339Nano)
}

func describeTiming(s *client.Schedule) string {
	switch {
	case s.Cron != "":
		return fmt.Sprintf("cron %s (%s)", s.Cron, s.TimeZone)
	case s.Every == 0:
		return "once at " + formatTick(s.At, "")
	}
	text := "every " + units.Milliseconds.Format(s.Every.Milliseconds())
	if !s.At.IsZero() {
		text += " from " + formatTick(s.At, "")
	}
	return text
}

// scheduleTarget is the topic whose schedules a command acts on.
type scheduleTarget struct {
	*nativeconn.Conn
	stream client.Stream
}

func (a *app) scheduleCommand() *cobra.Command {
	commands := append(a.scheduleControlCommands(), a.scheduleSetCommand(), a.scheduleListCommand(),
		a.scheduleDescribeCommand(), a.scheduleDeleteCommand())
	return cli.ParentCommand("schedule", "Write records at a time, at an interval or by a cron expression", nil,
		commands...)
}

// openSchedules returns a cobra RunE function that connects to the topic in the first argument. work receives the
// remaining arguments.
func (a *app) openSchedules(
	work func(context.Context, scheduleTarget, []string) error,
) func(*cobra.Command, []string) error {
	return nativeconn.With(a.App, func(ctx context.Context, n *nativeconn.Conn, args []string) error {
		s, _, err := n.FindStream(ctx, args[0])
		if err != nil {
			return err
		}
		return work(ctx, scheduleTarget{n, s}, args[1:])
	})
}

// explain is like Conn.WrapError for a request about the named schedule.
func (t scheduleTarget) explain(ctx context.Context, name string, err error) error {
	op := fmt.Sprintf("schedule %q of %s", name, t.stream)
	switch {
	case errors.Is(err, client.ErrNoSchedule):
		return cli.NotFoundErrorf("%s does not exist: see felixctl schedule ls %s", op, t.stream)
	case errors.Is(err, client.ErrOutcomeUnknown) && ctx.Err() == nil:
		status := cli.ExitStatusOf(nativeconn.OutcomeUnknownError(op, err))
		return cli.WithMessage(status, err, fmt.Sprintf("%s may have been changed, and the command is safe to repeat: %s",
			op, strings.ReplaceAll(err.Error(), "felix: ", "")))
	case errors.Is(err, client.ErrTooLarge):
		return cli.RejectedErrorf("%s: VALUE and --header must have at most 16 KiB together", op)
	}
	return t.WrapError(ctx, op, err)
}

func (a *app) scheduleListCommand() *cobra.Command {
	var decoder recordio.Decoder
	cmd := &cobra.Command{
		Use: "ls [TOPIC]", Aliases: []string{"list"}, Short: "List schedules with their next and last ticks",
		Long: `List the schedules of a topic, or of all topics that you may read, by name. SKIPPED counts the times that got
no tick of their own, as during an outage or a pause. PROBLEM says why a schedule cannot write. -o json also has the
keys, values and headers.`,
		Args: cli.OptionalArg, Example: "  felixctl schedule ls\n  felixctl schedule ls billing",
		ValidArgsFunction: a.CompleteStreams(false),
	}
	decoder.Register(cmd.Flags())
	cmd.RunE = nativeconn.With(a.App, func(ctx context.Context, n *nativeconn.Conn, args []string) error {
		columns := []string{"TOPIC", "NAME", "TIMING", "NEXT TICK", "LAST TICK", "SKIPPED", "AUTHOR", "PROBLEM"}
		schedules := n.AllSchedules(ctx, client.AllSchedulesOptions{})
		if len(args) > 0 {
			s, _, err := n.FindStream(ctx, args[0])
			if err != nil {
				return err
			}
			schedules = schedulesOf(ctx, n, s)
		}
		if a.WantsJSON() { // the table has no values
			if err := decoder.Open(a.App, cmd, false); err != nil {
				return err
			}
			defer decoder.Close()
		}
		list, listed := a.NewListWriter(columns[len(args):]...), 0
		var failed error // does not hide the other topics
		for s, err := range schedules {
			if err != nil {
				failed = cmp.Or(failed, n.WrapError(ctx, "list the schedules of "+cmp.Or(s.Stream.Name, "all topics"), err))
				continue
			}
			cells := []string{
				s.Stream.String(), s.Name, describeTiming(&s.Schedule), describeNext(&s), formatTick(s.Last, "-"),
				strconv.FormatInt(s.Skipped, 10), cli.OrDash(s.Author), cli.OrDash(s.Problem),
			}
			if err := list.Add(scheduleRow(&s, tickOf(&s, &decoder)), cells[len(args):]...); err != nil {
				return err
			}
			listed++
		}
		if listed == 0 && failed != nil {
			return failed // an empty list would suggest that there are no schedules
		}
		return cmp.Or(list.Finish(), failed)
	})
	return cmd
}

// schedulesOf iterates over the schedules of one topic, and stops after an error.
func schedulesOf(ctx context.Context, n *nativeconn.Conn, s client.Stream) iter.Seq2[client.ScheduleInfo, error] {
	return func(yield func(client.ScheduleInfo, error) bool) {
		for from, more := "", true; more; more = from != "" {
			page, next, err := n.Schedules(ctx, s, client.SchedulesOptions{From: from})
			if err != nil {
				yield(client.ScheduleInfo{Stream: s}, err)
				return
			}
			for _, info := range page {
				if !yield(info, nil) {
					return
				}
			}
			from = next
		}
	}
}

func describeNext(s *client.ScheduleInfo) string {
	if s.Paused && !s.Next.IsZero() {
		return "paused"
	}
	return formatTick(s.Next, "done")
}

func (a *app) scheduleDescribeCommand() *cobra.Command {
	var decoder recordio.Decoder
	cmd := &cobra.Command{
		Use: "describe TOPIC NAME", Aliases: []string{"get"}, Short: "Show a schedule with its value and headers",
		Args: cli.ExactArgs(2), Example: "  felixctl schedule describe billing nightly",
		ValidArgsFunction: a.CompleteStreams(false),
	}
	decoder.Register(cmd.Flags())
	cmd.RunE = a.openSchedules(func(ctx context.Context, t scheduleTarget, args []string) error {
		s, err := t.Schedule(ctx, t.stream, args[0])
		if err != nil {
			return t.explain(ctx, args[0], err)
		}
		if err := decoder.Open(a.App, cmd, !a.WantsJSON()); err != nil {
			return err
		}
		defer decoder.Close()
		tick := tickOf(&s, &decoder)
		fields := [][]string{
			{"Name", s.Name}, {"Timing", describeTiming(&s.Schedule)}, {"Key", string(tick.Key)}, {"Value", string(tick.Value)},
		}
		for _, h := range s.Headers {
			fields = append(fields, []string{"Header", h.Key + "=" + string(h.Value)})
		}
		return a.PrintObject(scheduleRow(&s, tick), append(fields, [][]string{
			{"Next tick", describeNext(&s)},
			{"Last tick", formatTick(s.Last, "-")},
			{"Partition", strconv.Itoa(int(s.Shard))},
			{"Last offset", cli.IntOrDash(s.LastOffset)},
			{"Skipped", strconv.FormatInt(s.Skipped, 10)},
			{"Author", cli.OrDash(s.Author)},
			{"Problem", cli.OrDash(s.Problem)},
		}...))
	})
	return cmd
}

func (a *app) scheduleDeleteCommand() *cobra.Command {
	return &cobra.Command{
		Use: "rm TOPIC NAME...", Aliases: []string{"delete"}, Short: "Delete schedules",
		Long: `Delete schedules. They write no tick after the command, and the ticks that they have written stay in the topic.
A name that does not exist makes the exit status 5, and does not stop the others. Any other failure does.`,
		Args: cli.MinArgs(2), Example: "  felixctl schedule rm billing renew-c17",
		ValidArgsFunction: a.CompleteStreams(false),
		RunE: a.openSchedules(func(ctx context.Context, t scheduleTarget, names []string) error {
			names = cli.Unique(names)
			existed, errs := make([]bool, len(names)), make([]error, len(names))
			called := callEach(len(names), concurrentRequests, func(i int) bool {
				existed[i], errs[i] = t.DeleteSchedule(ctx, t.stream, names[i])
				return errs[i] == nil // otherwise each further name could wait for the whole timeout
			})
			var out cli.Results[cli.DeleteResult]
			for i, name := range names[:called] {
				var err error
				if !existed[i] {
					err = t.explain(ctx, name, cmp.Or(errs[i], client.ErrNoSchedule))
				}
				out.Add(cli.DeleteResult{Name: name, Deleted: existed[i], Error: cli.ErrorText(err)}, "deleted", err, name)
			}
			return out.Print(a.App, "NAME")
		}),
	}
}
