package tenantcmd

import (
	"context"
	"net/http"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func (a *app) namespaceCommand() *cobra.Command {
	return cli.ParentCommand("namespace", "List, create and delete namespaces", []string{"namespaces", "ns"},
		a.namespaceListCommand(), a.namespaceCreateCommand(), a.namespaceRemoveCommand())
}

func (a *app) completeNamespaces() cobra.CompletionFunc {
	return a.CompleteFrom(cli.NamespacesPath, "namespace", true)
}

func (a *app) namespaceListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List the namespaces you can manage", Args: cli.NoArgs,
		Example: "  felixctl namespace ls",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
			header := []string{"NAMESPACE", "DISPLAY NAME"}
			return cli.PrintList(a.App, header, cli.ListItems[apitypes.Namespace](ctx, c, cli.NamespacesPath(c), nil),
				func(n *apitypes.Namespace) []string {
					return []string{n.Namespace, cli.OrDash(n.DisplayName)}
				})
		}),
	}
}

func (a *app) namespaceCreateCommand() *cobra.Command {
	var display string
	create := &cobra.Command{
		Use: "create NAME", Short: "Create a namespace", Args: cli.ExactArgs(1),
		Example: "  felixctl namespace create shop",
	}
	create.Flags().StringVar(&display, "display-name", "", "human-readable name")
	create.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		var n apitypes.Namespace
		if err := c.Do(ctx, http.MethodPost, cli.NamespacesPath(c),
			apitypes.NamespaceRequest{Namespace: args[0], DisplayName: display}, &n); err != nil {
			return cli.WithOp("create namespace "+args[0], err)
		}
		return a.PrintDone(n, "created namespace %s", n.Namespace)
	})
	return create
}

func (a *app) namespaceRemoveCommand() *cobra.Command {
	r := cli.DeleteSpec{
		Kind: "namespace", HasData: true,
		Path: func(c *cli.ControlClient, name string) string { return c.TenantPath("namespaces", name) },
	}
	return &cobra.Command{
		Use: "rm NAME...", Aliases: []string{"remove", "delete"}, Short: "Delete namespaces and all their contents",
		Args:              cli.OneToNArgs(0),
		Long:              "Delete namespaces and all their contents. Nothing is deleted if any namespace does not exist.",
		ValidArgsFunction: a.completeNamespaces(), RunE: r.Run(a.App), Example: "  felixctl namespace rm shop --yes",
	}
}
