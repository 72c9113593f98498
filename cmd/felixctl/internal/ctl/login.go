package ctl

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/contexts"
)

// loginTimeout limits the wait for a person to sign in.
const loginTimeout = 10 * time.Minute

type loginOptions struct {
	contexts.Login
	clientSecret, idTokenFile string
	device, noBrowser         bool
	port                      uint16
}

func (a *app) loginCommand() *cobra.Command {
	var o loginOptions
	cmd := &cobra.Command{
		Use: "login", Short: "Sign in through an OpenID Connect provider", Args: cli.NoArgs,
		Long: `Sign in with a browser and save the login in the current context. Its tokens are renewed automatically.
If that context has another credential, a copy named NAME-login is created and made current instead.
A later login reuses the issuer, client ID and scopes.

Register felixctl with the provider as a public client with the redirect URI http://127.0.0.1/callback.`,
		Example: "  felixctl login --issuer https://login.example.com --client-id felix --scope groups",
		RunE:    func(cmd *cobra.Command, _ []string) error { return cli.WithOp("log in", a.login(cmd, &o)) },
	}
	f := cmd.Flags()
	f.StringVar(&o.Issuer, "issuer", "", "`URL` of the provider")
	f.StringVar(&o.ClientID, "client-id", "", "client ID that the provider assigned to felixctl")
	f.StringVar(&o.clientSecret, "client-secret", "", "client secret, if the provider requires one")
	f.StringSliceVar(&o.Scopes, "scope", nil, "scopes to request besides openid")
	f.BoolVar(&o.device, "device", false, "sign in on another device, for example from an SSH session")
	f.BoolVar(&o.noBrowser, "no-browser", false, "print the URL without opening a browser")
	f.Uint16Var(&o.port, "port", 0, "port of the redirect URI; defaults to a free port")
	f.StringVar(&o.idTokenFile, "id-token-file", "", "use the provider's token in this file, for example in a CI job")
	cmd.MarkFlagsMutuallyExclusive("device", "id-token-file")
	return cmd
}

func (a *app) login(cmd *cobra.Command, o *loginOptions) error {
	a.Tenant = cmp.Or(a.Tenant, cli.DevelopmentTenant)
	f, err := a.loadOrEmptyContexts()
	if err != nil {
		return err
	}
	name, settings, err := a.loginContext(cmd, f)
	if err != nil {
		return err
	}
	if last, err := contexts.ReadLogin(settings["login_file"]); err == nil && o.Issuer == "" {
		o.Issuer, o.ClientID = last.Issuer, cmp.Or(o.ClientID, last.ClientID)
		if o.Scopes == nil {
			o.Scopes = last.Scopes
		}
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), loginTimeout)
	defer cancel()
	idToken, err := a.obtainIDToken(ctx, o)
	if err != nil {
		return err
	}
	if err := a.SaveLogin(ctx, &o.Login, idToken, settings["login_file"]); err != nil {
		return err
	}
	if err := f.Put(name, settings); err != nil {
		return err
	}
	f.SetCurrent(name)
	claims, err := auth.ParseUnverified(o.Tokens[auth.AudienceBroker].Access)
	if err := errors.Join(err, f.Save()); err != nil {
		return err
	}
	return a.PrintDone(map[string]string{"principal": claims.Principal, "context": name},
		"logged in as %s; the current context is %s", claims.Principal, name)
}

// loginContext returns the context that will use the login. It never replaces another credential.
func (a *app) loginContext(cmd *cobra.Command, f *cli.ContextFile) (name string, c cli.ContextSettings, err error) {
	name = cmp.Or(a.ContextName, f.Current, "default")
	flags, err := a.ContextFromFlags(cmd, "")
	if err != nil {
		return "", nil, err
	}
	c = cli.ContextSettings{}
	maps.Copy(c, a.Context)
	maps.Copy(c, flags)
	c = c.WithoutCredentials()
	for hasOtherCredential(f.Contexts[name]) {
		name += "-login"
	}
	c["tenant"], c["controlplane_url"] = a.Tenant, a.ControlURL
	dir, err := filepath.Abs(filepath.Dir(f.Path))
	c["login_file"] = filepath.Join(dir, url.PathEscape(name)+".login")
	return name, c, errors.Join(err, os.MkdirAll(dir, 0o700))
}

func hasOtherCredential(c cli.ContextSettings) bool {
	return c["login_file"] == "" && len(c.WithoutCredentials()) < len(c)
}
