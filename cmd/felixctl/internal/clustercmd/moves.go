package clustercmd

import (
	"context"
	"net/http"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/units"
)

// shardArgs validates the arguments TENANT [NAMESPACE] NAME SHARD, followed by extra more.
func shardArgs(extra int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if n := len(args) - extra; n < 3 || n > 4 || slices.Contains(args, "") {
			return cli.UsageErrorf("usage: %s", cmd.UseLine())
		}
		return nil
	}
}

// parseShard converts the arguments TENANT [NAMESPACE] NAME SHARD. NAMESPACE has the effect of --namespace.
func parseShard(
	ctx context.Context, c *cli.ControlClient, args []string, cache bool,
) (s apitypes.ShardName, err error) {
	if len(args) == 3 {
		args = []string{args[0], ids.DefaultNamespace, args[1], args[2]}
	}
	s = apitypes.ShardName{TenantID: args[0], Namespace: args[1], Stream: args[2], Kind: "cache"}
	if s.Shard, err = strconv.Atoi(args[3]); err != nil {
		return s, cli.UsageErrorf("invalid partition %q: must be a number", args[3])
	}
	if cache {
		return s, nil
	}
	name, err := cli.ParseStream(s.Namespace, s.Stream)
	if s.TenantID == c.Tenant && s.Namespace == c.App.Namespace { // the streams of other tenants are not visible
		name, err = c.App.ResolveStream(ctx, s.Stream)
	}
	s.Kind, s.Namespace, s.Stream = "stream", name.Namespace, name.Stream
	return s, err
}

// shardPath returns the end of a URL that identifies s.
func shardPath(s apitypes.ShardName) string {
	path := cli.JoinPath(s.TenantID, s.Namespace, s.Stream, strconv.Itoa(s.Shard))
	if s.Kind == "cache" {
		path += "?kind=cache"
	}
	return path
}

func (a *app) placementMoveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "move TENANT [NAMESPACE] NAME PARTITION NODE", Short: "Move a partition to a broker", Args: shardArgs(1),
		Long: `Make NODE the leader of a partition. If it has no replica, it replaces the leader's. Later rebalances leave the
partition where it is. An in-memory partition loses its contents.`,
		Example: "  felixctl placement move default shop.orders 3 node-4",
	}
	flags, cache := addMoveFlags(cmd), cmd.Flags().Bool("cache", false, "NAME is a cache")
	force := cmd.Flags().Bool("force", false, "move it even if that takes the disk of NODE above 90%")
	source := cmd.Flags().String("from", "", "replace the replica on this `node` instead of the leader's")
	cmd.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		s, err := parseShard(ctx, c, args[:len(args)-1], *cache)
		if err != nil {
			return err
		}
		req := apitypes.MoveRequest{
			TenantID: s.TenantID, Namespace: s.Namespace, Stream: s.Stream, Shard: new(int64(s.Shard)), Kind: &s.Kind,
			Destination: args[len(args)-1], Source: *source, DryRun: flags.dryRun, Force: *force,
		}
		var res apitypes.MoveResult
		if err := c.Do(ctx, http.MethodPost, cli.JoinPath("v1", "shard-moves"), req, &res); err != nil {
			return cli.WithOp("move partition", err)
		}
		if res.ZonesAfter < res.ZonesBefore {
			a.Warnf("the move reduces the partition's zones from %d to %d", res.ZonesBefore, res.ZonesAfter)
		}
		state := "is moving"
		if flags.dryRun {
			state = "would move"
		} else if flags.wait {
			if err := a.followMove(ctx, c, s, req.Destination); err != nil {
				return err
			}
			state = "has moved"
		}
		return a.PrintDone(res, "partition %d of %s %s to %s", s.Shard, cli.NameOf(s),
			state, plannedReplicas(&res.Assignment))
	})
	return cmd
}

func plannedReplicas(s *apitypes.Assignment) string {
	if len(s.Target) > 0 {
		return cli.JoinCommas(s.Target)
	}
	return cli.JoinCommas(s.Replicas)
}

// followMove waits until s has a replica on the destination, and is led by it if it is the preferred leader.
func (a *app) followMove(ctx context.Context, c *cli.ControlClient, s apitypes.ShardName, destination string) error {
	return a.followMoves(ctx, c, func(v *apitypes.Moves) (progress, error) {
		v.Waiting, v.Items = 0, slices.DeleteFunc(v.Items, func(m apitypes.Move) bool { return m.ShardName != s })
		if len(v.Items) > 0 {
			return progressOf(v), nil
		}
		query := cli.FilterQuery("internal", "true")
		for now, err := range cli.ListItems[apitypes.Assignment](ctx, c, cli.ShardsPath(c), query) {
			switch {
			case err != nil:
				return progress{}, err
			case now.ShardName != s || !slices.Contains(slices.Concat(now.Replicas, now.Target), destination):
			case len(now.Target) > 0 || now.Replicas[0] == destination && now.Leader != destination:
				return progress{1, "handing over"}, nil
			default:
				return progress{}, nil
			}
		}
		return progress{}, cli.RejectedErrorf("the move was cancelled, or its destination failed")
	})
}

func (a *app) placementCancelCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "cancel TENANT [NAMESPACE] NAME PARTITION", Short: "Cancel a move and restore the original replicas",
		Long: `Cancel a move and restore the partition's original replicas. A drain or a lost node starts the move again,
unless placement is paused.`,
		Args: shardArgs(0), Example: "  felixctl placement cancel default shop.orders 3",
	}
	cache := cmd.Flags().Bool("cache", false, "NAME is a cache")
	cmd.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		s, err := parseShard(ctx, c, args, *cache)
		if err != nil {
			return err
		}
		var res apitypes.MoveResult
		path := "/v1/shard-moves" + shardPath(s)
		if err := c.Do(ctx, http.MethodDelete, path, nil, &res); err != nil {
			return cli.WithOp("cancel move", err)
		}
		return a.PrintDone(res, "partition %d of %s returns to %s", s.Shard, cli.NameOf(s),
			plannedReplicas(&res.Assignment))
	})
	return cmd
}

func setThrottle(ctx context.Context, c *cli.ControlClient, t *apitypes.ThrottleRequest) error {
	return cli.WithOp("throttle moves", c.Do(ctx, http.MethodPost, cli.JoinPath("v1", "placement", "throttle"), t, t))
}

func (a *app) placementThrottleCommand() *cobra.Command {
	return &cobra.Command{
		Use: "throttle RATE", Short: "Limit the rate at which each broker copies to new replicas and replaced disks",
		Args: cli.ExactArgs(1), Example: "  felixctl placement throttle 50MiB\n  felixctl placement throttle default",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
			rate, err := units.ByteRate.ParseLimit(args[0], units.Words{"default": 0})
			if err != nil {
				return cli.UsageErrorf("%w", err)
			}
			t := apitypes.ThrottleRequest{BytesPerSecond: &rate}
			if err := setThrottle(ctx, c, &t); err != nil {
				return err
			}
			if rate == 0 {
				return a.PrintDone(t, "each broker uses its shard_move_bytes_per_sec setting")
			}
			return a.PrintDone(t, "each broker copies at most %s per second", units.ByteRate.Describe(rate))
		}),
	}
}
