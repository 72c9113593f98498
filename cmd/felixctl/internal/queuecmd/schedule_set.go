package queuecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/nativeconn"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/internal/logpos"
	"github.com/felixlog/felix/internal/units"
	"github.com/felixlog/felix/schemas/serde"
)

const (
	maxScheduleInterval   = 100 * 365 * units.Day
	maxScheduleValueBytes = 16 << 10
)

// scheduleFlags holds the flags of "schedule set".
type scheduleFlags struct {
	client.Schedule
	at      string
	headers []string
	schema  recordio.FieldEncoder
}

func (a *app) scheduleSetCommand() *cobra.Command {
	var f scheduleFlags
	cmd := &cobra.Command{
		Use: "set TOPIC NAME [VALUE]", Short: "Create or replace a schedule",
		Long: `Write VALUE to a topic once, at an interval or by a cron expression. Each such record is a tick. It goes to
the partition of its key, and its header felix-tick has the due time in Unix milliseconds. A VALUE of - means all of
standard input. With --schema, it is encoded once, so the ticks keep that version of the schema.

The command replaces the whole schedule, including its value and headers. If the timing is unchanged, so is the
next tick, so the command is safe to repeat. A paused schedule stays paused. You become the schedule's author,
and it stops if you lose the permission to publish.`,
		Example: `  felixctl schedule set billing sweep sweep --every 10m
  felixctl schedule set billing renew-c17 c17 --at 2028-01-05T09:00:00Z
  felixctl schedule set billing nightly close-day --cron '30 2 * * *' --time-zone Europe/Berlin`,
		Args: cobra.MatchAll(cli.MinArgs(2), cli.OneToNArgs(3)), ValidArgsFunction: a.CompleteStreams(false),
	}
	fl := cmd.Flags()
	fl.StringVar(&f.at, "at", "", "`time` of a single tick, or from which --every counts (RFC 3339; UTC by default)")
	cli.DurationVar(fl, &f.Every, "every", 0, "interval of at least a second, which counts from --at or from now")
	fl.StringVar(&f.Cron, "cron", "", "`expression` with the fields minute, hour, day of month, month and day of week")
	fl.StringVar(&f.TimeZone, "time-zone", "", "IANA `name` of the zone for --cron, such as Europe/Berlin (default UTC)")
	fl.StringVar(&f.Key, "key", "", "key of the ticks (default NAME)")
	fl.StringArrayVarP(&f.headers, "header", "H", nil, "add a `name=value` header to every tick (repeatable)")
	f.schema.Register(fl, "schema", serde.Value)
	set := a.openSchedules(func(ctx context.Context, t scheduleTarget, _ []string) error {
		s, err := t.SetSchedule(ctx, t.stream, f.Schedule)
		if e, ok := errors.AsType[*client.Error](err); ok && !errors.Is(err, client.ErrOutcomeUnknown) {
			if text, named := nameScheduleFlags(e.Message); named && e.Code == client.CodeInvalidRequest {
				return cli.UsageErrorf("%s", text)
			}
		}
		if err != nil {
			return t.explain(ctx, f.Name, err)
		}
		if s.Problem != "" {
			a.Warnf("%s", cli.EscapeUnprintable(s.Problem))
		}
		return a.PrintDone(scheduleRow(&s, tickOf(&s, new(recordio.Decoder))), "set schedule %s of %s; %s", s.Name, t.stream,
			describeUpcoming(&s))
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := f.parseTiming(fl); err != nil {
			return err
		}
		if err := f.parseRecord(args[1:], a.Proc.In); err != nil {
			return err
		}
		if err := f.encodeValue(a.App, cmd); err != nil {
			return err
		}
		return set(cmd, args)
	}
	return cmd
}

// describeUpcoming shows several ticks, so that a mistaken expression is noticed.
func describeUpcoming(s *client.ScheduleInfo) string {
	switch {
	case s.Next.IsZero():
		return "its only tick has already been written"
	case s.Paused:
		return "it stays paused until felixctl schedule resume"
	}
	text := "its next tick is at " + formatTick(s.Next, "")
	for i, t := range s.Upcoming {
		if i > 0 {
			text += ", then " + formatTick(t, "")
		}
	}
	return text
}

// parseTiming rejects a flag that was given with a zero value, which the client would take for a missing one.
func (f *scheduleFlags) parseTiming(fl *pflag.FlagSet) (err error) {
	hasAt, hasEvery, hasCron, hasZone := fl.Changed("at"), fl.Changed("every"), fl.Changed("cron"), fl.Changed("time-zone")
	switch {
	case !hasAt && !hasEvery && !hasCron:
		return cli.UsageErrorf("a schedule needs --at, --every or --cron")
	case hasCron && (hasAt || hasEvery):
		return cli.UsageErrorf("--cron cannot be combined with --at or --every")
	case hasZone && !hasCron:
		return cli.UsageErrorf("--time-zone applies only to --cron; --at takes an offset, as in 2028-01-05T09:00:00+01:00")
	case hasCron && strings.TrimSpace(f.Cron) == "":
		return cli.UsageErrorf("--cron is empty: use five fields, such as '30 2 * * *'")
	case hasZone && f.TimeZone == "":
		return cli.UsageErrorf("--time-zone is empty: use a name such as Europe/Berlin or UTC")
	case hasEvery && (f.Every < time.Second || f.Every > maxScheduleInterval):
		return cli.UsageErrorf("--every must be from one second to 100 years")
	case fl.Changed("key") && f.Key == "":
		return cli.UsageErrorf("--key is empty: omit it to use the schedule's name")
	case !hasAt:
		return nil
	}
	if f.At, err = logpos.ParseDateTime(f.at); err != nil || f.At.Unix() < 0 {
		return cli.UsageErrorf("invalid --at %q: use a time after 1970, in a form like 2030-01-31T09:00:00Z", f.at)
	}
	return nil
}

// parseRecord takes the name and the optional value from args.
func (f *scheduleFlags) parseRecord(args []string, in io.Reader) error {
	headers, err := recordio.ParseHeaders(f.headers)
	if err != nil {
		return err
	}
	for _, h := range headers {
		f.Headers = append(f.Headers, client.Header(h))
	}
	f.Name, f.Value = args[0], []byte(strings.Join(args[1:], ""))
	if string(f.Value) == "-" {
		// One byte too many is enough for the client to reject the value.
		if f.Value, err = io.ReadAll(io.LimitReader(in, maxScheduleValueBytes+1)); err != nil {
			return fmt.Errorf("read standard input: %w", err)
		}
	}
	return nil
}

func (f *scheduleFlags) encodeValue(a *cli.App, cmd *cobra.Command) (err error) {
	defer f.schema.Close()
	headers := nativeconn.NewRecord(nil, nil, f.Headers).Headers
	// Longer input may have been cut off, and the rest must not be encoded as if it were whole.
	if err := f.schema.Load(a, cmd, headers); err != nil || len(f.Value) > maxScheduleValueBytes {
		return err
	}
	f.Value, err = f.schema.Encode(f.Value, nil)
	return err
}

var scheduleFlagsByField = map[string]string{
	"at": "--at", "every_ms": "--every", "cron": "--cron", "time_zone": "--time-zone", "headers": "--header",
	"key": "--key",
}

// nameScheduleFlags replaces the fields in a server's message with their flags, and reports whether it is about one.
// The faulty field is the first word, and a suggested one is the last. The words between them may be the user's.
func nameScheduleFlags(message string) (_ string, named bool) {
	words := strings.Split(message, " ")
	if scheduleFlagsByField[words[0]] == "" {
		return message, false
	}
	for _, i := range []int{0, len(words) - 1} {
		if flag := scheduleFlagsByField[words[i]]; flag != "" {
			words[i] = flag
		}
	}
	return strings.Join(words, " "), true
}
