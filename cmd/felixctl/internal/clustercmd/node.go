package clustercmd

import (
	"context"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

const lifecycleLive = "live"

func nodesPath(*cli.ControlClient) string { return cli.JoinPath("v1", "nodes") }

func (a *app) nodeCommand() *cobra.Command {
	return cli.ParentCommand("node", "List, add, drain and remove brokers", []string{"nodes"},
		a.nodeListCommand(), a.nodeInfoCommand(), a.nodeAddCommand(), a.nodeDrainCommand(), a.nodeUndrainCommand(),
		a.nodeRevokeCommand(), a.nodeRemoveCommand(), a.nodeAdvertiseCommand())
}

func (a *app) nodeAdvertiseCommand() *cobra.Command {
	return &cobra.Command{
		Use: "advertise ADDRESS", Short: "Tell a development container its Kafka address on the host", Args: cli.ExactArgs(1),
		Long: `Change the address that a development container gives to Kafka clients, until the container stops. Use it if
the host's port is chosen at random, as by Testcontainers. ADDRESS is HOST:PORT if there is one listener, or has the
form of KAFKA_ADVERTISED_LISTENERS. The host 0.0.0.0 stands for 127.0.0.1. Other nodes reject this command.

Run it before the first client. Like a restart, a new address empties in-memory topics and caches, and ends the claims
on jobs.`,
		Example: "  docker exec felix felixctl node advertise 127.0.0.1:32768",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
			req := apitypes.AdvertisedListeners{Listeners: args[0]}
			if err := c.Do(ctx, http.MethodPut, cli.JoinPath("v1", "system", "advertised-listeners"), req, nil); err != nil {
				return err
			}
			return a.PrintDone(req, "Kafka clients are now sent to %s", cli.EscapeUnprintable(args[0]))
		}),
	}
}

// completeNodes returns a shell completion function for node IDs.
func (a *app) completeNodes() cobra.CompletionFunc {
	return func(cmd *cobra.Command, given []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if len(given) > 0 || a.ResolveSettings(cmd) != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		c, err := a.NewControlClient()
		if err != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		defer c.Close()
		var out []string
		for n, err := range cli.ListItems[apitypes.PlacedNode](cmd.Context(), c, nodesPath(c), nil) {
			if err == nil && strings.HasPrefix(n.Node.NodeID, prefix) {
				out = append(out, n.Node.NodeID)
			}
		}
		return out, cobra.ShellCompDirectiveNoFileComp
	}
}

func (a *app) nodeListCommand() *cobra.Command {
	var lifecycle string
	var labels []string
	list := &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List nodes", Args: cli.NoArgs,
		Example: "  felixctl node ls --lifecycle live",
	}
	list.Flags().StringVar(&lifecycle, "lifecycle", "", "list only nodes in this state: live, draining, down or left")
	list.Flags().StringArrayVar(&labels, "label", nil, "list only nodes with this `key=value` label (repeatable)")
	lifecycles := []string{lifecycleLive, "draining", "down", "left"}
	cli.CompleteFlag(list, "lifecycle", lifecycles...)
	list.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
		query := url.Values{}
		if lifecycle != "" {
			query.Set("lifecycle", lifecycle)
		}
		if len(labels) > 0 {
			query["label"] = labels
		}
		disks := map[string]apitypes.NodeHealth{}
		if !a.WantsJSON() {
			var report apitypes.ReplicationPage
			// The list is useful without the disks, and reports any lack of access itself.
			_ = c.Do(ctx, http.MethodGet, "/v1/placement/replication?limit=1", nil, &report)
			for _, n := range report.Nodes {
				disks[n.NodeID] = n
			}
		}
		header := []string{"NODE", "BROKER", "LIFECYCLE", "ZONE", "NATIVE", "KAFKA", "DISK", "ELIGIBLE", "REASONS"}
		return cli.PrintList(a.App, header, cli.ListItems[apitypes.PlacedNode](ctx, c, nodesPath(c), query),
			func(n *apitypes.PlacedNode) []string {
				spec := &n.Node.Spec
				return []string{
					n.Node.NodeID, strconv.Itoa(int(n.Node.BrokerID)), n.Node.Status.Lifecycle, cli.OrDash(spec.Zone),
					cli.OrDash(spec.ClientAddr), cli.OrDash(spec.KafkaAddr), diskCell(disks[n.Node.NodeID]),
					cli.YesNo(n.Placement.Eligible), cli.OrDash(strings.Join(n.Placement.Reasons, ", ")),
				}
			})
	})
	return list
}

func (a *app) nodeInfoCommand() *cobra.Command {
	return &cobra.Command{
		Use: "info NODE", Aliases: []string{"show"}, Short: "Show a node", Args: cli.ExactArgs(1),
		ValidArgsFunction: a.completeNodes(),
		Example:           "  felixctl node info node-1",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
			var n apitypes.PlacedNode
			if err := c.Do(ctx, http.MethodGet, cli.JoinPath("v1", "nodes", args[0]), nil, &n); err != nil {
				return cli.LookupError("node", args[0], err)
			}
			return a.PrintObject(n, nodeFields(n))
		}),
	}
}

func nodeFields(n apitypes.PlacedNode) [][]string {
	spec := &n.Node.Spec
	var labels []string
	for _, k := range slices.Sorted(maps.Keys(spec.Labels)) {
		labels = append(labels, k+"="+spec.Labels[k])
	}
	return [][]string{
		{"node", n.Node.NodeID},
		{"broker", strconv.Itoa(int(n.Node.BrokerID))},
		{"lifecycle", n.Node.Status.Lifecycle},
		{"incarnation", cli.JoinCommas([]uint64{n.Node.Status.Incarnation})},
		{"zone", cli.OrDash(spec.Zone)},
		{"native", cli.OrDash(spec.ClientAddr)},
		{"kafka", cli.OrDash(spec.KafkaAddr)},
		{"peer", cli.OrDash(spec.AdvertiseAddr)},
		{"labels", cli.OrDash(strings.Join(labels, ", "))},
		{"features", cli.OrDash(strings.Join(n.Node.Status.Features, ", "))},
		{"eligible", cli.YesNo(n.Placement.Eligible)},
		{"routable", cli.YesNo(n.Placement.Routable)},
		{"reasons", cli.OrDash(strings.Join(n.Placement.Reasons, ", "))},
	}
}
