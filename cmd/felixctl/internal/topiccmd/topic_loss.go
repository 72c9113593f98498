package topiccmd

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"slices"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/internal/units"
)

func (a *app) topicAcceptLossCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "accept-loss NAME", Short: "Give up the records of a tiered topic's missing or corrupt objects",
		Long: `Permanently give up the records that are neither in the object store nor on disk. Readers and backups then
continue after them, and all other records keep their offsets. First try to put the objects back, for example from an
earlier version in the bucket.

The command checks the topic as "topic verify" does, lists the lost offsets and asks for confirmation. Each partition's
leader then checks them again. Of a corrupt object, it gives up only the damaged parts, of about 4 MiB each.`,
		Example: "  felixctl topic accept-loss orders --dry-run\n  felixctl topic accept-loss orders --read-all",
		Args:    cli.ExactArgs(1), ValidArgsFunction: kafkaconn.CompleteTopic(a.App),
	}
	readAll := cmd.Flags().Bool("read-all", false, "also download every object, to find the corrupt ones")
	partitions := cmd.Flags().IntSliceP("partition", "p", nil, "give up records only in these partitions")
	dryRun := cmd.Flags().Bool("dry-run", false, "only list the lost offsets")
	cmd.RunE = a.withTopicAdmin(func(ctx context.Context, a *topicAdmin, args []string) error {
		if err := a.requireControl("topic accept-loss"); err != nil {
			return err
		}
		streams, err := a.tieredStreams(ctx, args)
		if err != nil {
			return err
		}
		s := &streams[0]
		if slices.ContainsFunc(*partitions, func(p int) bool { return p < 0 || p >= s.Shards }) {
			return cli.UsageErrorf("--partition must be from 0 to %d", s.Shards-1)
		}
		result, err := a.verify(ctx, s, *readAll)
		if err != nil {
			return err
		}
		skipped := func(p int) bool { return len(*partitions) > 0 && !slices.Contains(*partitions, p) }
		for _, f := range result.Failed {
			if !skipped(int(f.Partition)) {
				return fmt.Errorf("cannot check partition %d, so nothing was changed: %s", f.Partition, f.Error)
			}
		}
		lost := slices.DeleteFunc(result.Lost, func(r LostRange) bool { return skipped(r.Partition) })
		damage := slices.DeleteFunc(result.Damage, func(d FailedPartition) bool { return skipped(int(d.Partition)) })
		if len(lost) == 0 && len(damage) > 0 {
			return fmt.Errorf("partition %d is damaged, but no records are known to be lost, so nothing was changed: %s",
				damage[0].Partition, damage[0].Error)
		} else if len(lost) == 0 && !*readAll {
			return a.PrintDone([]LostRange{}, "no records are missing; --read-all also finds corrupt ones")
		} else if len(lost) == 0 {
			return a.PrintDone([]LostRange{}, "no records are lost")
		}
		return a.acceptLoss(ctx, s, lost, *dryRun)
	})
	return cmd
}

func (a *topicAdmin) acceptLoss(ctx context.Context, s *apitypes.Stream, lost []LostRange, dryRun bool) error {
	var rows [][]string
	total := 0
	for _, r := range lost {
		rows = append(rows, []string{
			fmt.Sprint(r.Partition), fmt.Sprintf("%d to %d", r.Start, r.End-1), fmt.Sprint(r.End - r.Start),
		})
		total += int(r.End - r.Start)
	}
	if err := a.PrintResult(lost, []string{"PARTITION", "LOST OFFSETS", "RECORDS"}, rows); err != nil || dryRun {
		return err
	}
	if err := a.Confirm("permanently give up " + units.CountNoun(total, "record")); err != nil {
		return err
	}
	path := a.control.TenantPath("namespaces", s.Namespace, "streams", s.Stream, "tier", "accept-loss")
	for _, r := range lost {
		req := apitypes.TierLossRequest{Shard: r.Partition, Lost: r.OffsetRange, ID: rand.Text()}
		for result := (apitypes.TierCheck{}); !result.Done; { // the server waits before it responds that it is not done
			if err := a.control.Do(ctx, http.MethodPost, path, req, &result); err != nil {
				return cli.WithOp(fmt.Sprintf("give up offsets %d to %d of partition %d", r.Start, r.End-1, r.Partition), err)
			}
		}
		a.Infof("partition %d: gave up offsets %d to %d", r.Partition, r.Start, r.End-1)
	}
	a.Infof("gave up %s; readers continue after them", units.CountNoun(total, "record"))
	return nil
}
