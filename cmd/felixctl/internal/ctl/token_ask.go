package ctl

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"net/http"
	"path/filepath"

	"github.com/felixlog/felix/auth"
)

// @ holds the URL and secret of a development node's bootstrap listener. It is stored next to the signing key.
const developmentBootstrapFile = "bootstrap.json"

// @ asks a running development node to issue a token. It is used for tenants whose signing key is not in a file. dir
// is the node's dev directory.
func (a *app) requestDevToken(ctx context.Context, dir string, claims auth.Claims, allow []string) (string, error) {
	text, err := readLimited(filepath.Join(dir, developmentBootstrapFile), 64<<10)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", notFoundErrorf("no development node files in %s: run `felix serve` with default settings in this directory, or point --key at the node's signing key", dir)
	case err != nil:
		return "", usageErrorf("--key: %w", err)
	}
	var node struct{ URL, Token string }
	if err := json.Unmarshal(text, &node); err != nil {
		return "", usageErrorf("--key: %s is not a valid bootstrap file", filepath.Join(dir, developmentBootstrapFile))
	}
	c := &controlClient{app: a, base: node.URL, http: &http.Client{}, bootstrapToken: node.Token}
	defer c.close()
	in := map[string]any{"principal": claims.Principal, "audience": claims.Audience}
	if len(allow) > 0 {
		in["requested"], in["permissions"] = []string{}, allow
	}
	var out struct {
		Token string `json:"felix_token"`
	}
	err = c.do(ctx, http.MethodPost, joinPath("internal", "bootstrap", "tenants", claims.Tenant, "dev-token"), in, &out)
	var serverErr *APIError
	if errors.As(err, &serverErr) && serverErr.Status == http.StatusUnauthorized || exitStatusOf(err) == exitUnreachable {
		return "", unreachableErrorf("the development node for %s is not running: start it with `felix serve`", dir)
	}
	return out.Token, withOp("create token", err)
}
