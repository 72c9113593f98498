package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/units"
)

const dryRunQuery = "?dry_run=true"

// moveFlags are the flags of the commands that move shards.
type moveFlags struct{ dryRun, wait bool }

func addMoveFlags(cmd *cobra.Command) *moveFlags {
	f := new(moveFlags)
	cmd.Flags().BoolVar(&f.dryRun, "dry-run", false, "show the planned moves and change nothing")
	cmd.Flags().BoolVar(&f.wait, "wait", true, "show progress until the moves are complete")
	return f
}

func nodePath(name string) string { return cli.JoinPath("v1", "nodes", name) }

func (a *app) printForecast(f *apitypes.Forecast) error {
	rows := make([][]string, len(f.Moves))
	for i, m := range f.Moves {
		rows[i] = shardCells(m.ShardName, cli.JoinCommas(m.From), cli.JoinCommas(m.To), m.Reason)
	}
	defer a.Infof("dry run: %s would move%s", units.CountNoun(f.Total, "partition"), inMemoryNote(f))
	return a.PrintResult(f, shardHeader("FROM", "TO", "REASON"), rows)
}

func inMemoryNote(f *apitypes.Forecast) string {
	if f.InMemory == 0 {
		return ""
	}
	return ", discarding the contents of " + units.CountNoun(f.InMemory, "in-memory partition")
}

func (a *app) nodeAddCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "add NODE", Short: "Wait for a broker to join, and move its share of the partitions to it",
		Args: cli.ExactArgs(1),
		Long: `Wait until a broker has started and joined the cluster, and move its share of the replicas and leaders to it.
A dry run works before the broker exists.`,
		Example: "  felixctl node add node-4\n  felixctl node add node-4 --dry-run --zone b",
	}
	flags, zone := addMoveFlags(cmd), cmd.Flags().String("zone", "", "with --dry-run, the zone that the broker will have")
	cmd.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		if !flags.dryRun {
			if *zone != "" {
				return cli.UsageErrorf("--zone requires --dry-run: a broker's zone is one of its settings")
			}
			if err := a.awaitNode(ctx, c, args[0]); err != nil {
				return err
			}
		}
		return a.fillNode(ctx, c, flags, args[0], *zone)
	})
	return cmd
}

func (a *app) awaitNode(ctx context.Context, c *cli.ControlClient, name string) error {
	line := a.NewStatusLine()
	defer line.Close()
	for {
		var n apitypes.PlacedNode
		err := c.Do(ctx, http.MethodGet, nodePath(name), nil, &n)
		if n.Placement.Routable || err != nil && cli.ExitStatusOf(err) != cli.ExitNotFound {
			return err
		}
		line.Set("waiting for node " + name + " to start and join the cluster")
		if err := awaitNextPoll(ctx); err != nil {
			return err
		}
	}
}

func (a *app) nodeUndrainCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "undrain NODE", Short: "End a drain, and move partitions back to the broker", Args: cli.ExactArgs(1),
		ValidArgsFunction: a.completeNodes(), Example: "  felixctl node undrain node-3",
	}
	flags := addMoveFlags(cmd)
	cmd.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		if err := c.Do(ctx, http.MethodGet, nodePath(args[0]), nil, nil); err != nil {
			return cli.LookupError("node", args[0], err)
		}
		return a.fillNode(ctx, c, flags, args[0], "")
	})
	return cmd
}

// fillNode ends a broker's drain, if it has one, and rebalances.
func (a *app) fillNode(ctx context.Context, c *cli.ControlClient, flags *moveFlags, name, zone string) error {
	if flags.dryRun {
		return a.rebalance(ctx, c, flags, apitypes.RebalanceRequest{NewNode: name, Zone: zone})
	}
	if err := c.Do(ctx, http.MethodPatch, nodePath(name), apitypes.NodeUpdate{Lifecycle: lifecycleLive}, nil); err != nil {
		return cli.LookupError("node", name, err)
	}
	return a.rebalance(ctx, c, flags, apitypes.RebalanceRequest{})
}

func (a *app) placementRebalanceCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "rebalance", Short: "Spread replicas and leaders evenly over the brokers", Args: cli.NoArgs,
		Example: "  felixctl placement rebalance --dry-run",
	}
	flags, unpin := addMoveFlags(cmd), cmd.Flags().Bool("unpin", false, "also move partitions that were placed by hand")
	cmd.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
		return a.rebalance(ctx, c, flags, apitypes.RebalanceRequest{Unpin: *unpin})
	})
	return cmd
}

