package groupcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/internal/logpos"
	"github.com/felixlog/felix/internal/units"
)

// resetFlags holds the flags of "group reset-offsets".
type resetFlags struct {
	topics                    []string
	allTopics                 bool
	execute, dryRun           bool
	earliest, latest, current bool
	offset, shift             int64
	datetime, ago, file       string
}

// targetFlags lists the flags that select the new offsets. Exactly one is required.
var targetFlags = []string{
	"to-earliest", "to-latest", "to-offset", "shift-by", "to-datetime", "by-duration", "to-current", "from-file",
}

func (a *app) groupResetOffsetsCommand() *cobra.Command {
	var f resetFlags
	reset := &cobra.Command{
		Use: "reset-offsets GROUP", Short: "Reset a group's committed offsets", Args: cli.OneToNArgs(1),
		Long: `Reset a group's committed offsets. Select partitions with --topic or --all-topics. Select the new offsets
with one of --to-earliest, --to-latest, --to-offset, --shift-by, --to-datetime, --by-duration,
--to-current or --from-file.

Without --execute the command only prints the plan. The group must have no members, so stop its
consumers first. Out-of-range offsets are clamped to the log's range and noted in the plan. If the group
does not exist, --execute creates it.

--from-file reads the output of felixctl group describe -o json. It resets every partition in the file,
unless --topic selects a subset.`,
		Example: `  felixctl group reset-offsets billing --topic orders --to-earliest
  felixctl group reset-offsets billing --topic orders:0,2 --to-datetime 2026-01-31T12:00:00Z --execute
  felixctl group reset-offsets billing --all-topics --shift-by -100 --execute
  felixctl group describe billing -o json > a.json; felixctl group reset-offsets billing --from-file a.json --execute`,
		ValidArgsFunction: a.completeGroup,
	}
	fl := reset.Flags()
	fl.StringArrayVar(&f.topics, "topic", nil,
		"`topic` to select, as NAME or NAME:0,1,2 for specific partitions (repeatable)")
	fl.BoolVar(&f.allTopics, "all-topics", false, "select every partition for which the group has a committed offset")
	fl.BoolVar(&f.earliest, "to-earliest", false, "reset to the log start offset")
	fl.BoolVar(&f.latest, "to-latest", false, "reset to the high watermark")
	fl.Int64Var(&f.offset, "to-offset", 0, "reset to this `offset`")
	fl.Int64Var(&f.shift, "shift-by", 0, "add `N` to the committed offset; N may be negative")
	fl.StringVar(&f.datetime, "to-datetime", "",
		"reset to the first record at or after this `time` (UTC by default), e.g. 2026-01-31T12:00")
	fl.StringVar(&f.ago, "by-duration", "", "reset to the first record no older than this `duration`, e.g. 90m or 36h")
	fl.BoolVar(&f.current, "to-current", false, "keep the committed offset, or use the high watermark if there is none")
	fl.StringVar(&f.file, "from-file", "",
		"reset to the offsets in this `file`, saved from group describe -o json; - reads standard input")
	fl.BoolVar(&f.execute, "execute", false, "apply the changes")
	fl.BoolVar(&f.dryRun, "dry-run", false, "print the plan without applying it (the default)")
	fl.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		switch name {
		case "to-time":
			name = "to-datetime"
		case "shift":
			name = "shift-by"
		}
		return pflag.NormalizedName(name)
	})
	reset.RunE = func(cmd *cobra.Command, args []string) error {
		t, err := f.target(cmd.Flags(), time.Now())
		if err != nil {
			return err
		}
		if t.To.Kind == logpos.FromTime {
			a.Infof("selecting the first records at or after %s", logpos.FormatTime(t.To.Value))
		}
		return a.resetOffsets(cmd.Context(), args[0], &f, t)
	}
	return reset
}

