package ctl

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func TestTokenShow(t *testing.T) {
	dev := newServer(t, "api_bind=").devDir()
	file := filepath.Join(dev, "token")
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	token := strings.TrimSpace(string(text))
	for name, run := range map[string]func() runResult{
		"file":       func() runResult { return runCtl(t, "", nil, "token", "show", file) },
		"stdin":      func() runResult { return runCtl(t, string(text), nil, "token", "show", "-") },
		"token_file": func() runResult { return runCtl(t, "", nil, "token", "show", "--token-file", file) },
		"variable":   func() runResult { return runCtl(t, "", []string{"FELIX_AUTH_TOKEN=" + token}, "token", "show") },
		"file_over_variable": func() runResult {
			return runCtl(t, "", []string{"FELIX_AUTH_TOKEN=a.b.c"}, "token", "show", "--token-file", file)
		},
		"file_over_file_variable": func() runResult {
			return runCtl(t, "", []string{"FELIX_AUTH_TOKEN_FILE=" + file + ".none"}, "token", "show", "--token-file",
				file)
		},
		"token_over_variables": func() runResult {
			return runCtl(t, "", []string{"FELIX_AUTH_TOKEN=a.b.c", "FELIX_AUTH_TOKEN_FILE=" + file + ".none"}, "token",
				"show", "--token", token)
		},
		"file_variable": func() runResult {
			return runCtl(t, "", []string{"FELIX_AUTH_TOKEN_FILE=" + file}, "token",
				"show")
		},
	} {
		got := run()
		if got.status != cli.ExitOK || got.err != "" || strings.Contains(got.out, token) {
			t.Errorf("%s: got %+v, want the claims without the token", name, got)
		}
		for _, want := range []string{"tenant", "default", "p:developer", auth.AudienceBroker, "(in 2", "allows", "tenant.manage:tenant:default"} {
			if !strings.Contains(got.out, want) {
				t.Errorf("%s: got %q, want %q in it", name, got.out, want)
			}
		}
	}
	got := runCtl(t, "", nil, "token", "show", filepath.Join(dev, "api-token"), "-o", "json")
	var row tokenRow
	if err := json.Unmarshal([]byte(got.out), &row); err != nil || row.Audience != auth.AudienceControlPlane ||
		row.Expired || row.Token != "" {
		t.Errorf("got %+v from %+v, %v", row, got, err)
	}
}

func TestTokenShowErrors(t *testing.T) {
	none := filepath.Join(t.TempDir(), "none")
	tests := []struct {
		name, in string
		args     []string
		status   int
		want     string
	}{
		{"nothing", "", nil, cli.ExitUsage, "no token"},
		{"no_file", "", []string{none}, cli.ExitNotFound, "none"},
		{"no_token", "secret words", []string{"-"}, cli.ExitUsage, "not a Felix token"},
		{"directory", "", []string{filepath.Dir(none)}, cli.ExitUsage, "is a directory"},
		{"two", "", []string{"a", "b"}, cli.ExitUsage, "unexpected argument"},
		{"output", "", []string{"-o", "xml"}, cli.ExitUsage, "must be table or json"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := runCtl(t, tt.in, nil, append([]string{"token", "show"}, tt.args...)...)
			if got.status != tt.status || !strings.Contains(got.err, tt.want) ||
				strings.Contains(got.err, "secret words") {
				t.Errorf("got %+v, want status %d and %q", got, tt.status, tt.want)
			}
		})
	}
}

func TestTokenMint(t *testing.T) {
	dev := newServer(t, "api_bind=").devDir()
	key := filepath.Join(dev, "signing-key.pem")
	got := runCtl(t, "", nil, "token", "mint", "--key", key, "--principal", "p:reader", "--allow",
		"stream.subscribe:stream:default/*/*", "--ttl", "8h")
	if got.status != cli.ExitOK {
		t.Fatalf("got %+v", got)
	}
	u, err := auth.ParseUnverified(strings.TrimSuffix(got.out, "\n"))
	if err != nil {
		t.Fatal(err)
	}
	if u.Tenant != "default" || u.Principal != "p:reader" || u.Audience != auth.AudienceBroker ||
		len(u.Permissions) != 1 || u.Expires.Sub(u.Issued) != 8*time.Hour {
		t.Errorf("got %+v", u)
	}
	// The minted token must have the same key ID as the node's own tokens.
	own, err := os.ReadFile(filepath.Join(dev, "token"))
	if err != nil {
		t.Fatal(err)
	}
	if o, err := auth.ParseUnverified(strings.TrimSpace(string(own))); err != nil || o.KeyID != u.KeyID {
		t.Errorf("got key %s, want %s, %v", u.KeyID, o.KeyID, err)
	}
	got = runCtl(t, "", nil, "token", "mint", "--key", key, "--audience", "controlplane", "--tenant", "default",
		"--json")
	var row tokenRow
	if err := json.Unmarshal([]byte(got.out), &row); err != nil || row.Tenant != "default" ||
		row.Audience != auth.AudienceControlPlane || row.Token == "" {
		t.Errorf("got %+v from %+v, %v", row, got, err)
	}
}

