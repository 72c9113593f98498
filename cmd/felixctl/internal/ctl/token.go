package ctl

import (
	"cmp"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/textfile"
)

const (
	// developmentKeyFile is the path of a development node's signing key, relative to the node's working directory.
	developmentKeyFile = "data/dev/signing-key.pem"
	// maxTokenTTL limits the lifetime of minted tokens, because tokens cannot be revoked individually.
	maxTokenTTL = 30 * 24 * time.Hour
)

func (a *app) tokenCommand() *cobra.Command {
	return cli.ParentCommand("token", "Inspect tokens and create development tokens", nil,
		a.tokenShowCommand(), a.tokenMintCommand())
}

// tokenRow is the printable form of a token's claims.
type tokenRow struct {
	Tenant      string     `json:"tenant"`
	Principal   string     `json:"principal"`
	Actor       string     `json:"actor,omitempty"`
	Audience    string     `json:"audience"`
	KeyID       string     `json:"key_id,omitempty"`
	Issued      time.Time  `json:"issued"`
	NotBefore   *time.Time `json:"not_before,omitempty"`
	Expires     time.Time  `json:"expires"`
	Expired     bool       `json:"expired"`
	Permissions []string   `json:"permissions"`
	Token       string     `json:"token,omitempty"` // set only by "token mint"
}

func (a *app) tokenShowCommand() *cobra.Command {
	return &cobra.Command{
		Use: "show [FILE]", Short: "Show a token's claims without printing the token",
		Long: `Show a token's tenant, principal, audience, expiry and permissions. The token is read from FILE ("-" for
standard input), --token or --token-file. The signature is not verified, so a server may still reject it.`,
		Example: "  felixctl token show data/dev/token\n  felixctl token show - < data/dev/api-token",
		Args:    cli.OptionalArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && (cmd.Flags().Changed("token") || cmd.Flags().Changed("token-file")) {
				return cli.UsageErrorf("FILE cannot be combined with --token or --token-file")
			}
			text, err := a.tokenText(args)
			if err != nil {
				return err
			}
			row, err := describeToken(text, time.Now())
			if err != nil {
				return err
			}
			return a.PrintResult(row, []string{"FIELD", "VALUE"}, row.table())
		},
	}
}

// tokenText reads the token for "token show" from the FILE argument, --token or --token-file.
func (a *app) tokenText(args []string) (string, error) {
	path := a.TokenFile
	switch {
	case len(args) == 1:
		path = args[0]
	case a.Token != "":
		return a.Token, nil
	case path == "":
		return "", cli.UsageErrorf("no token: specify FILE, --token or --token-file")
	}
	var text []byte
	var err error
	if path == "-" {
		text, err = textfile.ReadAll(a.Proc.In, auth.MaxTokenBytes+2)
	} else {
		text, err = cli.ReadLimited(path, auth.MaxTokenBytes+2)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return "", cli.NotFoundErrorf("%w", err)
	}
	if err != nil {
		return "", cli.UsageErrorf("read the token: %w", err)
	}
	return strings.TrimSpace(string(text)), nil
}

func describeToken(token string, now time.Time) (tokenRow, error) {
	u, err := auth.ParseUnverified(token)
	if err != nil {
		return tokenRow{}, cli.UsageErrorf("not a Felix token (%s)", auth.DetailOf(err))
	}
	row := tokenRow{
		Tenant: u.Tenant, Principal: u.Principal, Actor: u.Actor, Audience: u.Audience, KeyID: u.KeyID,
		Issued: u.Issued.UTC(), Expires: u.Expires.UTC(), Expired: !now.Before(u.Expires), Permissions: u.Permissions,
	}
	if !u.NotBefore.IsZero() {
		at := u.NotBefore.UTC()
		row.NotBefore = &at
	}
	return row, nil
}

func (r *tokenRow) table() [][]string {
	end := "expired"
	if !r.Expired {
		end = "in " + time.Until(r.Expires).Round(time.Second).String()
	}
	rows := [][]string{{"tenant", r.Tenant}, {"principal", r.Principal}}
	if r.Actor != "" {
		rows = append(rows, []string{"actor", r.Actor})
	}
	rows = append(rows, []string{"audience", r.Audience}, []string{"key", r.KeyID},
		[]string{"issued", r.Issued.Format(time.RFC3339)})
	if r.NotBefore != nil {
		rows = append(rows, []string{"not before", r.NotBefore.Format(time.RFC3339)})
	}
	rows = append(rows, []string{"expires", r.Expires.Format(time.RFC3339) + " (" + end + ")"})
	for _, p := range r.Permissions {
		rows = append(rows, []string{"allows", p})
	}
	return rows
}

