package clustercmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func (a *app) controllerCommand() *cobra.Command {
	list := &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List controllers", Args: cli.NoArgs,
		Example: "  felixctl controller ls",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
			items := cli.ListItems[apitypes.Controller](ctx, c, cli.JoinPath("v1", "controllers"), nil)
			header := []string{"NODE", "ADDRESS", "VOTER", "LEADER"}
			return cli.PrintList(a.App, header, items, func(m *apitypes.Controller) []string {
				return []string{m.NodeID, cli.OrDash(m.PeerAddr), cli.YesNo(m.Voter), cli.YesNo(m.Leader)}
			})
		}),
	}
	remove := &cobra.Command{
		Use: "rm NODE", Aliases: []string{"remove"}, Short: "Remove a stopped controller", Args: cli.ExactArgs(1),
		Example: "  felixctl controller rm node-3",
		RunE: cli.DeleteSpec{
			Kind: "controller",
			Path: func(_ *cli.ControlClient, name string) string { return cli.JoinPath("v1", "controllers", name) },
			Describe: func(context.Context, *cli.ControlClient, string) (string, error) {
				return "from the cluster", nil
			},
		}.Run(a.App),
	}
	return cli.ParentCommand("controller", "List and remove controllers", []string{"controllers"}, list, remove)
}
