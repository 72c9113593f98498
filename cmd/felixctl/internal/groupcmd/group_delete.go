package groupcmd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/internal/units"
)

func (a *app) groupDeleteCommand() *cobra.Command {
	var force bool
	del := &cobra.Command{
		Use: "delete GROUP...", Aliases: []string{"rm"}, Short: "Delete groups and their committed offsets",
		Args:    cli.OneToNArgs(0),
		Example: "  felixctl group delete billing --yes",
		Long: "Delete groups and their committed offsets. Nothing is deleted if any group is missing " +
			"or has members or claimed jobs.",
		ValidArgsFunction: a.completeGroups,
		RunE: func(cmd *cobra.Command, names []string) error {
			names = cli.Unique(names)
			ctx := cmd.Context()
			return a.WithActionClient(ctx, func(c *cli.ControlClient) error {
				return a.deleteGroups(names, func(name string) (string, func() error, error) {
					return planDeletion(ctx, a.NewAction(c, c.TenantPath("delete-group")), name, force)
				})
			}, func(cause error) error {
				c, err := kafkaconn.Connect(ctx, a.App)
				if err != nil {
					return err
				}
				defer c.Close()
				if force {
					cause = nil
				}
				return a.deleteGroups(names, func(name string) (string, func() error, error) {
					return a.planKafkaDeletion(ctx, c, name, cause)
				})
			})
		},
	}
	del.Flags().BoolVar(&force, "force", false, "proceed although jobs of a share group's queues are claimed")
	return del
}

// DeleteResult is the output of "group delete" for one group.
type DeleteResult struct {
	Name    string `json:"group"`
	Deleted bool   `json:"deleted"`
	Error   string `json:"error,omitempty"`
}

func (a *app) deleteGroups(names []string, plan func(name string) (string, func() error, error)) error {
	return cli.DeleteAll(a.App, names, "GROUP", plan, func(r cli.DeleteResult) DeleteResult { return DeleteResult(r) })
}

func planDeletion(ctx context.Context, action *cli.Action, name string, force bool) (string, func() error, error) {
	var preview apitypes.GroupDeletion
	err := action.Preview(ctx, apitypes.GroupRequest{Group: name, Force: force}, &preview)
	preview.Request.UnfinishedJobs = action.Accepts(preview.Request.UnfinishedJobs)
	preview.Request.MaxDeadLetters = action.Limit(preview.Request.MaxDeadLetters)
	run := func() error { return action.Run(ctx, preview.Request, nil) }
	return preview.Summary, run, cmp.Or(err, action.Show(&preview.Effect, force))
}

// planKafkaDeletion fails with noPreview for a share group, whose native and HTTP workers are not members of it.
func (a *app) planKafkaDeletion(
	ctx context.Context, c *kafka.Client, name string, noPreview error,
) (string, func() error, error) {
	lookupCtx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	g, err := c.Group(lookupCtx, name)
	if err == nil {
		err = g.RequireEmpty("delete it")
	}
	contents := "committed offsets"
	if g.IsShare() {
		contents = "offsets, queues and dead letters"
		err = cmp.Or(err, cli.WithOp("check for running jobs (--force skips this)", noPreview))
	}
	return fmt.Sprintf("permanently delete group %q and all its %s", name, contents), func() error {
		ctx, cancel := a.WithKafkaTimeout(ctx)
		defer cancel()
		r, err := c.Admin.DeleteGroup(ctx, name)
		return kafka.Wrap("delete group "+name, err, r.ErrMessage)
	}, err
}