func (a *app) tokenMintCommand() *cobra.Command {
	var key, principal, audience string
	var permissions []string
	var ttl time.Duration
	mint := &cobra.Command{
		Use: "mint", Short: "Create a token for a development node",
		Long: `Create and print a token for a node in development mode.

The default principal, p:developer, has full access to the tenant. Any other principal gets only the
permissions that its access rules (felixctl rbac) grant. --allow restricts the token to the listed permissions.

In the tenant "default", a token for p:developer or with --allow is signed locally with the key in the
node's data directory, without consulting access rules. All other tokens are issued by the running node,
which chooses their lifetime.

In production, get tokens from the bootstrap listener. See docs/reference/control-api.md.`,
		Example: "  felixctl token mint --ttl 8h\n  felixctl token mint --audience controlplane\n" +
			"  felixctl token mint --principal p:reader --allow 'stream.subscribe:stream:default/*/*'\n" +
			"  felixctl token mint --tenant acme > acme.token",
		Args: cli.NoArgs,
	}
	mint.Flags().StringVar(&key, "key", developmentKeyFile, "PEM `file` containing the signing key")
	mint.Flags().StringVar(&principal, "principal", auth.DeveloperPrincipal, "principal that the token identifies")
	mint.Flags().StringVar(&audience, "audience", "broker",
		"token `audience`: broker for the client listeners, or controlplane for the control API")
	mint.Flags().StringArrayVar(&permissions, "allow", nil, "grant this `action:object` permission (repeatable)")
	cli.DurationVar(mint.Flags(), &ttl, "ttl", time.Hour,
		"token lifetime, at most 720h; only for locally signed tokens")
	cli.CompleteFlag(mint, "audience", "broker", "controlplane")
	mint.RunE = func(cmd *cobra.Command, _ []string) error {
		claims := auth.Claims{Tenant: cmp.Or(a.Tenant, cli.DevelopmentTenant), Principal: principal, Issued: time.Now()}
		switch audience {
		case "broker", auth.AudienceBroker:
			claims.Audience = auth.AudienceBroker
		case "controlplane", auth.AudienceControlPlane:
			claims.Audience = auth.AudienceControlPlane
		default:
			return cli.UsageErrorf("invalid --audience %q: must be broker or controlplane", audience)
		}
		if principal == "" {
			return cli.UsageErrorf("--principal must not be empty")
		}
		if ttl < time.Second || ttl > maxTokenTTL {
			return cli.UsageErrorf("invalid --ttl %s: must be between 1s and %s", ttl, maxTokenTTL)
		}
		claims.Expires = claims.Issued.Add(ttl)
		for _, p := range permissions { // validate each flag separately, so that errors do not refer to a list index
			if _, err := auth.ParsePermission(p); err != nil {
				action, _, _ := strings.Cut(p, ":")
				return cli.UsageErrorf("--allow: %w%s", err, cli.ActionsHint(action))
			}
		}
		if claims.Tenant != cli.DevelopmentTenant || principal != auth.DeveloperPrincipal && len(permissions) == 0 {
			if cmd.Flags().Changed("ttl") {
				return cli.UsageErrorf("--ttl does not apply to this token: the node decides the lifetime")
			}
			token, err := a.requestDevToken(cmd.Context(), filepath.Dir(key), claims, permissions)
			if err != nil {
				return err
			}
			return a.printToken(token)
		}
		if len(permissions) == 0 {
			permissions = []string{"tenant.manage:tenant:" + claims.Tenant}
		}
		var err error
		if claims.Permissions, err = auth.ParsePermissions(permissions); err != nil {
			return cli.UsageErrorf("--allow: %w", err)
		}
		return a.mint(key, claims)
	}
	return mint
}

// mint signs claims with the key in keyFile and prints the token.
func (a *app) mint(keyFile string, claims auth.Claims) error {
	signer, err := readSigner(keyFile)
	if err != nil {
		return err
	}
	token, err := auth.Mint(claims, signer)
	if err != nil {
		return cli.UsageErrorf("%w", err)
	}
	return a.printToken(token)
}

func (a *app) printToken(token string) error {
	if !a.WantsJSON() {
		_, err := fmt.Fprintln(a.Proc.Out, token)
		return err
	}
	row, err := describeToken(token, time.Now())
	if err != nil {
		return err
	}
	row.Token = token
	return a.PrintResult(row, nil, nil)
}

// readSigner loads an Ed25519 signing key from a PEM file. Errors never include the file's contents.
func readSigner(path string) (*auth.Signer, error) {
	text, err := cli.ReadLimited(path, 64<<10)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, cli.NotFoundErrorf("no signing key at %s: run `felix serve` with default settings to create it, "+
			"or specify --key", path)
	}
	if err != nil {
		return nil, cli.UsageErrorf("--key: %w", err)
	}
	block, _ := pem.Decode(text)
	if block == nil {
		return nil, cli.UsageErrorf("--key: %s is not a PEM file", path)
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, cli.UsageErrorf("--key: %s contains no private key", path)
	}
	private, ok := parsed.(ed25519.PrivateKey)
	if !ok {
		return nil, cli.UsageErrorf("--key: %s is not an Ed25519 key", path)
	}
	public, ok := private.Public().(ed25519.PublicKey)
	if !ok {
		return nil, cli.UsageErrorf("--key: %s is not an Ed25519 key", path)
	}
	return auth.NewSigner(auth.DevelopmentKeyID(public), private.Seed())
}
