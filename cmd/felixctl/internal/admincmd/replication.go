package admincmd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

const reusedOffsetsWarning = "new records reuse the lost offsets, so a consumer group that had read further would " +
	"skip them: run felixctl group reset-offsets before the producers resume"

func (a *app) placementAbandonCommand() *cobra.Command {
	var cache, all, dryRun bool
	abandon := &cobra.Command{
		Use:   "abandon {TENANT [NAMESPACE] NAME PARTITION | --all}",
		Short: "Bring offline partitions back by giving up lost records",
		Long: `Bring an offline partition back with the furthest log of its live replicas, or with an empty log if it
has none.
It permanently loses the acknowledged records that exist only on other replicas or in replaced data directories.
The command changes nothing without --yes.

--all selects every partition that cannot return without this command, including those that store consumer groups and
transactions. It first lists them with the replicas that each would keep and lose.`,
		Example: "  felixctl placement abandon default shop.orders 3 --yes\n" +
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
	abandon.Flags().BoolVar(&dryRun, "dry-run", false, "with --all, only list what would be lost")
	abandon.RunE = a.withControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		yes, _ := abandon.Flags().GetBool("yes")
		switch {
		case all && cache, dryRun && !all:
			return cli.UsageErrorf("--dry-run requires --all, and --cache excludes it")
		case all:
			return a.abandonAll(ctx, c, yes, dryRun)
		case !yes:
			return cli.UsageErrorf("abandoning a partition loses records: confirm with --yes")
		}
		shard, err := parseShard(ctx, c, args, cache)
		if err != nil {
			return err
		}
		s, err := abandonShard(ctx, c, shard)
		if err != nil {
			return cli.WithOp("abandon partition", err)
		}
		a.Warnf(reusedOffsetsWarning)
		return a.PrintDone(s, "node %s now leads partition %d of %s", s.Leader, s.Shard, cli.NameOf(s.ShardName))
	})
	return abandon
}

func abandonShard(ctx context.Context, c *cli.ControlClient, shard apitypes.ShardName) (apitypes.Assignment, error) {
	var s apitypes.Assignment
	err := c.Do(ctx, http.MethodPost, "/v1/placement/abandon"+shardPath(shard), nil, &s)
	return s, err
}

// abandonAll prints the shards that can be abandoned, and then abandons exactly those.
func (a *app) abandonAll(ctx context.Context, c *cli.ControlClient, yes, dryRun bool) error {
	shards, rows := []apitypes.Abandonment{}, [][]string{}
	for s, err := range cli.ListItems[apitypes.Abandonment](ctx, c, cli.JoinPath("v1", "placement", "abandon"), nil) {
		if err != nil {
			return cli.WithOp("list offline partitions", err)
		}
		loses := "up to all records"
		if len(s.Kept) > 0 {
			loses = "records that are only on " + cli.JoinCommas(s.Lost)
		}
		if s.TieredEnd > 0 {
			loses += fmt.Sprintf(" from offset %d on", s.TieredEnd)
		}
		shards = append(shards, s)
		rows = append(rows, shardCells(s.ShardName, cli.OrDash(cli.JoinCommas(s.Kept)), loses))
	}
	if err := a.PrintResult(shards, shardHeader("KEEPS", "LOSES"), rows); err != nil || dryRun || len(shards) == 0 {
		return err
	}
	if !yes {
		return cli.UsageErrorf("abandoning these partitions loses records: confirm with --yes")
	}
	abandoned := 0
	for _, s := range shards {
		_, err := abandonShard(ctx, c, s.ShardName)
		if e, ok := errors.AsType[*cli.APIError](err); ok && e.Code == "not_stranded" {
			continue // a replica has returned in the meantime
		} else if err != nil {
			return cli.WithOp(fmt.Sprintf("abandon partition %d of %s", s.Shard, cli.NameOf(s.ShardName)), err)
		}
		abandoned++
	}
	a.Warnf(reusedOffsetsWarning)
	a.Infof("abandoned %s", cli.CountNoun(abandoned, "partition"))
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
