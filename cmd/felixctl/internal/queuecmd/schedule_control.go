package queuecmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/nativeconn"
)

// PauseRow is the output of "schedule pause" and "schedule resume".
type PauseRow struct {
	Name     string     `json:"name"`
	Paused   bool       `json:"paused"`
	NextTick *time.Time `json:"next_tick,omitempty"`
}

// TickRow is the output of "schedule run".
type TickRow struct {
	Name      string    `json:"name"`
	Tick      time.Time `json:"tick"`
	Partition uint32    `json:"partition"`
	Offset    int64     `json:"offset"`
}

func (a *app) scheduleControlCommands() []*cobra.Command {
	command := func(verb, short, long string, work func(context.Context, scheduleTarget, string) error) *cobra.Command {
		return &cobra.Command{
			Use: verb + " TOPIC NAME", Short: short, Long: long, Args: cli.ExactArgs(2),
			Example: "  felixctl schedule " + verb + " billing nightly", ValidArgsFunction: a.CompleteStreams(false),
			RunE: a.openSchedules(func(ctx context.Context, t scheduleTarget, args []string) error {
				return work(ctx, t, args[0])
			}),
		}
	}
	return []*cobra.Command{
		command("pause", "Stop the ticks of a schedule until it is resumed",
			"Stop the ticks of a schedule until it is resumed. Setting it again does not resume it.", a.pauseSchedule),
		command("resume", "Continue a paused schedule", `Continue a paused schedule at its next time. The times that it has
missed are skipped, except that a single tick is written at once.`, a.resumeSchedule),
		command("run", "Write an additional tick of a schedule now",
			"Write an additional tick now, even if the schedule is paused. Its next tick does not change.", a.runSchedule),
	}
}

func (a *app) pauseSchedule(ctx context.Context, t scheduleTarget, name string) error {
	if err := t.PauseSchedule(ctx, t.stream, name); err != nil {
		return t.explain(ctx, name, err)
	}
	return a.PrintDone(PauseRow{Name: name, Paused: true}, "paused schedule %s of %s", name, t.stream)
}

func (a *app) resumeSchedule(ctx context.Context, t scheduleTarget, name string) error {
	next, err := t.ResumeSchedule(ctx, t.stream, name)
	if err != nil {
		return t.explain(ctx, name, err)
	}
	return a.PrintDone(PauseRow{Name: name, NextTick: optionalTime(next)}, "resumed schedule %s of %s; next tick: %s",
		name, t.stream, formatTick(next, "none"))
}

func (a *app) runSchedule(ctx context.Context, t scheduleTarget, name string) error {
	tick, err := t.RunSchedule(ctx, t.stream, name)
	switch {
	case errors.Is(err, client.ErrOutcomeUnknown): // unlike the other commands, this one is not safe to repeat
		return nativeconn.OutcomeUnknownError(fmt.Sprintf("run schedule %q of %s", name, t.stream), err)
	case err != nil:
		return t.explain(ctx, name, err)
	}
	return a.PrintDone(TickRow{name, tick.Due.UTC(), tick.Shard, tick.Offset},
		"wrote a tick of schedule %s to %s at %d:%d", name, t.stream, tick.Shard, tick.Offset)
}