func (a *app) rebalance(
	ctx context.Context, c *cli.ControlClient, flags *moveFlags, req apitypes.RebalanceRequest,
) error {
	var f apitypes.Forecast
	req.DryRun = flags.dryRun
	switch err := c.Do(ctx, http.MethodPost, cli.JoinPath("v1", "placement", "rebalance"), req, &f); {
	case err != nil:
		return cli.WithOp("rebalance", err)
	case flags.dryRun:
		if len(f.Spared) > 0 {
			a.Warnf("%s", sparedNote(&f))
		}
		return a.printForecast(&f)
	case !flags.wait:
		return a.PrintDone(f, "the rebalance has started")
	}
	if err := a.followAllMoves(ctx, c); err != nil {
		return err
	}
	var rest apitypes.Forecast
	err := c.Do(ctx, http.MethodPost, cli.JoinPath("v1", "placement", "rebalance"),
		apitypes.RebalanceRequest{DryRun: true}, &rest)
	if err == nil && len(rest.Spared) > 0 {
		return a.PrintDone(f, "the rebalance has ended, but %s", sparedNote(&rest))
	}
	if err == nil && rest.Waiting > 0 {
		return a.PrintDone(f, "the rebalance has ended, but %s", rest.UnplaceableNote())
	}
	if err == nil && rest.Total > 0 {
		return a.PrintDone(f, "the rebalance has ended, but spared nodes that were short of disk space; "+
			"run felixctl placement rebalance once they have enough")
	}
	return a.PrintDone(f, "the cluster is balanced; the last leaderships change within a few seconds")
}

func sparedNote(f *apitypes.Forecast) string {
	return "a disk above 80% gets no replicas from a rebalance; " + cli.JoinCommas(f.Spared) +
		" will get more once there is space"
}

func (a *app) nodeDrainCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "drain NODE", Short: "Move all partitions off a broker", Args: cli.ExactArgs(1),
		Long: `Move all partitions off a broker, which keeps running. It receives no partitions until
"felixctl node undrain", even after a restart. In-memory partitions lose their contents, which requires confirmation.`,
		ValidArgsFunction: a.completeNodes(), Example: "  felixctl node drain node-3 --dry-run\n  felixctl node drain node-3",
	}
	flags := addMoveFlags(cmd)
	force := cmd.Flags().Bool("force", false,
		"drain even if some replicas fit nowhere; their leaders move now, and they follow when there is space")
	cmd.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		name := args[0]
		change, err := previewDrain(ctx, c, name, http.MethodPost, "/drain")
		if err != nil {
			return err
		}
		if change.Unplaceable > 0 {
			note := fmt.Sprintf("without node %s, %s", name, change.UnplaceableNote())
			if !*force {
				return cli.RejectedErrorf("%s: add a node first, or pass --force to move its leaders and what fits", note)
			}
			a.Warnf("%s; they stay on it for now", note)
			flags.wait = false // the drain would not end
		}
		switch {
		case flags.dryRun:
			return a.printForecast(&change.Forecast)
		case change.InMemory > 0:
			if err := a.Confirm("drain node " + cli.EscapeUnprintable(name) + inMemoryNote(&change.Forecast)); err != nil {
				return err
			}
		}
		n, err := a.drain(ctx, c, name, flags.wait)
		if err != nil {
			return err
		}
		if !flags.wait {
			return a.PrintDone(n, "node %s is draining", name)
		}
		return a.PrintDone(n, "node %s is drained", name)
	})
	return cmd
}

// previewDrain sends the dry run of a drain or removal.
func previewDrain(
	ctx context.Context, c *cli.ControlClient, name, method, suffix string,
) (*apitypes.NodeChange, error) {
	change := new(apitypes.NodeChange)
	if err := c.Do(ctx, method, nodePath(name)+suffix+dryRunQuery, nil, change); err != nil {
		return nil, cli.LookupError("node", name, err)
	}
	return change, nil
}

func (a *app) drain(
	ctx context.Context, c *cli.ControlClient, name string, wait bool,
) (n apitypes.PlacedNode, err error) {
	if err := c.Do(ctx, http.MethodPost, nodePath(name)+"/drain", nil, &n); err != nil || !wait {
		return n, cli.LookupError("node", name, err)
	}
	err = a.followMoves(ctx, c, func(v *apitypes.Moves) (progress, error) {
		n = apitypes.PlacedNode{}
		if err := c.Do(ctx, http.MethodGet, nodePath(name), nil, &n); err != nil {
			return progress{}, err
		}
		if n.Placement.Remaining == nil {
			return progress{}, cli.RejectedErrorf("the drain of node %s was cancelled", name)
		}
		return progress{*n.Placement.Remaining, progressOf(v).note}, nil
	})
	return n, err
}

