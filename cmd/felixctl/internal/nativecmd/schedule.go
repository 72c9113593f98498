package nativecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/internal/units"
)

// ScheduleRow describes a schedule, with the field names of the HTTP API. Its content is that of its ticks.
type ScheduleRow struct {
	Name     string     `json:"name"`
	At       *time.Time `json:"at,omitempty"`
	EveryMs  int64      `json:"every_ms,omitempty"`
	Cron     string     `json:"cron,omitempty"`
	TimeZone string     `json:"time_zone,omitempty"`
	recordio.Content
	NextTick   *time.Time `json:"next_tick"`
	LastTick   *time.Time `json:"last_tick"`
	LastOffset *int64     `json:"last_offset,omitempty"`
	Skipped    int64      `json:"skipped"`
	Author     string     `json:"author,omitempty"`
	Problem    string     `json:"problem,omitempty"`
}

func scheduleRow(s *client.ScheduleInfo) ScheduleRow {
	optional := func(t time.Time) *time.Time {
		if t.IsZero() {
			return nil
		}
		return new(t.UTC())
	}
	row := ScheduleRow{
		Name: s.Name, At: optional(s.At), EveryMs: s.Every.Milliseconds(), Cron: s.Cron, TimeZone: s.TimeZone,
		Content:  recordio.ContentOf(&recordio.Record{Record: *newRecord([]byte(s.Name), s.Value, s.Headers)}),
		NextTick: optional(s.Next), LastTick: optional(s.Last), Skipped: s.Skipped, Author: s.Author, Problem: s.Problem,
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
	*Conn
	stream client.Stream
}

func (a *app) scheduleCommand() *cobra.Command {
	return cli.ParentCommand("schedule", "Write records at a time, at an interval or by a cron expression", nil,
		a.scheduleSetCommand(), a.scheduleListCommand(), a.scheduleDescribeCommand(), a.scheduleDeleteCommand())
}

// openSchedules returns a cobra RunE function that connects to the topic in the first argument. work receives the
// remaining arguments.
func (a *app) openSchedules(
	work func(context.Context, scheduleTarget, []string) error,
) func(*cobra.Command, []string) error {
	return a.withConn(func(ctx context.Context, n *Conn, args []string) error {
		s, _, err := n.findStream(ctx, args[0])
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
		status := cli.ExitStatusOf(outcomeUnknownError(op, err))
		return cli.WithMessage(status, err, fmt.Sprintf("%s may have been changed, and the command is safe to repeat: %s",
			op, strings.ReplaceAll(err.Error(), "felix: ", "")))
	case errors.Is(err, client.ErrTooLarge):
		return cli.RejectedErrorf("%s: VALUE and --header must have at most 16 KiB together", op)
	}
	return t.WrapError(ctx, op, err)
}

func (a *app) scheduleListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "ls TOPIC", Aliases: []string{"list"}, Short: "List a topic's schedules with their next and last ticks",
		Long: `List a topic's schedules by name. SKIPPED counts the times that got no tick of their own, as during an
outage. PROBLEM says why a schedule cannot write. -o json also has the values and headers.`,
		Args: cli.ExactArgs(1), Example: "  felixctl schedule ls billing", ValidArgsFunction: a.completeStream,
		RunE: a.openSchedules(func(ctx context.Context, t scheduleTarget, _ []string) error {
			list := a.NewListWriter("NAME", "TIMING", "NEXT TICK", "LAST TICK", "SKIPPED", "AUTHOR", "PROBLEM")
			for from := ""; ; {
				page, next, err := t.Schedules(ctx, t.stream, client.SchedulesOptions{From: from})
				if err != nil {
					return t.WrapError(ctx, "list the schedules of "+t.stream.String(), err)
				}
				for _, s := range page {
					if err := list.Add(scheduleRow(&s), s.Name, describeTiming(&s.Schedule), formatTick(s.Next, "done"),
						formatTick(s.Last, "-"), strconv.FormatInt(s.Skipped, 10), cli.OrDash(s.Author),
						cli.OrDash(s.Problem)); err != nil {
						return err
					}
				}
				if from = next; next == "" {
					return list.Finish()
				}
			}
		}),
	}
}

func (a *app) scheduleDescribeCommand() *cobra.Command {
	return &cobra.Command{
		Use: "describe TOPIC NAME", Aliases: []string{"get"}, Short: "Show a schedule with its value and headers",
		Args: cli.ExactArgs(2), Example: "  felixctl schedule describe billing nightly",
		ValidArgsFunction: a.completeStream,
		RunE: a.openSchedules(func(ctx context.Context, t scheduleTarget, args []string) error {
			s, err := t.Schedule(ctx, t.stream, args[0])
			if err != nil {
				return t.explain(ctx, args[0], err)
			}
			fields := [][]string{{"Name", s.Name}, {"Timing", describeTiming(&s.Schedule)}, {"Value", string(s.Value)}}
			for _, h := range s.Headers {
				fields = append(fields, []string{"Header", h.Key + "=" + string(h.Value)})
			}
			return a.PrintObject(scheduleRow(&s), append(fields, [][]string{
				{"Next tick", formatTick(s.Next, "done")},
				{"Last tick", formatTick(s.Last, "-")},
				{"Last offset", cli.IntOrDash(s.LastOffset)},
				{"Skipped", strconv.FormatInt(s.Skipped, 10)},
				{"Author", cli.OrDash(s.Author)},
				{"Problem", cli.OrDash(s.Problem)},
			}...))
		}),
	}
}

func (a *app) scheduleDeleteCommand() *cobra.Command {
	return &cobra.Command{
		Use: "rm TOPIC NAME...", Aliases: []string{"delete"}, Short: "Delete schedules",
		Long: `Delete schedules. They write no tick after the command, and the ticks that they have written stay in the topic.
A name that does not exist makes the exit status 5, and does not stop the others. Any other failure does.`,
		Args: cli.MinArgs(2), Example: "  felixctl schedule rm billing renew-c17", ValidArgsFunction: a.completeStream,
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
