package ctl

import (
	"context"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/auth"
)

// @ describes one of a tenant's token signing keys.
type keyRow struct {
	ID    string `json:"kid"`
	State string `json:"state"` // signing or verifying
}

const (
	keySigning   = "signing"
	keyVerifying = "verifying"
)

func (a *app) keyCommand() *cobra.Command {
	return parentCommand("key", "Manage the keys that sign a tenant's tokens", []string{"keys"},
		a.keyList(), a.keyCreate(), a.keyActivate(), a.keyRemove())
}

// @ returns the tenant's signing keys, with the active key first.
func (c *controlClient) listKeys(ctx context.Context) ([]keyRow, error) {
	var resp struct {
		Current   string   `json:"current"`
		Verifying []string `json:"verifying"`
	}
	if err := c.do(ctx, http.MethodGet, c.tenantPath("signing-keys"), nil, &resp); err != nil {
		return nil, withOp("signing keys", err)
	}
	rows := []keyRow{}
	if resp.Current != "" {
		rows = append(rows, keyRow{resp.Current, keySigning})
	}
	for _, id := range resp.Verifying {
		if id != resp.Current {
			rows = append(rows, keyRow{id, keyVerifying})
		}
	}
	return rows, nil
}

func (a *app) keyList() *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List the tenant's signing keys", Args: noArgs, Example: "  felixctl key ls",
		RunE: a.withControl(func(ctx context.Context, c *controlClient, _ []string) error {
			rows, err := c.listKeys(ctx)
			if err != nil {
				return err
			}
			l := a.newListWriter("KEY", "STATE")
			for _, k := range rows {
				if err := l.add(k, k.ID, k.State); err != nil {
					return err
				}
			}
			return l.finish()
		}),
	}
}

func (a *app) completeKeys(cmd *cobra.Command, given []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(given) > 0 || a.resolveSettings(cmd) != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	c, err := a.newControlClient()
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	defer c.close()
	rows, _ := c.listKeys(cmd.Context()) // offer no completions on error
	var out []string
	for _, k := range rows {
		if k.State != keySigning {
			out = append(out, k.ID)
		}
	}
	return out, cobra.ShellCompDirectiveNoFileComp
}

func (a *app) keyCreate() *cobra.Command {
	return &cobra.Command{
		Use: "create", Short: "Create and publish a signing key without activating it", Args: noArgs, Example: "  felixctl key create",
		RunE: a.withControl(func(ctx context.Context, c *controlClient, _ []string) error {
			k := keyRow{State: keyVerifying}
			if err := c.do(ctx, http.MethodPost, c.tenantPath("signing-keys"), nil, &k); err != nil {
				return withOp("create a signing key", err)
			}
			a.infof("wait for the key to reach all brokers (one hour in a cluster, no wait on a single node), then run: felixctl key activate %s", k.ID)
			return a.printDone(k, "%s", k.ID)
		}),
	}
}

func (a *app) keyActivate() *cobra.Command {
	return &cobra.Command{
		Use: "activate KEY", Short: "Sign new tokens with this key; existing tokens remain valid", Args: exactArgs(1), ValidArgsFunction: a.completeKeys,
		Example: "  felixctl key activate f3a1c0",
		RunE: a.withControl(func(ctx context.Context, c *controlClient, args []string) error {
			if err := c.do(ctx, http.MethodPost, c.tenantPath("signing-keys", args[0], "activate"), nil, nil); err != nil {
				return withOp("activate key "+args[0], err)
			}
			return a.printDone(keyRow{args[0], keySigning}, "activated signing key %s", args[0])
		}),
	}
}

// @ explains the consequences of deleting a development node's signing key.
const developmentKeyWarning = "deleting it invalidates the node's token and api-token files, which this command may be using, and tokens from felixctl token mint; to get a new key, remove signing-key.pem from the same directory and restart the node"

func (a *app) keyRemove() *cobra.Command {
	r := deleteSpec{
		kind: "signing key", path: func(c *controlClient, name string) string { return c.tenantPath("signing-keys", name) },
		describe: func(ctx context.Context, c *controlClient, name string) (string, error) {
			rows, err := c.listKeys(ctx)
			if err != nil {
				return "", err
			}
			for _, k := range rows {
				if k.ID == name {
					if strings.HasPrefix(name, auth.DevelopmentKeyPrefix) {
						a.warnf("%s is a development node's signing key: %s", name, developmentKeyWarning)
					}
					return "and invalidate the tokens it signed", nil
				}
			}
			return "", notFoundErrorf("signing key %s does not exist: see felixctl key ls", name)
		},
	}
	return &cobra.Command{
		Use: "rm KEY", Aliases: []string{"remove", "retire"}, Short: "Delete an inactive signing key", Args: exactArgs(1), ValidArgsFunction: a.completeKeys,
		RunE: r.run(a), Example: "  felixctl key rm f3a1c0 --yes",
	}
}