// target validates the flag combination and returns the reset target. The caller loads the --from-file offsets.
func (f *resetFlags) target(fl *pflag.FlagSet, now time.Time) (kafka.ResetTarget, error) {
	var chosen []string
	for _, name := range targetFlags {
		if fl.Changed(name) {
			chosen = append(chosen, name)
		}
	}
	switch {
	case len(chosen) != 1:
		return kafka.ResetTarget{}, cli.UsageErrorf("specify exactly one of --%s", strings.Join(targetFlags, ", --"))
	case f.execute && f.dryRun:
		return kafka.ResetTarget{}, cli.UsageErrorf("--execute and --dry-run are mutually exclusive")
	case len(f.topics) > 0 && f.allTopics:
		return kafka.ResetTarget{}, cli.UsageErrorf("--topic and --all-topics are mutually exclusive")
	case len(f.topics) == 0 && !f.allTopics && chosen[0] != "from-file":
		return kafka.ResetTarget{},
			cli.UsageErrorf("select partitions with --topic NAME, --topic NAME:0,1,2 or --all-topics")
	}
	for name, given := range map[string]bool{"to-earliest": f.earliest, "to-latest": f.latest, "to-current": f.current} {
		if chosen[0] == name && !given {
			return kafka.ResetTarget{}, cli.UsageErrorf("--%s=false does not select a target", name)
		}
	}
	switch chosen[0] {
	case "to-earliest":
		return kafka.ResetTarget{To: logpos.Position{Kind: logpos.FromEarliest}}, nil
	case "to-latest":
		return kafka.ResetTarget{To: logpos.Position{Kind: logpos.FromLatest}}, nil
	case "to-offset":
		if f.offset < 0 {
			return kafka.ResetTarget{}, cli.UsageErrorf("--to-offset must not be negative")
		}
		return kafka.ResetTarget{To: logpos.Position{Kind: logpos.FromOffset, Value: f.offset}}, nil
	case "shift-by":
		return kafka.ResetTarget{Kind: kafka.ToShifted, Shift: f.shift}, nil
	case "to-datetime":
		ms, err := logpos.ParseTime(f.datetime, now)
		if errors.Is(err, logpos.ErrSeconds) {
			return kafka.ResetTarget{}, cli.UsageErrorf("--to-datetime: %w", err)
		}
		if err != nil {
			return kafka.ResetTarget{},
				cli.UsageErrorf("--to-datetime: invalid time %q: use a form like 2026-01-31T12:00:00Z, "+
					"2026-01-31T12:00:00+02:00 or 2026-01-31", f.datetime)
		}
		return kafka.AtTime(ms), nil
	case "by-duration":
		d, err := units.ParseDuration(f.ago)
		if err != nil {
			return kafka.ResetTarget{}, cli.UsageErrorf("--by-duration: %w", err)
		}
		return kafka.AtTime(now.Add(-d).UnixMilli()), nil
	case "to-current":
		return kafka.ResetTarget{Kind: kafka.ToCurrent}, nil
	default:
		return kafka.ResetTarget{Kind: kafka.ToSaved}, nil
	}
}

func (a *app) resetOffsets(ctx context.Context, group string, f *resetFlags, t kafka.ResetTarget) error {
	sc, err := a.resolveScope(ctx, f.topics)
	if err != nil {
		return err
	}
	if t.Kind == kafka.ToSaved {
		if t.Saved, err = a.readOffsetFile(f.file, group); err != nil {
			return err
		}
	}
	ctx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	c, err := kafkaconn.Connect(ctx, a.App)
	if err != nil {
		return err
	}
	defer c.Close()
	r, err := c.PlanReset(ctx, group, sc, t)
	if r != nil { // the skipped partitions explain why there may be none to reset
		for _, p := range r.Skipped {
			a.Warnf("%s partition %d does not exist: skipped", p.Topic, p.Index)
		}
	}
	if err != nil {
		return err
	}
	var failed error
	if f.execute {
		failed = r.Commit(ctx)
	}
	return errors.Join(a.printReset(group, r, f.execute), failed)
}

// printReset prints the planned or applied changes, followed by a notice if this was a dry run.
func (a *app) printReset(group string, r *kafka.Reset, executed bool) error {
	out := struct {
		Group      string            `json:"group"`
		DryRun     bool              `json:"dry_run"`
		Partitions []*kafka.ResetRow `json:"partitions"`
	}{group, !executed, r.Rows}
	header := []string{"TOPIC", "PARTITION", "BEFORE", "AFTER", "CHANGE", "START", "HIGH WATERMARK", "RESULT"}
	noted := slices.ContainsFunc(r.Rows, func(row *kafka.ResetRow) bool { return row.Note != "" })
	if noted {
		header = append(header, "NOTE")
	}
	rows := make([][]string, len(r.Rows))
	for i, row := range r.Rows {
		change := "-"
		switch {
		case row.Old == row.New:
			change = "0"
		case row.Old >= 0:
			change = fmt.Sprintf("%+d", row.New-row.Old)
		}
		rows[i] = []string{
			row.Topic, fmt.Sprint(row.Partition), cli.IntOrDash(row.Old), fmt.Sprint(row.New), change,
			cli.IntOrDash(row.Start), cli.IntOrDash(row.End), row.Result,
		}
		if noted {
			rows[i] = append(rows[i], row.Note)
		}
	}
	err := a.PrintResult(out, header, rows)
	if !executed {
		if !r.GroupExists {
			a.Infof("group %s does not exist yet: --execute will create it", group)
		}
		a.Infof("dry run: nothing was changed; add --execute to reset the offsets of group %s", group)
	}
	return err
}
