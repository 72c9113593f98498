package ctl

import (
	"context"
	"fmt"
	"net/http"

	"github.com/spf13/cobra"
)

// namespaceRow is a namespace of the control API.
type namespaceRow struct {
	TenantID    string `json:"tenant_id,omitempty"`
	Namespace   string `json:"namespace"`
	DisplayName string `json:"display_name"`
}

func (a *app) namespaceCommand() *cobra.Command {
	return parentCommand("namespace", "List, create and delete namespaces", []string{"namespaces", "ns"},
		a.namespaceList(), a.namespaceCreate(), a.namespaceRemove())
}

func namespacesPath(c *controlClient) string { return c.tenantPath("namespaces") }

func (a *app) completeNamespaces() cobra.CompletionFunc {
	return a.completeFrom(namespacesPath, "namespace", true)
}

func (a *app) namespaceList() *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List the namespaces you can manage", Args: noArgs, Example: "  felixctl namespace ls",
		RunE: a.withControl(func(ctx context.Context, c *controlClient, _ []string) error {
			l := a.newListWriter("NAMESPACE", "DISPLAY NAME")
			for n, err := range listItems[namespaceRow](ctx, c, namespacesPath(c), nil) {
				if err != nil {
					return err
				}
				if err := l.add(n, n.Namespace, orDash(n.DisplayName)); err != nil {
					return err
				}
			}
			return l.finish()
		}),
	}
}

func (a *app) namespaceCreate() *cobra.Command {
	var display string
	create := &cobra.Command{Use: "create NAME", Short: "Create a namespace", Args: exactArgs(1), Example: "  felixctl namespace create shop"}
	create.Flags().StringVar(&display, "display-name", "", "human-readable name")
	create.RunE = a.withControl(func(ctx context.Context, c *controlClient, args []string) error {
		var n namespaceRow
		if err := c.do(ctx, http.MethodPost, namespacesPath(c), namespaceRow{Namespace: args[0], DisplayName: display}, &n); err != nil {
			return withOp("create namespace "+args[0], err)
		}
		return a.printDone(n, "created namespace %s", n.Namespace)
	})
	return create
}

func (a *app) namespaceRemove() *cobra.Command {
	r := deleteSpec{
		kind: "namespace", path: func(c *controlClient, name string) string { return c.tenantPath("namespaces", name) },
		describe: func(ctx context.Context, c *controlClient, name string) (string, error) {
			if err := c.do(ctx, http.MethodGet, c.tenantPath("namespaces", name), nil, nil); err != nil {
				return "", err
			}
			// Listing requires additional permissions. Without them, omit the counts.
			streams, err := countItems(ctx, c, c.tenantPath("namespaces", name, "streams"))
			if err != nil {
				return "and all its streams, records and caches", nil //nolint:nilerr // the deletion itself is allowed or not
			}
			caches, err := countItems(ctx, c, c.tenantPath("namespaces", name, "caches"))
			if err != nil {
				return fmt.Sprintf("and all data in its %s and its caches", countNoun(streams, "stream")), nil //nolint:nilerr // as above
			}
			return fmt.Sprintf("and all data in its %s and %s", countNoun(streams, "stream"), countNoun(caches, "cache")), nil
		},
	}
	return &cobra.Command{
		Use: "rm NAME...", Aliases: []string{"remove", "delete"}, Short: "Delete namespaces and all their contents", Args: oneToNArgs(0),
		Long:              "Delete namespaces and all their contents. Nothing is deleted if any namespace does not exist.",
		ValidArgsFunction: a.completeNamespaces(), RunE: r.run(a), Example: "  felixctl namespace rm shop --yes",
	}
}
