package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/units"
)

// shardCells returns the table cells that identify a shard, followed by more.
func shardCells(s apitypes.ShardName, more ...string) []string {
	return append([]string{s.TenantID, s.Namespace, cli.KindName(s.Kind), cli.NameOf(s), strconv.Itoa(s.Shard)}, more...)
}

// shardHeader returns the table header that matches shardCells, followed by more.
func shardHeader(more ...string) []string {
	return append([]string{"TENANT", "NAMESPACE", "KIND", "NAME", "PARTITION"}, more...)
}

func (a *app) placementCommand() *cobra.Command {
	return cli.ParentCommand("placement", "Inspect and control partition placement", nil,
		a.placementPlanCommand(), a.placementReplicationCommand(), a.placementMovesCommand(), a.placementAbandonCommand(),
		a.placementMoveCommand(), a.placementCancelCommand(), a.placementThrottleCommand(), a.placementRebalanceCommand(),
		a.placementSwitchCommand("pause", "Stop starting partition moves; moves in progress continue", true),
		a.placementSwitchCommand("resume", "Allow partition moves to start and continue", false))
}

func (a *app) placementPlanCommand() *cobra.Command {
	return &cobra.Command{
		Use: "plan", Short: "List planned placement actions and partitions that cannot be placed", Args: cli.NoArgs,
		Example: "  felixctl placement plan",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
			header := shardHeader("ACTION", "REASON")
			return cli.PrintList(a.App, header,
				cli.ListItems[apitypes.PlanEntry](ctx, c, cli.JoinPath("v1", "placement", "plan"), nil),
				func(p *apitypes.PlanEntry) []string {
					return shardCells(p.ShardName, p.Action, p.Reason)
				})
		}),
	}
}

// listReplication iterates over the replication status of all shards, or only the under-replicated ones if onlyUnder is
// set.
func listReplication(ctx context.Context, c *cli.ControlClient, onlyUnder bool) iter.Seq2[apitypes.Replication, error] {
	query := url.Values{}
	if onlyUnder {
		query.Set("under_replicated", "true")
	}
	return cli.ListItems[apitypes.Replication](ctx, c, cli.JoinPath("v1", "placement", "replication"), query)
}

func (a *app) placementReplicationCommand() *cobra.Command {
	var under bool
	replication := &cobra.Command{
		Use: "replication", Short: "List the current and desired replica count of each partition", Args: cli.NoArgs,
		Example: "  felixctl placement replication --under-replicated",
	}
	replication.Flags().BoolVar(&under, "under-replicated", false, "list only under-replicated partitions")
	replication.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
		return cli.PrintList(a.App, replicationHeader(), listReplication(ctx, c, under), replicationCells)
	})
	return replication
}

func listMoves(ctx context.Context, c *cli.ControlClient) (v apitypes.Moves, err error) {
	v.Items = []apitypes.Move{}
	return v, c.Do(ctx, http.MethodGet, cli.JoinPath("v1", "shard-moves"), nil, &v)
}

func (a *app) placementMovesCommand() *cobra.Command {
	return &cobra.Command{
		Use: "moves", Short: "List partition moves in progress and show whether placement is paused", Args: cli.NoArgs,
		Example: "  felixctl placement moves",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
			v, err := listMoves(ctx, c)
			if err != nil {
				return err
			}
			rows := make([][]string, len(v.Items))
			for i, m := range v.Items {
				leaving := slices.DeleteFunc(slices.Clone(m.Origin), func(node string) bool {
					return slices.Contains(m.Target, node)
				})
				from := cmp.Or(strings.Join(leaving, ","), m.Leader)
				rows[i] = shardCells(m.ShardName, from, m.Destination, m.Step, cli.PtrOrDash(m.LagRecords),
					cli.OrDash(m.Reason), cli.OrDash(m.Problem))
			}
			if v.Waiting > 0 {
				a.Infof("waiting to start: %s; see felixctl placement plan", units.CountNoun(v.Waiting, "move"))
			}
			if v.BytesPerSecond > 0 {
				a.Infof("each broker copies at most %s per second", units.ByteRate.Describe(v.BytesPerSecond))
			}
			if v.Paused || v.CopiesPaused {
				a.Infof("placement is paused; to continue, run felixctl placement resume")
			}
			return a.PrintResult(v, shardHeader("FROM", "TO", "STEP", "LAG", "REASON", "PROBLEM"), rows)
		}),
	}
}

// placementSwitchCommand returns the "placement pause" or "placement resume" command. paused is the expected resulting
// state.
func (a *app) placementSwitchCommand(name, short string, paused bool) *cobra.Command {
	var copies bool
	cmd := &cobra.Command{
		Use: name, Short: short, Args: cli.NoArgs, Example: "  felixctl placement " + name,
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
			if copies {
				if err := setThrottle(ctx, c, &apitypes.ThrottleRequest{CopiesPaused: &copies}); err != nil {
					return err
				}
			}
			var now apitypes.Paused
			if err := c.Do(ctx, http.MethodPost, cli.JoinPath("v1", "placement", name), nil, &now); err != nil {
				return cli.WithOp(name+" placement", err)
			}
			if now.Paused != paused {
				return errors.New("the server accepted the request, but the placement state did not change")
			}
			text := "placement resumed"
			if now.Paused {
				text = "placement is paused"
			}
			return a.PrintDone(now, "%s", text)
		}),
	}
	if paused {
		cmd.Flags().BoolVar(&copies, "copies", false, "also stop copying records for the moves in progress")
	}
	return cmd
}