func TestTokenMintErrors(t *testing.T) {
	dev := newServer(t, "api_bind=").devDir()
	key := filepath.Join(dev, "signing-key.pem")
	garbage := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(garbage, []byte("secret words"), 0o600); err != nil {
		t.Fatal(err)
	}
	tests := []struct {
		name   string
		args   []string
		status int
		want   string
	}{
		{"no_key", []string{"--key", garbage + "2"}, cli.ExitNotFound, "felix serve"},
		{"garbage", []string{"--key", garbage}, cli.ExitUsage, "not a PEM file"},
		{"certificate", []string{"--key", filepath.Join(dev, "token")}, cli.ExitUsage, "not a PEM file"},
		{"audience", []string{"--key", key, "--audience", "console"}, cli.ExitUsage, "must be broker or controlplane"},
		{"too_long", []string{"--key", key, "--ttl", "10000h"}, cli.ExitUsage, "--ttl"},
		{"too_short", []string{"--key", key, "--ttl", "0s"}, cli.ExitUsage, "--ttl"},
		{"other_tenant_without_api", []string{"--key", key, "--tenant", "acme"}, cli.ExitNotFound, "felix serve"},
		{
			"ttl_of_another_tenant",
			[]string{"--key", key, "--tenant", "acme", "--ttl", "8h"},
			cli.ExitUsage,
			"the node decides",
		},
		{
			"permission",
			[]string{"--key", key, "--allow", "stream.fly:stream:a/b/c"},
			cli.ExitUsage,
			"valid actions are stream.publish, ",
		},
		{"principal", []string{"--key", key, "--principal", ""}, cli.ExitUsage, "principal"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := runCtl(t, "", nil, append([]string{"token", "mint"}, tt.args...)...)
			if got.status != tt.status || got.out != "" || !strings.Contains(got.err, tt.want) ||
				strings.Contains(got.err, "secret words") {
				t.Errorf("got %+v, want status %d and %q", got, tt.status, tt.want)
			}
		})
	}
}

// TestTokenMintForOtherTenant creates a tenant on a development node, mints tokens for it and uses them.
func TestTokenMintForOtherTenant(t *testing.T) {
	c, dev := startDevNode(t)
	key := "--key=" + filepath.Join(dev, "signing-key.pem")
	mint := func(args ...string) string {
		return strings.TrimSpace(expectRun(t, cli.ExitOK, "",
			append([]string{"token", "mint", key, "--tenant", "acme"}, args...)).out)
	}
	expectRun(t, cli.ExitNotFound, "", []string{"token", "mint", key, "--tenant", "acme"}, "tenant acme does not exist")
	expectRun(t, cli.ExitOK, "", []string{"tenant", "create", "acme", c})
	expectRun(t, cli.ExitRejected, "", []string{"namespace", "ls", "--tenant", "acme", c},
		"`felixctl token mint --tenant acme --audience controlplane`")
	expectRun(t, cli.ExitRejected, "", []string{"sub", "orders", "--tenant", "acme", c},
		"`felixctl token mint --tenant acme`")
	expectRun(t, cli.ExitRejected, "", []string{"topic", "ls", "--tenant", "acme", c},
		"`felixctl token mint --tenant acme`")
	acme := []string{
		"--tenant=acme", "--controlplane-token=" + mint("--audience", "controlplane"), "--token=" + mint(), c,
	}
	in := func(args ...string) []string { return append(args, acme...) }
	expectRun(t, cli.ExitOK, "", in("namespace", "create", "shop"))
	expectRun(t, cli.ExitOK, "", in("stream", "create", "orders", "-n", "shop"))
	expectRun(t, cli.ExitOK, "", in("pub", "orders", "tea", "-n", "shop"))
	expectRun(t, cli.ExitOK, "", in("sub", "orders", "-n", "shop", "--exit"), "tea\n")
	expectRun(t, cli.ExitRejected, "", in("tenant", "ls")) // the token has no cluster-wide permissions

	u, err := auth.ParseUnverified(mint("--allow", "stream.subscribe:stream:acme/shop/orders"))
	if err != nil || u.Principal != auth.DeveloperPrincipal || len(u.Permissions) != 1 ||
		u.Permissions[0] != "stream.subscribe:stream:acme/shop/orders" {
		t.Errorf("got %+v, %v", u, err)
	}
	expectRun(t, cli.ExitRejected, "",
		[]string{"token", "mint", key, "--tenant", "acme", "--allow", "tenant.manage:cluster:*"}, "none of the requested")
	if row := decode[tokenRow](t, expectRun(t, cli.ExitOK, "", []string{"token", "mint", key, "--tenant", "acme", "--json"})); row.Tenant != "acme" || row.Token == "" {
		t.Errorf("got %+v", row)
	}

	// Simulate files left by a stopped node.
	text := fmt.Sprintf(`{"url":"http://%s","token":"x"}`, unusedAddr)
	if err := os.WriteFile(filepath.Join(dev, developmentBootstrapFile), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	expectRun(t, cli.ExitUnreachable, "", []string{"token", "mint", key, "--tenant", "acme"}, "is not running",
		"felix serve")
}

func TestTokenMintRejectsPrincipalWithoutRules(t *testing.T) {
	key := "--key=" + filepath.Join(newServer(t).devDir(), "signing-key.pem")
	expectRun(t, cli.ExitRejected, "", []string{"token", "mint", key, "--principal", "p:misspelled"}, "has no permissions")
}
