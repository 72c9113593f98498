package tenantcmd

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/units"
)

func (a *app) usageCommand() *cobra.Command {
	list := &cobra.Command{
		Use: "ls [TENANT]", Aliases: []string{"list"}, Short: "List who holds the nodes' memory and connections",
		Args: cli.OptionalArg, Example: "  felixctl usage ls\n  felixctl usage ls acme",
		Long: `List the 100 largest accounts of each node. Those that were rejected in the last minute come first.

A tenant can use seven eighths of what the other tenants leave free, and likewise a user within its tenant.
A limit therefore falls as others use more. A tenant's total includes its users and its anonymous clients.`,
		RunE: a.WithControl(a.listUsage),
	}
	return cli.ParentCommand("usage", "Show and free the resources that users hold", nil, list, a.usageReleaseCommand())
}

func (a *app) listUsage(ctx context.Context, c *cli.ControlClient, args []string) error {
	var accounts apitypes.Accounts
	path := "/v1/usage?" + url.Values{"tenant_id": args}.Encode()
	if err := c.Do(ctx, http.MethodGet, path, nil, &accounts); err != nil {
		return err
	}
	if len(accounts.NotResponding) > 0 {
		a.Infof("not responding, and so not listed: %s", strings.Join(accounts.NotResponding, ", "))
	}
	l := a.NewListWriter("NODE", "RESOURCE", "TENANT", "USER", "USED", "LIMIT", "STATE")
	for _, u := range accounts.Items {
		state := "ok"
		if u.Rejected {
			state = "rejected"
		}
		if err := l.Add(&u, u.NodeID, u.Resource, cmp.Or(u.Tenant, "(all)"), cmp.Or(u.User, "(all)"),
			units.FormatBytes(u.UsedBytes), units.FormatBytes(u.LimitBytes), state); err != nil {
			return err
		}
	}
	return l.Finish()
}
