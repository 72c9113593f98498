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

// developmentBootstrap is the file, beside its signing key, in which a development node says where it makes tokens of other tenants.
const developmentBootstrap = "bootstrap.json"

// askToken has a development node make a token with the key of a tenant that only the node has. dir holds the node's development files.
func (a *app) askToken(ctx context.Context, dir string, claims auth.Claims, allow []string) (string, error) {
	text, err := readLimited(filepath.Join(dir, developmentBootstrap), 64<<10)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", missingErrorf("no development node has left its files in %s: start `felix serve` without settings and run this in the same directory, "+
			"or name its signing key with --key", dir)
	case err != nil:
		return "", usageErrorf("--key: %w", err)
	}
	var node struct{ URL, Token string }
	if err := json.Unmarshal(text, &node); err != nil {
		return "", usageErrorf("--key: %s is not what a development node writes", filepath.Join(dir, developmentBootstrap))
	}
	c := &control{app: a, base: node.URL, http: &http.Client{}, bootstrap: node.Token}
	defer c.close()
	in := map[string]any{"principal": claims.Principal, "audience": claims.Audience}
	if len(allow) > 0 {
		in["requested"], in["permissions"] = []string{}, allow
	}
	var out struct {
		Token string `json:"felix_token"`
	}
	err = c.do(ctx, http.MethodPost, path("internal", "bootstrap", "tenants", claims.Tenant, "dev-token"), in, &out)
	var no *apiRefusal
	if errors.As(err, &no) && no.Status == http.StatusUnauthorized || statusOf(err) == exitUnreachable {
		return "", unreachableErrorf("the development node whose files are in %s does not run: start it with `felix serve`", dir)
	}
	return out.Token, about("make a token", err)
}
