package tenantcmd

import (
	"cmp"
	"context"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func (a *app) issuerCommand() *cobra.Command {
	commands := a.WithTargetTenant(
		a.issuerAddCommand(), a.issuerListCommand(), a.issuerRemoveCommand(), a.issuerRevokeCommand(),
	)
	return cli.ParentCommand("issuer", "Manage the OpenID Connect providers that a tenant trusts", []string{"issuers"},
		append(commands, a.issuerPrincipalCommand())...)
}

func (a *app) issuerAddCommand() *cobra.Command {
	var i apitypes.Issuer
	cmd := &cobra.Command{
		Use: "add URL", Short: "Trust an identity provider, or replace its settings", Args: cli.ExactArgs(1),
		Long: `Trust an identity provider, or replace its settings.
A claim's name is a path, such as realm_access.roles, unless the token has a claim with that literal name.`,
		Example: "  felixctl issuer add https://login.example.com --audience felix --groups-claim groups",
	}
	f := cmd.Flags()
	f.StringArrayVar(&i.Audiences, "audience", nil, "audience to accept, usually the client ID (required, repeatable)")
	f.StringVar(&i.Claims.Audience, "audience-claim", "", "claim to match against --audience instead of aud")
	f.StringVar(&i.Claims.Subject, "subject-claim", "sub", "claim that identifies a person or workload")
	f.StringVar(&i.Claims.Groups, "groups-claim", "", "claim whose values access rules name as group:URL#VALUE")
	f.BoolVar(&i.Claims.GroupsOptional, "groups-optional", false,
		"treat a token without the groups claim as in no group, instead of applying every group's denials")
	f.StringVar(&i.Claims.KafkaUser, "kafka-user-claim", "", "claim whose value Kafka ACLs name as User:VALUE")
	f.StringVar(&i.DiscoveryURL, "discovery-url", "", "URL of the discovery document, if it is not the standard one")
	f.StringVar(&i.KeysURL, "jwks-url", "", "URL of the provider's keys, to skip discovery")
	cmd.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		i.Issuer = args[0]
		if err := c.Do(ctx, http.MethodPost, a.TargetPath(c, "idp-issuers"), i, nil); err != nil {
			return cli.WithOp("add the issuer", err)
		}
		return a.PrintDone(i, "the tenant trusts %s", i.Issuer)
	})
	return cmd
}

func (a *app) issuerListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List the trusted identity providers", Args: cli.NoArgs,
		Example: "  felixctl issuer ls",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
			return cli.PrintList(a.App, []string{"ISSUER", "AUDIENCES", "SUBJECT", "GROUPS", "KAFKA USER", "AUDIENCE CLAIM"},
				cli.ListItems[apitypes.Issuer](ctx, c, a.TargetPath(c, "idp-issuers"), nil),
				func(i *apitypes.Issuer) []string {
					groups := cmp.Or(i.Claims.Groups, "-")
					if i.Claims.GroupsOptional {
						groups += " (optional)"
					}
					return []string{
						i.Issuer, strings.Join(i.Audiences, ","), i.Claims.Subject, groups,
						cmp.Or(i.Claims.KafkaUser, "-"), cmp.Or(i.Claims.Audience, "aud"),
					}
				})
		}),
	}
}

func (a *app) issuerRemoveCommand() *cobra.Command {
	r := cli.DeleteSpec{
		Kind:     "issuer",
		Path:     func(c *cli.ControlClient, url string) string { return a.TargetPath(c, "idp-issuers", url) },
		Describe: func(context.Context, *cli.ControlClient, string) (string, error) { return "and its logins", nil },
	}
	return &cobra.Command{
		Use: "rm URL", Aliases: []string{"remove", "delete"}, Short: "Stop trusting a provider and revoke its logins",
		Args: cli.ExactArgs(1), RunE: r.Run(a.App), Example: "  felixctl issuer rm https://login.example.com --yes",
	}
}

func (a *app) issuerRevokeCommand() *cobra.Command {
	return &cobra.Command{
		Use: "revoke URL SUBJECT", Short: "Revoke one subject's logins, tokens and connections", Args: cli.ExactArgs(2),
		Example: "  felixctl issuer revoke https://login.example.com alice",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
			// The principal is a digest, so the server cannot notice a misspelled URL.
			issuer, err := a.findIssuer(ctx, c, args[0])
			if err != nil {
				return cli.WithOp("revoke "+args[1], err)
			}
			var out apitypes.Revoked
			req := apitypes.RevokeRequest{Principal: auth.ExternalPrincipal(args[0], args[1])}
			if err := c.Do(ctx, http.MethodPost, a.TargetPath(c, "refresh-tokens", "revoke"), req, &out); err != nil {
				return cli.WithOp("revoke "+args[1], err)
			}
			if out.Count == 0 {
				a.Warnf("no login matched: unless the subject has none, check that %q is the value of its claim %q",
					args[1], issuer.Claims.Subject)
			}
			return a.PrintDone(out, "revoked principal %s (refresh tokens: %d)", req.Principal, out.Count)
		}),
	}
}

// findIssuer returns the trusted issuer with exactly this URL.
func (a *app) findIssuer(ctx context.Context, c *cli.ControlClient, url string) (*apitypes.Issuer, error) {
	var page apitypes.Page[apitypes.Issuer] // a tenant has too few issuers for a second page
	if err := c.Do(ctx, http.MethodGet, a.TargetPath(c, "idp-issuers"), nil, &page); err != nil {
		return nil, err
	}
	var trusted []string
	for _, i := range page.Items {
		if i.Issuer == url {
			return &i, nil
		}
		trusted = append(trusted, i.Issuer)
	}
	return nil, cli.NotFoundErrorf("the tenant does not trust the issuer %q: use exactly one of %q", url, trusted)
}

func (a *app) issuerPrincipalCommand() *cobra.Command {
	return &cobra.Command{
		Use: "principal URL SUBJECT", Short: "Print the name that access rules and the audit log use for a subject",
		Args: cli.ExactArgs(2), Example: "  felixctl issuer principal https://login.example.com alice",
		RunE: func(_ *cobra.Command, args []string) error {
			principal := auth.ExternalPrincipal(args[0], args[1])
			return a.PrintDone(map[string]string{"principal": principal}, "%s", principal)
		},
	}
}
