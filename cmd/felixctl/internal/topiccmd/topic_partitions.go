package topiccmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/internal/units"
)

func (a *app) topicAddPartitionsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "add-partitions NAME", Short: "Add partitions to a topic", Args: cli.ExactArgs(1),
		Long: `Add partitions to a topic. Existing records stay where they are, but new records with the same key may
go to another partition. A topic with an ordered queue or with the state of commits therefore cannot grow.
Until metadata version 4 is finalized, the command asks for confirmation. Partitions cannot be removed.`,
		Example: "  felixctl topic add-partitions orders --count 8", ValidArgsFunction: kafkaconn.CompleteTopic(a.App),
	}
	count := cmd.Flags().Int32("count", 0, "new total number of partitions")
	num := cmd.Flags().Int32("num", 0, "number of partitions to add, instead of --count")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if min(*count, *num) != 0 || *count == *num {
			return cli.UsageErrorf("specify a positive number with either --count (the new total) or --num")
		}
		return nil
	}
	cmd.RunE = a.withTopic(func(ctx context.Context, a *topicAdmin, t *topic) error {
		if t.detail == nil {
			return kafkaRequiredError("adding partitions")
		}
		name, before := t.name.Topic(), len(t.detail.Partitions)
		total := cmp.Or(int(*count), before+int(*num))
		if total <= before {
			return cli.RejectedErrorf("%s already has %s: --count is the new total, and --num the number to add",
				name, units.CountNoun(before, "partition"))
		}
		if err := a.confirmPartitions(total); err != nil {
			return err
		}
		if err := a.confirmUncheckedGrowth(ctx, t); err != nil {
			return err
		}
		ctx, cancel := a.WithKafkaTimeout(ctx)
		defer cancel()
		responses, err := a.kafka.Admin.UpdatePartitions(ctx, total, name)
		if err := cmp.Or(err, responses.Error()); err != nil {
			return kafka.Wrap("add partitions to "+name, err, responses[name].ErrMessage)
		}
		a.Warnf("keys may move to other partitions, so a key's new records can be read before its older ones; " +
			"consumer groups that start at the latest offset can miss the first records of the new partitions")
		return a.PrintDone(map[string]any{"topic": name, "partitions": total, "added": total - before},
			"%s now has %d partitions (was %d)", name, total, before)
	})
	return cmd
}

// confirmUncheckedGrowth asks for confirmation if the cluster may not keep its promises about the keys of t.
func (a *topicAdmin) confirmUncheckedGrowth(ctx context.Context, t *topic) error {
	lookupCtx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	if isOld, err := a.kafka.IsFelixBeforeV4(lookupCtx); err != nil || !isOld {
		return err
	}
	a.Warnf("until metadata version 4 is finalized, a write with an ID that is repeated across this change can be " +
		"stored twice; while a node runs 0.4.0, the change can also break the order of an ordered queue and make the " +
		"state of commits unreadable; to avoid that, finish the upgrade and run felixctl features finalize metadata_v4")
	if err := a.Confirm("add partitions to " + t.name.Topic()); err != nil {
		return err
	}
	return a.checkSameTopic(ctx, t)
}

// confirmPartitions asks on a terminal before a topic gets an unusual number of partitions. A script needs no --yes.
func (a *app) confirmPartitions(total int) error {
	if total <= kafka.ManyPartitions || !a.Proc.InTerminal || !a.Proc.OutTerminal {
		return nil
	}
	return a.Confirm(fmt.Sprintf("give a topic %d partitions, which use memory and files, and cannot be removed", total))
}
