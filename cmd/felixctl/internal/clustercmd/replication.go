package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/units"
)

const reusedOffsetsWarning = "new records reuse the lost offsets, so a consumer group that had read further would " +
	"skip them: run felixctl group reset-offsets before the producers resume"

const queueStateWarning = "the work queues of these partitions may lose their latest state too, or all of it: they " +
	"may then repeat jobs or be gone, so check them afterwards with felixctl queue ls"

func (a *app) placementAbandonCommand() *cobra.Command {
	var cache, all, dryRun bool
	abandon := &cobra.Command{
		Use:   "abandon {TENANT [NAMESPACE] NAME PARTITION | --all}",
		Short: "Bring offline partitions back by giving up lost records",
		Long: `Bring an offline partition back with the furthest log of its live replicas, or with an empty log if it
has none.
It permanently loses the acknowledged records that exist only on other replicas or in replaced data directories.
The command first shows what would be lost and where those records may still be, and asks for confirmation.

--all selects every partition that cannot return without this command, including those that store consumer groups and
transactions.`,
		Example: "  felixctl placement abandon default shop.orders 3\n" +
			"  felixctl placement abandon --all --dry-run",
		Args: func(cmd *cobra.Command, args []string) error {
			if all {
				return cli.NoArgs(cmd, args)
			}
			return shardArgs(0)(cmd, args)
		},
	}
	abandon.Flags().BoolVar(&cache, "cache", false, "NAME is a cache")
	abandon.Flags().BoolVar(&all, "all", false, "abandon all offline partitions of all tenants")
	abandon.Flags().BoolVar(&dryRun, "dry-run", false, "only show what would be lost")
	abandon.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		if all && cache {
			return cli.UsageErrorf("--cache excludes --all")
		}
		shards, err := listStranded(ctx, c)
		if err != nil {
			return cli.WithOp("list offline partitions", err)
		}
		if !all {
			if shards, err = selectStranded(ctx, c, shards, args, cache); err != nil {
				return err
			}
		}
		if err := a.printLosses(shards); err != nil || len(shards) == 0 {
			return err
		}
		if a.Warnf(queueStateWarning); dryRun {
			return nil
		}
		if err := a.Confirm("give up these records of " + units.CountNoun(len(shards), "partition")); err != nil {
			return err
		}
		return a.abandon(ctx, c, shards)
	})
	return abandon
}

// listStranded returns the shards that can be abandoned.
func listStranded(ctx context.Context, c *cli.ControlClient) ([]apitypes.Abandonment, error) {
	shards := []apitypes.Abandonment{}
	for s, err := range cli.ListItems[apitypes.Abandonment](ctx, c, cli.JoinPath("v1", "placement", "abandon"), nil) {
		if err != nil {
			return nil, err
		}
		shards = append(shards, s)
	}
	return shards, nil
}

// selectStranded returns the element of shards that args name, or an error if there is none.
func selectStranded(
	ctx context.Context, c *cli.ControlClient, shards []apitypes.Abandonment, args []string, cache bool,
) ([]apitypes.Abandonment, error) {
	name, err := parseShard(ctx, c, args, cache)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(shards, func(s apitypes.Abandonment) bool { return shardPath(s.ShardName) == shardPath(name) })
	if i < 0 {
		return nil, cli.WithStatus(cli.ExitRejected, fmt.Errorf("partition %d of %s %s does not exist, or has a live "+
			"leader or a replica that can take over; felixctl placement abandon --all --dry-run lists those that do not",
			name.Shard, cli.KindName(name.Kind), cli.NameOf(name)))
	}
	return shards[i : i+1], nil
}

func (a *app) printLosses(shards []apitypes.Abandonment) error {
	rows := make([][]string, len(shards))
	for i, s := range shards {
		rows[i] = shardCells(s.ShardName, cli.OrDash(cli.JoinCommas(s.Kept)), describeLoss(&s), cli.JoinCommas(s.Copies))
	}
	return a.PrintResult(shards, shardHeader("KEEPS", "LOSES", "MAY STILL BE IN"), rows)
}

// describeLoss states how many records abandoning s loses. Only a node that has lost its files knows how many it had.
func describeLoss(s *apitypes.Abandonment) string {
	switch {
	case s.MinLost > 0:
		return fmt.Sprintf("at least %s, from offset %d on", units.CountNoun(s.MinLost, "record"), s.KeptEnd)
	case s.KeptEnd > 0:
		return fmt.Sprintf("any records from offset %d on", s.KeptEnd)
	default:
		return "up to all records"
	}
}

// abandon abandons exactly the shards that were shown.
func (a *app) abandon(ctx context.Context, c *cli.ControlClient, shards []apitypes.Abandonment) error {
	abandoned := 0
	for _, s := range shards {
		err := c.Do(ctx, http.MethodPost, "/v1/placement/abandon"+shardPath(s.ShardName), nil, nil)
		if e, ok := errors.AsType[*cli.APIError](err); ok && e.Code == "not_stranded" {
			continue // a replica has returned in the meantime
		} else if err != nil {
			return cli.WithOp(fmt.Sprintf("abandon partition %d of %s", s.Shard, cli.NameOf(s.ShardName)), err)
		}
		abandoned++
	}
	a.Warnf(reusedOffsetsWarning)
	a.Infof("abandoned %s", units.CountNoun(abandoned, "partition"))
	return nil
}

func replicationHeader() []string { return shardHeader("LEADER", "COPIES", "LAG", "PROBLEM") }

func replicationCells(r *apitypes.Replication) []string {
	var lag int64
	for _, d := range r.Details {
		lag = max(lag, d.LagRecords)
	}
	return shardCells(r.ShardName, cli.OrDash(r.Leader), strconv.Itoa(r.Current)+" of "+strconv.Itoa(r.Desired),
		strconv.FormatInt(lag, 10), cli.OrDash(describeProblems(r)))
}

// describeProblems returns the reason why a shard is offline, if it is, and the main problem of each replica.
func describeProblems(r *apitypes.Replication) string {
	var parts []string
	if r.Offline != "" {
		parts = append(parts, "OFFLINE ("+strings.ReplaceAll(r.Offline, "_", " ")+")")
	}
	seen := map[string]bool{}
	add := func(problem string, nodes ...string) {
		for _, node := range nodes {
			if problem != "" && !seen[node] {
				seen[node], parts = true, append(parts, node+": "+problem)
			}
		}
	}
	add("unavailable", r.Unavailable...)
	for _, d := range r.Details {
		add(d.Problem, d.Node)
	}
	add("copying", r.Restoring...)
	add("recovering", r.Recovering...)
	add("lagging", r.Lagging...)
	if r.FormerConsistency != "" {
		parts = append(parts, "consistency is still "+strings.ToLower(r.FormerConsistency))
	}
	return strings.Join(parts, "; ")
}
