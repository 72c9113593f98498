package tenantcmd

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func (a *app) userCommand() *cobra.Command {
	commands := a.WithTargetTenant(
		a.userCreateCommand(), a.userListCommand(), a.userShowCommand(), a.userRotateCommand(), a.userRemoveCommand(),
	)
	return cli.ParentCommand("user", "Manage service accounts and their secrets", []string{"users"},
		append(commands, a.userGrantCommand(), a.userRevokeCommand(), a.userExplainCommand())...)
}

func (a *app) userCreateCommand() *cobra.Command {
	var req apitypes.CreateUserRequest
	var grants []string
	var admin bool
	cmd := &cobra.Command{
		Use: "create NAME", Short: "Create a user and print its secret", Args: cli.ExactArgs(1),
		Long: "Create a user and print its secret. The secret cannot be retrieved later.\n\n" + presetHelp + "\n\n" +
			grantHelp,
		Example: "  felixctl user create shop --producer orders --consumer orders --group packers --secret-out " +
			"shop.secret\n  felixctl user create totals --streams totals --consumer orders --producer totals\n" +
			"  felixctl user create cdc --connect cdc --producer 'shop.*'",
	}
	presets := addPresetFlags(cmd)
	cmd.Flags().StringArrayVar(&grants, "grant", nil, "permission to grant, as ACTIONS:OBJECT (repeatable)")
	cmd.Flags().StringArrayVar(&req.Roles, "role", nil, "role to assign (repeatable)")
	cmd.Flags().BoolVar(&admin, "admin", false, "grant full control of the tenant")
	secret := addSecretFlags(cmd)
	cmd.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		tenant := cmp.Or(a.TargetTenant, c.Tenant)
		presets.warnIfNoGroup(a.App)
		permissions, err := a.parseGrants(tenant, append(presets.grants(), grants...))
		if err != nil {
			return err
		}
		if admin {
			permissions = append(permissions, auth.TenantAdminPermissions(tenant)...)
		}
		for _, p := range permissions {
			req.Permissions = append(req.Permissions, p.String())
		}
		req.Name = args[0]
		return cli.WithOp("create user "+req.Name, a.requestSecret(ctx, c, a.TargetPath(c, "users"), req, secret))
	})
	return cmd
}

// secretState summarizes a user's credentials.
func secretState(u *apitypes.User) (state, created string) {
	if len(u.Credentials) == 0 {
		return "none", "-"
	}
	state = "active"
	seen := map[string]bool{}
	for _, c := range u.Credentials {
		if seen[c.Mechanism] {
			state = "rotating"
		}
		seen[c.Mechanism], created = true, max(created, c.Created.Format(time.RFC3339))
	}
	return state, created
}

func (a *app) userListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List users", Args: cli.NoArgs, Example: "  felixctl user ls",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
			users := cli.ListItems[apitypes.User](ctx, c, a.TargetPath(c, "users"), nil)
			return cli.PrintList(a.App, []string{"NAME", "SECRET", "CHANGED"}, users, func(u *apitypes.User) []string {
				state, created := secretState(u)
				return []string{u.Name, state, created}
			})
		}),
	}
}

func (a *app) userShowCommand() *cobra.Command {
	return &cobra.Command{
		Use: "show NAME", Aliases: []string{"info"}, Short: "Show a user's roles and permissions",
		Args: cli.ExactArgs(1), Example: "  felixctl user show shop",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
			var u apitypes.UserDetails
			if err := c.Do(ctx, http.MethodGet, a.TargetPath(c, "users", args[0]), nil, &u); err != nil {
				return cli.LookupError("user", args[0], err)
			}
			state, created := secretState(&u.User)
			fields := [][]string{
				{"principal", u.Principal},
				{"secret", state},
				{"changed", created},
				{"roles", cmp.Or(strings.Join(u.Roles, ", "), "-")},
			}
			for _, p := range u.Permissions {
				fields = append(fields, []string{"permission", p})
			}
			for _, rule := range u.Denials {
				fields = append(fields, []string{"denial", rule})
			}
			return a.PrintObject(u, fields)
		}),
	}
}

func (a *app) userRotateCommand() *cobra.Command {
	var finish, cancel bool
	cmd := &cobra.Command{
		Use: "rotate NAME", Short: "Replace a user's secret without downtime", Args: cli.ExactArgs(1),
		Long: `Generate a second secret for a user. Both secrets work until you run the command again with --finish,
which revokes the previous secret and the tokens and connections that use it. If the new secret
is lost, use --cancel and start again.`,
		Example: "  felixctl user rotate shop --secret-out shop.secret\n  felixctl user rotate shop --finish",
	}
	cmd.Flags().BoolVar(&finish, "finish", false, "revoke the previous secret")
	cmd.Flags().BoolVar(&cancel, "cancel", false, "revoke the new secret and keep the previous one")
	secret := addSecretFlags(cmd)
	for _, flag := range []string{"secret-out", "key-pair", "key-pair-out"} {
		cmd.MarkFlagsMutuallyExclusive("finish", "cancel", flag)
	}
	cmd.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		name, path := args[0], a.TargetPath(c, "users", args[0], "secrets")
		if finish || cancel {
			revoked, kept := "/previous", "newest"
			if cancel {
				revoked, kept = "/next", "oldest"
			}
			if err := c.Do(ctx, http.MethodDelete, path+revoked, nil, nil); err != nil {
				return cli.LookupError("user", name, err)
			}
			return a.PrintDone(map[string]string{"name": name}, "only the %s secret of user %s is valid", kept, name)
		}
		if err := a.requestSecret(ctx, c, path, nil, secret); err != nil {
			return cli.LookupError("user", name, err)
		}
		a.Infof("once all clients have the new secret, run: felixctl user rotate %s --finish", name)
		return nil
	})
	return cmd
}

func (a *app) userRemoveCommand() *cobra.Command {
	r := cli.DeleteSpec{
		Kind: "user",
		Path: func(c *cli.ControlClient, name string) string { return a.TargetPath(c, "users", name) },
	}
	var schedules apitypes.UserSchedules
	r.Describe = func(ctx context.Context, c *cli.ControlClient, name string) (string, error) {
		if err := c.Do(ctx, http.MethodGet, r.Path(c, name), nil, nil); err != nil {
			return "", err
		}
		// A revocation must not depend on the list.
		if err := c.Do(ctx, http.MethodGet, r.Path(c, name)+"/schedules", nil, &schedules); err != nil {
			a.Warnf("cannot list the user's schedules: %v", err)
		}
		if summary := schedules.Summary(); summary != "" {
			return "and its access rules, and pause " + cli.EscapeUnprintable(summary), nil
		}
		return "and its access rules", nil
	}
	remove := r.Run(a.App)
	return &cobra.Command{
		Use: "rm NAME", Aliases: []string{"remove", "delete"}, Args: cli.ExactArgs(1),
		Short: "Delete a user, revoke its connections and pause its schedules", Example: "  felixctl user rm shop --yes",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := remove(cmd, args); err != nil {
				return err
			}
			if summary := schedules.Summary(); summary != "" {
				a.Warnf("paused %s; take one over with felixctl schedule set", cli.EscapeUnprintable(summary))
			}
			return nil
		},
	}
}
