package tenantcmd

import (
	"context"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// KeyRow describes one of a tenant's token signing keys.
type KeyRow struct {
	ID    string `json:"kid"`
	State string `json:"state"` // signing or verifying
}

const (
	keySigning   = "signing"
	keyVerifying = "verifying"
)

func (a *app) keyCommand() *cobra.Command {
	return cli.ParentCommand("key", "Manage the keys that sign a tenant's tokens", []string{"keys"},
		a.keyListCommand(), a.keyCreateCommand(), a.keyActivateCommand(), a.keyRemoveCommand())
}

// listKeys returns the tenant's signing keys, with the active key first.
func listKeys(ctx context.Context, c *cli.ControlClient) ([]KeyRow, error) {
	var resp apitypes.Keys
	if err := c.Do(ctx, http.MethodGet, c.TenantPath("signing-keys"), nil, &resp); err != nil {
		return nil, cli.WithOp("signing keys", err)
	}
	rows := []KeyRow{}
	if resp.Current != "" {
		rows = append(rows, KeyRow{resp.Current, keySigning})
	}
	for _, id := range resp.Verifying {
		if id != resp.Current {
			rows = append(rows, KeyRow{id, keyVerifying})
		}
	}
	return rows, nil
}

func (a *app) keyListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List the tenant's signing keys", Args: cli.NoArgs,
		Example: "  felixctl key ls",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
			rows, err := listKeys(ctx, c)
			if err != nil {
				return err
			}
			l := a.NewListWriter("KEY", "STATE")
			for _, k := range rows {
				if err := l.Add(k, k.ID, k.State); err != nil {
					return err
				}
			}
			return l.Finish()
		}),
	}
}

func (a *app) completeKeys(cmd *cobra.Command, given []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(given) > 0 || a.ResolveSettings(cmd) != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	c, err := a.NewControlClient()
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	defer c.Close()
	rows, _ := listKeys(cmd.Context(), c) // offer no completions on error
	var out []string
	for _, k := range rows {
		if k.State != keySigning {
			out = append(out, k.ID)
		}
	}
	return out, cobra.ShellCompDirectiveNoFileComp
}

func (a *app) keyCreateCommand() *cobra.Command {
	return &cobra.Command{
		Use: "create", Short: "Create and publish a signing key without activating it", Args: cli.NoArgs,
		Example: "  felixctl key create",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
			k := KeyRow{State: keyVerifying}
			if err := c.Do(ctx, http.MethodPost, c.TenantPath("signing-keys"), nil, &k); err != nil {
				return cli.WithOp("create a signing key", err)
			}
			a.Infof("to sign tokens with it, run: felixctl key activate %s", k.ID)
			return a.PrintDone(k, "%s", k.ID)
		}),
	}
}

func (a *app) keyActivateCommand() *cobra.Command {
	return &cobra.Command{
		Use: "activate KEY", Short: "Sign new tokens with this key; existing tokens remain valid",
		Args: cli.ExactArgs(1), ValidArgsFunction: a.completeKeys,
		Example: "  felixctl key activate f3a1c0",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
			if err := c.Do(ctx, http.MethodPost, c.TenantPath("signing-keys", args[0], "activate"), nil, nil); err != nil {
				return cli.WithOp("activate key "+args[0], err)
			}
			return a.PrintDone(KeyRow{args[0], keySigning}, "activated signing key %s", args[0])
		}),
	}
}

// developmentKeyWarning explains the consequences of deleting a development node's signing key.
const developmentKeyWarning = "deleting it invalidates the node's token and api-token files, " +
	"which this command may be using, and tokens from felixctl token mint; to get a new key, " +
	"remove signing-key.pem from the same directory and restart the node"

func (a *app) keyRemoveCommand() *cobra.Command {
	r := cli.DeleteSpec{
		Kind: "signing key",
		Path: func(c *cli.ControlClient, name string) string { return c.TenantPath("signing-keys", name) },
		Describe: func(ctx context.Context, c *cli.ControlClient, name string) (string, error) {
			rows, err := listKeys(ctx, c)
			if err != nil {
				return "", err
			}
			for _, k := range rows {
				if k.ID == name {
					if strings.HasPrefix(name, auth.DevelopmentKeyPrefix) {
						a.Warnf("%s is a development node's signing key: %s", name, developmentKeyWarning)
					}
					return "and invalidate the tokens it signed", nil
				}
			}
			return "", cli.NotFoundErrorf("signing key %s does not exist: see felixctl key ls", name)
		},
	}
	return &cobra.Command{
		Use: "rm KEY", Aliases: []string{"remove", "retire"}, Short: "Delete an inactive signing key",
		Args: cli.ExactArgs(1), ValidArgsFunction: a.completeKeys,
		RunE: r.Run(a.App), Example: "  felixctl key rm f3a1c0 --yes",
	}
}
