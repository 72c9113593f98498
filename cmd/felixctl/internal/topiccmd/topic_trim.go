package topiccmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/internal/logpos"
)

// TrimResult is the output of "topic trim" for one partition.
type TrimResult struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Start     int64  `json:"log_start_offset"` // after trimming
	Records   int64  `json:"records"`          // without the control API, the number of offsets
	Error     string `json:"error,omitempty"`
}

func (a *app) topicTrimCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "trim NAME", Aliases: []string{"trim-prefix"}, Short: "Delete the oldest records of a topic",
		Long: `Permanently delete the records before an offset or a time. The command lists the offsets that it
will delete from each partition, with their unfinished jobs, and asks for confirmation.
The remaining records keep their offsets.`,
		Example: "  felixctl topic trim orders --before 1000 --partition 0\n" +
			"  felixctl topic trim orders --before 2026-01-31T12:00:00Z\n" +
			"  felixctl topic trim orders --before end --yes",
		Args: cli.ExactArgs(1), ValidArgsFunction: kafkaconn.CompleteTopic(a.App),
	}
	before := cmd.Flags().String("before", "",
		"first `position` to keep: an offset, end, or a time such as 2026-01-31 (UTC) or 36h (ago)")
	partitions := cmd.Flags().Int32SliceP("partition", "p", nil, "trim only these partitions")
	var position logpos.Position
	cmd.PreRunE = func(*cobra.Command, []string) (err error) {
		position, err = recordio.ParsePosition(*before, time.Now())
		if errors.Is(err, logpos.ErrSeconds) {
			return err
		}
		if err != nil {
			position, err = recordio.ParsePosition("@"+*before, time.Now())
		}
		if err != nil || strings.HasPrefix(*before, "-") {
			return cli.UsageErrorf("--before must be an offset, end, or a time such as 2026-01-31T12:00:00Z or 36h")
		}
		return nil
	}
	cmd.RunE = a.withTopic(func(ctx context.Context, a *topicAdmin, t *topic) error {
		if position.Kind == logpos.FromTime {
			a.Infof("selecting the records before %s", logpos.FormatTime(position.Value))
		}
		return a.trim(ctx, t, *partitions, position, *before)
	})
	return cmd
}

var positionKinds = map[logpos.Kind]string{
	logpos.FromEarliest: apitypes.PositionEarliest, logpos.FromLatest: apitypes.PositionLatest,
	logpos.FromOffset: apitypes.PositionOffset, logpos.FromTime: apitypes.PositionTime,
}

// trim deletes the records before a position, which the user has written as text.
func (a *topicAdmin) trim(
	ctx context.Context, t *topic, partitions []int32, before logpos.Position, text string,
) error {
	var req apitypes.TrimRequest
	req.Position = &apitypes.Position{Kind: positionKinds[before.Kind], Value: max(before.Value, 0)}
	req.Partitions = partitions
	nothingToDo := func() error { return a.PrintDone([]TrimResult{}, "%s has no records before %s", t.name, text) }
	var preview apitypes.Trim
	return a.withAction(ctx, t, "trim", &req.Guard, &req, &preview, func(action *cli.Action) error {
		if len(preview.Request.Offsets) == 0 {
			return nothingToDo()
		}
		return a.runTrim(ctx, t, action, &preview)
	}, func() error {
		plan, err := a.planTrim(ctx, *t.detail, partitions, before)
		if err != nil {
			return err
		} else if len(plan) == 0 {
			return nothingToDo()
		}
		return a.trimByKafka(ctx, t, plan)
	})
}

func (a *topicAdmin) runTrim(ctx context.Context, t *topic, action *cli.Action, preview *apitypes.Trim) error {
	if err := action.Confirm(&preview.Effect, false); err != nil {
		return err
	}
	preview.Request.UnfinishedJobs = action.Accepts(preview.Request.UnfinishedJobs)
	var done apitypes.Trim
	if err := action.Run(ctx, preview.Request, &done); err != nil {
		return cli.WithOp("trim "+t.name.String(), err)
	}
	if a.Unattended() && done.UnfinishedJobs != 0 {
		a.Warnf("the deleted records included %s", apitypes.DescribeJobs(done.UnfinishedJobs))
	}
	var out cli.Results[TrimResult]
	for _, p := range done.Partitions {
		r := TrimResult{Topic: t.name.String(), Partition: p.Partition, Start: p.Before, Records: p.Records.Count}
		out.Add(r, "trimmed", nil, fmt.Sprint(r.Partition), fmt.Sprint(r.Records), fmt.Sprint(r.Start))
	}
	return out.Print(a.App, "PARTITION", "DELETED", "START")
}

// planTrim resolves before to fixed offsets, so that records written during the confirmation prompt are kept.
func (a *topicAdmin) planTrim(
	ctx context.Context, t kadm.TopicDetail, partitions []int32, before logpos.Position,
) (plan []TrimResult, _ error) {
	ctx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	ranges, err := kafkaconn.SelectRanges(ctx, a.kafka, t, partitions)
	if err != nil {
		return nil, err
	}
	starts, err := a.kafka.ResolvePosition(ctx, before, t.Topic, ranges)
	if err != nil {
		return nil, err
	}
	for _, p := range slices.Sorted(maps.Keys(starts)) {
		r := ranges[kafka.Partition{Topic: t.Topic, Index: p}]
		if before.Kind == logpos.FromOffset && before.Value > r.End && r.End > r.Start {
			return nil, cli.RejectedErrorf("partition %d of %s ends at offset %d: select others with --partition, "+
				"or use --before end to delete all records", p, t.Topic, r.End)
		}
		if n := starts[p] - r.Start; n > 0 {
			plan = append(plan, TrimResult{Topic: t.Topic, Partition: p, Start: starts[p], Records: n})
		}
	}
	return plan, nil
}

// trimByKafka asks for confirmation and executes a plan, which must not be empty.
func (a *topicAdmin) trimByKafka(ctx context.Context, t *topic, plan []TrimResult) error {
	var offsets kadm.Offsets
	var parts []string
	for _, r := range plan {
		offsets.AddOffset(r.Topic, r.Partition, r.Start, -1)
		parts = append(parts,
			fmt.Sprintf("offsets %d to %d of partition %d", r.Start-r.Records, r.Start-1, r.Partition))
	}
	if err := a.Confirm("permanently delete " + strings.Join(parts, ", ") + " from " + plan[0].Topic); err != nil {
		return err
	}
	if err := a.checkSameTopic(ctx, t); err != nil {
		return err
	}
	ctx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	responses, requestErr := a.kafka.Admin.DeleteRecords(ctx, offsets)
	var out cli.Results[TrimResult]
	for _, r := range plan {
		response, ok := responses.Lookup(r.Topic, r.Partition)
		if !ok {
			response.Err = cmp.Or(requestErr, errors.New("the partition is missing from the server's response"))
		}
		var reason string
		if errors.Is(response.Err, kerr.PolicyViolation) {
			reason = "the topic's cleanup.policy must include delete, and no mirror may be copying it"
		}
		err := kafka.Wrap(fmt.Sprintf("trim %s partition %d", r.Topic, r.Partition), response.Err, reason)
		if err != nil {
			r.Start, r.Records, r.Error = r.Start-r.Records, 0, err.Error()
		}
		out.Add(r, "trimmed", err, fmt.Sprint(r.Partition), fmt.Sprint(r.Records), fmt.Sprint(r.Start))
	}
	return out.Print(a.App, "PARTITION", "DELETED", "START")
}
