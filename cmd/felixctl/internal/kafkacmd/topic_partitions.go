package kafkacmd

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/units"
)

func (a *app) topicAddPartitionsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "add-partitions NAME", Short: "Add partitions to a topic", Args: cli.ExactArgs(1),
		Long: `Add partitions to a topic. Existing records stay where they are, but new records with the same key may
go to another partition. If a queue on the topic keeps order per key, the command asks for confirmation.
Partitions cannot be removed.`,
		Example: "  felixctl topic add-partitions orders --count 8", ValidArgsFunction: a.completeTopic,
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
		a.Warnf("keys may move to other partitions, so a key's new records can be read before its older ones; " +
			"a write with an ID that is repeated across this change can be stored twice, unless it names its partition; " +
			"consumer groups that start at the latest offset can miss the first records of the new partitions")
		groups, failed := a.orderedQueues(ctx, t)
		if len(groups) > 0 {
			a.Warnf("these queues keep order per key, but not across this change: %s; to keep it, stop the producers "+
				"and wait until felixctl queue ls shows no lag", cli.EscapeUnprintable(strings.Join(groups, ", ")))
		}
		if len(groups) > 0 || failed {
			if err := a.Confirm("add partitions to " + name); err != nil {
				return err
			}
			if err := a.checkSameTopic(ctx, t); err != nil {
				return err
			}
		}
		ctx, cancel := a.WithKafkaTimeout(ctx)
		defer cancel()
		responses, err := a.kafka.Admin.UpdatePartitions(ctx, total, name)
		if err := cmp.Or(err, responses.Error()); err != nil {
			return kafka.Wrap("add partitions to "+name, err, responses[name].ErrMessage)
		}
		return a.PrintDone(map[string]any{"topic": name, "partitions": total, "added": total - before},
			"%s now has %d partitions (was %d)", name, total, before)
	})
	return cmd
}

// orderedQueues returns the groups of t that keep order per key, as far as the caller may list them. failed means
// that there may be more for another reason.
func (a *topicAdmin) orderedQueues(ctx context.Context, t *topic) (_ []string, failed bool) {
	if a.control == nil {
		return nil, false
	}
	groups := map[string]bool{}
	path := a.control.StreamPath(t.name) + "/queue-groups"
	for g, err := range cli.ListItems[apitypes.QueueGroup](ctx, a.control, path, nil) {
		if err != nil {
			a.Warnf("cannot check for queues that keep order per key: %v", err)
			apiErr, ok := errors.AsType[*cli.APIError](err)
			denied := ok && (apiErr.Status == http.StatusForbidden || apiErr.Status == http.StatusUnauthorized)
			failed = !denied
			break
		}
		if g.Ordered {
			groups[g.Group] = true
		}
	}
	return slices.Sorted(maps.Keys(groups)), failed
}