func (a *app) groupDeleteOffsetsCommand() *cobra.Command {
	var topics []string
	del := &cobra.Command{
		Use: "delete-offsets GROUP", Short: "Delete a group's committed offsets for selected topics or partitions",
		Args: cli.OneToNArgs(1),
		Long: `Delete a group's committed offsets for the selected topics or partitions. The group may have members,
provided that none of them is subscribed to those topics.`,
		Example:           `  felixctl group delete-offsets billing --topic orders --topic payments:0,1`,
		ValidArgsFunction: a.completeGroup,
	}
	del.Flags().StringArrayVar(&topics, "topic", nil,
		"`topic` to select, as NAME or NAME:0,1,2 for specific partitions (repeatable)")
	del.RunE = func(cmd *cobra.Command, args []string) error {
		sc, err := a.resolveScope(cmd.Context(), topics)
		if err != nil {
			return err
		}
		if len(sc) == 0 {
			return cli.UsageErrorf("select the offsets to delete with --topic NAME or --topic NAME:0,1,2")
		}
		ctx := cmd.Context()
		c, err := kafkaconn.Connect(ctx, a.App)
		if err != nil {
			return err
		}
		defer c.Close()
		commits, err := a.committedInScope(ctx, c, args[0], sc)
		if err != nil {
			return err
		}
		action := fmt.Sprintf("permanently delete %s of group %s in %s",
			units.CountNoun(len(commits), "committed offset"), args[0], strings.Join(sc.Topics(), ", "))
		if err := a.Confirm(cli.EscapeUnprintable(action)); err != nil {
			return err
		}
		if now, err := a.committedInScope(ctx, c, args[0], sc); err != nil {
			return err
		} else if !maps.EqualFunc(now, commits, func(x, y kafka.CommittedOffset) bool { return x.Offset == y.Offset }) {
			return cli.RejectedErrorf("group %q has committed other offsets since the preview; nothing was changed", args[0])
		}
		return a.deleteOffsets(ctx, c, args[0], commits)
	}
	return del
}

// committedInScope returns the group's committed offsets within sc. It fails if sc names a topic or partition without
// one.
func (a *app) committedInScope(
	ctx context.Context, c *kafka.Client, group string, sc kafka.Scope,
) (map[kafka.Partition]kafka.CommittedOffset, error) {
	ctx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	if _, err := c.Group(ctx, group); err != nil {
		return nil, err
	}
	all, err := c.FetchCommitted(ctx, group)
	if err != nil {
		return nil, err
	}
	out := map[kafka.Partition]kafka.CommittedOffset{}
	for key, committed := range all {
		if sc.Has(key) {
			out[key] = committed
		}
	}
	topics := kafka.TopicsOf(out)
	for topic, partitions := range sc {
		if !slices.Contains(topics, topic) {
			return nil, cli.NotFoundErrorf("group %q has no committed offset in topic %q: "+
				"see felixctl group describe %s --offsets", group, topic, group)
		}
		for _, p := range partitions {
			if _, ok := out[kafka.Partition{Topic: topic, Index: p}]; !ok {
				return nil, cli.NotFoundErrorf("group %q has no committed offset in topic %q partition %d: "+
					"see felixctl group describe %s --offsets", group, topic, p, group)
			}
		}
	}
	return out, nil
}

func (a *app) deleteOffsets(
	ctx context.Context, c *kafka.Client, group string, commits map[kafka.Partition]kafka.CommittedOffset,
) error {
	type deleted struct {
		Topic     string `json:"topic"`
		Partition int32  `json:"partition"`
		Committed int64  `json:"committed_offset"` // value before the deletion
		Deleted   bool   `json:"deleted"`
		Error     string `json:"error,omitempty"`
	}
	ctx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	set := kadm.TopicsSet{}
	for key := range commits {
		set.Add(key.Topic, key.Index)
	}
	responses, err := c.Admin.DeleteOffsets(ctx, group, set)
	if err != nil {
		topics := strings.Join(kafka.TopicsOf(commits), ", ")
		return kafka.Wrap(fmt.Sprintf("delete offsets of group %s in %s", group, topics), err, "")
	}
	var out cli.Results[deleted]
	for _, key := range kafka.SortedPartitions(commits) {
		err, ok := responses.Lookup(key.Topic, key.Index)
		if !ok {
			err = kafka.ErrPartitionOmitted
		}
		op := fmt.Sprintf("delete offsets of group %s, topic %s partition %d", group, key.Topic, key.Index)
		err = kafka.Wrap(op, err, "")
		before := commits[key].Offset
		out.Add(deleted{key.Topic, key.Index, before, err == nil, cli.ErrorText(err)}, "deleted", err, key.Topic,
			fmt.Sprint(key.Index), cli.IntOrDash(before))
	}
	return out.Print(a.App, "TOPIC", "PARTITION", "COMMITTED")
}