func (a *app) nodeRemoveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "rm NODE", Aliases: []string{"remove"}, Short: "Remove a broker from the cluster", Args: cli.ExactArgs(1),
		Long: `Remove a broker, and its controller if it has one. A running broker is drained first, even with --wait=false,
and then exits. The replicas of a broker that is down are rebuilt on the others, if there are enough.
A removed node can return only with a new certificate and an empty data directory.`,
		ValidArgsFunction: a.completeNodes(), Example: "  felixctl node rm node-3 --yes",
	}
	flags := addMoveFlags(cmd)
	cmd.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		name := args[0]
		change, err := previewDrain(ctx, c, name, http.MethodDelete, "")
		if err != nil {
			return err
		}
		if change.Unplaceable > 0 && change.Placement.Routable { // its drain could not finish
			return cli.RejectedErrorf("without node %s, %s: add a node first", name, change.UnplaceableNote())
		}
		for _, warning := range change.Warnings {
			a.Warnf("%s", warning)
		}
		if flags.dryRun {
			return a.printForecast(&change.Forecast)
		}
		if err := a.Confirm("remove node " + cli.EscapeUnprintable(name) + inMemoryNote(&change.Forecast)); err != nil {
			return err
		}
		if err := a.removeNode(ctx, c, name, change, flags.wait); err != nil {
			return cli.WithOp("remove node "+name, err)
		}
		var out cli.Results[cli.DeleteResult]
		out.Add(cli.DeleteResult{Name: name, Deleted: true}, "deleted", nil, name)
		return out.Print(a.App, "NAME")
	})
	return cmd
}

func (a *app) nodeRevokeCommand() *cobra.Command {
	return &cobra.Command{
		Use: "revoke NODE", Short: "Revoke a node's peer certificates after its key has leaked", Args: cli.ExactArgs(1),
		Long: `Revoke all peer certificates that a node has received so far. The node is disconnected as if it had failed, and
needs a new certificate from "felix init" to return. "felixctl node rm" includes this step.`,
		ValidArgsFunction: a.completeNodes(), Example: "  felixctl node revoke node-4 --yes",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
			name := args[0]
			if err := a.Confirm("revoke the certificates of node " + cli.EscapeUnprintable(name)); err != nil {
				return err
			}
			if err := c.Do(ctx, http.MethodPost, nodePath(name)+"/revoke", nil, nil); err != nil {
				return err
			}
			return a.PrintDone(map[string]string{"node_id": name}, "the certificates of node %s are revoked", name)
		}),
	}
}

func (a *app) removeNode(
	ctx context.Context, c *cli.ControlClient, name string, preview *apitypes.NodeChange, wait bool,
) error {
	running := preview.Placement.Routable
	if running {
		if _, err := a.drain(ctx, c, name, true); err != nil {
			return err
		}
	}
	path := fmt.Sprintf("%s?unplaceable=%d", nodePath(name), preview.Unplaceable)
	if err := c.Do(ctx, http.MethodDelete, path, nil, nil); err != nil {
		return err
	}
	if running && !wait {
		return nil // the cluster removes the controller once the process has exited
	}
	if err := removeStoppedController(ctx, c, name); err != nil {
		a.Warnf("node %s may still be a controller; check with felixctl controller ls: %v", name, err)
	}
	if running || !wait {
		return nil
	}
	return a.followAllMoves(ctx, c)
}

// removeStoppedController removes a controller, if it exists. It retries while the process is shutting down.
func removeStoppedController(ctx context.Context, c *cli.ControlClient, name string) error {
	for start, unanswered := time.Now(), 0; ; {
		c.ChooseAgain() // the node that has served the requests so far may be the one that is stopping
		err := c.Do(ctx, http.MethodDelete, cli.JoinPath("v1", "controllers", name), nil, nil)
		if err == nil || cli.ExitStatusOf(err) == cli.ExitNotFound {
			return nil
		}
		if _, responded := errors.AsType[*cli.APIError](err); !responded {
			unanswered++ // that node may drop one request when it exits
		}
		if unanswered > 1 || time.Since(start) > progressPatience || awaitNextPoll(ctx) != nil {
			return err
		}
	}
}
