package admincmd

import (
	"context"
	"errors"
	"iter"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// app adds this package's commands to the shared CLI state.
type app struct {
	*cli.App
	targetTenant string // --in-tenant
}

// Commands returns the commands that use the control API.
func Commands(shared *cli.App) []*cobra.Command {
	a := &app{App: shared}
	inNamespaces := a.WithNamespaceFlag(a.cacheCommand(), a.shardCommand())
	return cli.ForServer(cli.ControlServer,
		append(inNamespaces, a.tenantCommand(), a.namespaceCommand(), a.nodeCommand(), a.rbacCommand(), a.keyCommand(),
			a.userCommand(), a.issuerCommand(), a.quotaCommand(), a.usageCommand(), mirrorCommands{a}.parent(),
			a.placementCommand(), a.controllerCommand(), a.featuresCommand(), a.clusterCommand(), a.backupCommand())...)
}

// withControl returns a cobra RunE function that creates a control API client, calls work and closes the client.
func (a *app) withControl(
	work func(ctx context.Context, c *cli.ControlClient, args []string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c, err := a.NewControlClient()
		if err != nil {
			return err
		}
		defer c.Close()
		return work(cmd.Context(), c, args)
	}
}

// lookupError adds context to an error from fetching a resource. For a not-found error it suggests the matching ls
// command.
func lookupError(kind, name string, err error) error {
	if err == nil || cli.ExitStatusOf(err) != cli.ExitNotFound {
		return cli.WithOp(kind+" "+cli.EscapeUnprintable(name), err)
	}
	text := err.Error()
	var serverErr *cli.APIError
	if errors.As(err, &serverErr) {
		text = serverErr.Message
		if kind != "signing key" {
			text += ": see felixctl " + kind + " ls"
		}
	}
	return cli.WithMessage(cli.ExitNotFound, err, text)
}

// deleteSpec defines the rm command for one kind of resource.
type deleteSpec struct {
	kind string // such as "cache"
	path func(c *cli.ControlClient, name string) string
	// describe checks that the resource exists and returns text for the confirmation prompt, such as "and its records".
	describe func(ctx context.Context, c *cli.ControlClient, name string) (string, error)
}

// run returns a cobra RunE function that looks up all named resources, asks for confirmation and deletes them.
func (r deleteSpec) run(a *app) func(*cobra.Command, []string) error {
	return a.withControl(func(ctx context.Context, c *cli.ControlClient, names []string) error {
		names = cli.Unique(names)
		targets := make([]string, len(names))
		for i, name := range names {
			contents, err := r.describe(ctx, c, name)
			if err != nil {
				if len(names) > 1 {
					a.Infof("nothing was deleted")
				}
				return lookupError(r.kind, name, err)
			}
			targets[i] = strings.TrimSpace(r.kind + " " + cli.EscapeUnprintable(name) + " " + contents)
		}
		if err := a.Confirm("permanently delete " + strings.Join(targets, ", ")); err != nil {
			return err
		}
		var out cli.Results[cli.DeleteResult]
		for _, name := range names {
			err := cli.WithOp("delete "+r.kind+" "+name, c.Do(ctx, http.MethodDelete, r.path(c, name), nil, nil))
			out.Add(cli.DeleteResult{Name: name, Deleted: err == nil, Error: cli.ErrorText(err)}, "deleted", err, name)
		}
		return out.Print(a.App, "NAME")
	})
}

// countItems returns the number of items in a paginated list by fetching every page.
func countItems(ctx context.Context, c *cli.ControlClient, path string) (int, error) {
	n := 0
	for _, err := range cli.ListItems[struct{}](ctx, c, path, nil) {
		if err != nil {
			return 0, err
		}
		n++
	}
	return n, nil
}

// printList streams items as a table or JSON array. cells returns an item's table row and may fill in its defaults.
func printList[T any](a *app, header []string, items iter.Seq2[T, error], cells func(*T) []string) error {
	l := a.NewListWriter(header...)
	for item, err := range items {
		if err != nil {
			return err
		}
		if err := l.Add(&item, cells(&item)...); err != nil {
			return err
		}
	}
	return l.Finish()
}

// Probe checks the control API URL and token for "context validate". It returns the URL tried and a description of the
// result.
func Probe(ctx context.Context, a *cli.App) (address, result string, err error) {
	c, err := a.NewControlClient()
	if err != nil {
		return a.ControlURL, "", err
	}
	defer c.Close()
	if err := c.Do(ctx, http.MethodGet, "/v1/system/ready", nil, nil); err != nil {
		return a.ControlURL, "", err
	}
	// Any tenant-scoped request verifies the token. A 403 still means that authentication succeeded.
	err = c.Do(ctx, http.MethodGet, c.TenantPath("namespaces")+"?limit=1", nil, nil)
	var serverErr *cli.APIError
	if errors.As(err, &serverErr) && serverErr.Status == http.StatusForbidden {
		err = nil
	}
	return a.ControlURL, "ready; token accepted for tenant " + c.Tenant + cli.ExpirySuffix(c.Token), err
}
