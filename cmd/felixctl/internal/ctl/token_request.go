package ctl

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"net/http"
	"path/filepath"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// developmentBootstrapFile holds the URL and secret of a development node's bootstrap listener. It is stored next to
// the signing key.
const developmentBootstrapFile = "bootstrap.json"

// requestDevToken asks a running development node to issue a token with the permissions that its access rules grant.
// dir is the node's dev directory. If allow is not empty, the token is limited to those permissions.
func (a *app) requestDevToken(ctx context.Context, dir string, claims auth.Claims, allow []string) (string, error) {
	text, err := cli.ReadLimited(filepath.Join(dir, developmentBootstrapFile), 64<<10)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", cli.NotFoundErrorf("no development node files in %s: "+
			"run `felix serve` with default settings in this directory, or point --key at the node's signing key", dir)
	case err != nil:
		return "", cli.UsageErrorf("--key: %w", err)
	}
	var node struct{ URL, Token string }
	if err := json.Unmarshal(text, &node); err != nil {
		return "", cli.UsageErrorf("--key: %s is not a valid bootstrap file",
			filepath.Join(dir, developmentBootstrapFile))
	}
	c := a.NewBootstrapClient(node.URL, node.Token)
	defer c.Close()
	in := apitypes.DevTokenRequest{Principal: claims.Principal}
	in.Audience = &claims.Audience
	if len(allow) > 0 {
		in.Requested, in.Permissions = []string{}, allow
	}
	var out apitypes.Token
	err = c.Do(ctx, http.MethodPost, cli.JoinPath("internal", "bootstrap", "tenants", claims.Tenant, "dev-token"), in,
		&out)
	var serverErr *cli.APIError
	if errors.As(err, &serverErr) && serverErr.Status == http.StatusUnauthorized ||
		cli.ExitStatusOf(err) == cli.ExitUnreachable {
		return "", cli.UnreachableErrorf("the development node for %s is not running: start it with `felix serve`", dir)
	}
	return out.Token, cli.WithOp("create token", err)
}
