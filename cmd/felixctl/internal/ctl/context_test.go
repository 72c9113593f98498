package ctl

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// TestContextLifecycle adds, selects and removes contexts, and checks that manual edits to the file are preserved.
func TestContextLifecycle(t *testing.T) {
	file := filepath.Join(t.TempDir(), "felixctl", "config.toml")
	c := "--config=" + file
	expectRun(t, cli.ExitOK, "", []string{"context", "ls", c}, "NAME")
	expectRun(t, cli.ExitNotFound, "", []string{"context", "current", c}, "felixctl context use")
	expectRun(t, cli.ExitNotFound, "", []string{"context", "use", "dev", c}, "felixctl context add")
	expectRun(t, cli.ExitUsage, "", []string{"context", "add", "dev", c}, "needs settings")
	expectRun(t, cli.ExitUsage, "", []string{"context", "add", "a b", "--tenant", "t", c}, "invalid context name")
	expectRun(t, cli.ExitUsage, "", []string{"context", "add", "dev", "--kafka-security", "none", c},
		"--kafka-security")
	expectRun(t, cli.ExitNotFound, "", []string{"context", "add", "dev", "--from", file, c}, "--from")

	added := decode[contextRow](t, expectRun(t, cli.ExitOK, "", []string{
		"context", "add", "dev", "--brokers", "127.0.0.1:5001", "--kafka-brokers", "127.0.0.1:9093", "--kafka-security",
		"plaintext", "--tenant", "acme",
		"-n", "shop", "--token-file", "token", "--controlplane-token", "hunter2", "--use", "--json", c,
	}))
	if !added.Current || added.Brokers != "127.0.0.1:5001" || !filepath.IsAbs(added.Token) ||
		added.ControlToken != "(inline)" {
		t.Errorf("got %+v", added)
	}
	info, err := os.Stat(file)
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Fatalf("got mode %v, %v, want 0600", info.Mode(), err)
	}
	expectRun(t, cli.ExitFailure, "", []string{"context", "add", "dev", "--tenant", "t", c}, "felixctl context rm dev")

	// Simulate a manual edit that adds comments and a table.
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	mine := string(text) + "\n# the big one\n[context.prod]\ncontrolplane_url = 'https://felix.example' # behind the VPN"
	if err := os.WriteFile(file, []byte(mine), 0o600); err != nil {
		t.Fatal(err)
	}
	got := expectRun(t, cli.ExitOK, "", []string{"context", "ls", c}, "*  dev", "https://felix.example")
	if strings.Contains(got.out, "hunter2") {
		t.Errorf("output contains a token: %s", got.out)
	}
	expectRun(t, cli.ExitOK, "", []string{"context", "use", "prod", c}, "switched to context prod")
	expectRun(t, cli.ExitOK, "", []string{"context", "current", c}, "prod\n")
	expectRun(t, cli.ExitOK, "", []string{"context", "current", "--context", "dev", c}, "dev\n")
	expectRun(t, cli.ExitNotFound, "", []string{"context", "current", "--context", "none", c}, "available: dev, prod")
	expectRun(t, cli.ExitOK, "", []string{"context", "add", "third", "--tenant", `a"b\c`, c}, "context third")
	expectRun(t, cli.ExitOK, "", []string{"context", "rm", "dev", c}, "removed context dev")
	expectRun(t, cli.ExitNotFound, "", []string{"context", "rm", "dev", c}, "no context")
	text, err = os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for _, kept := range []string{"# the big one", "# behind the VPN", `current = "prod"`, `tenant = "a\"b\\c"`} {
		if !strings.Contains(string(text), kept) {
			t.Errorf("%q is missing from\n%s", kept, text)
		}
	}
	if strings.Contains(string(text), "hunter2") {
		t.Errorf("the removed context's token is still in\n%s", text)
	}
	expectRun(t, cli.ExitOK, "", []string{"context", "rm", "prod", c}, "no current context now")
	expectRun(t, cli.ExitNotFound, "", []string{"context", "current", c}, "no context is in use")
	if list := decode[[]contextRow](t, expectRun(t, cli.ExitOK, "", []string{"context", "ls", "--json", c})); len(list) != 1 || list[0].Tenant != `a"b\c` {
		t.Errorf("got %+v", list)
	}
	expectRun(t, cli.ExitOK, "", []string{"__complete", "context", "use", c, ""}, "third\n")

	if err := os.Chmod(file, 0o644); err != nil {
		t.Fatal(err)
	}
	expectRun(t, cli.ExitOK, "", []string{"context", "add", "open", "--token", "x", c})
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("rewritten file: got mode %v, %v, want 0600", info.Mode(), err)
	}
	if err := os.Chmod(file, 0o640); err != nil {
		t.Fatal(err)
	}
	expectRun(t, cli.ExitOK, "", []string{"context", "ls", c}, "chmod 600")
	if err := os.WriteFile(file, []byte("[context.dev]\ncolour = \"red\"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	expectRun(t, cli.ExitUsage, "", []string{"context", "ls", c}, "line 2: unknown key colour")
	expectRun(t, cli.ExitUsage, "", []string{"context", "add", "dev", "--tenant", "t", c}, "unknown key colour")
	expectRun(t, cli.ExitUsage, "", []string{"cache", "ls", c}, "unknown key colour")
	expectRun(t, cli.ExitOK, "", []string{"version", c}, "felixctl")
}

func TestContextValidate(t *testing.T) {
	c, dev := startDevNode(t)
	expectRun(t, cli.ExitOK, "", []string{"context", "validate", c}, "control", "native", "kafka",
		"token accepted for tenant default until",
		"SASL authentication succeeded")
	rows := decode[[]checkRow](t, expectRun(t, cli.ExitOK, "", []string{"context", "validate", "dev", "--json", c}))
	if len(rows) != 4 || !rows[0].OK || !rows[1].OK || !rows[2].OK || !rows[3].OK {
		t.Errorf("got %+v", rows)
	}
	got := expectRun(t, cli.ExitRejected, "",
		[]string{"context", "validate", "--token-file", filepath.Join(dev, "api-token"), "--json", c})
	rows = decode[[]checkRow](t, got)
	if !rows[0].OK || rows[1].OK || rows[1].Exit != cli.ExitRejected ||
		!strings.Contains(rows[1].Result, "felix-controlplane") {
		t.Errorf("got %+v", rows)
	}
	expectRun(t, cli.ExitUnreachable, "",
		[]string{"context", "validate", "--controlplane-url", "http://" + unusedAddr, c}, "FAILED",
		"cannot reach the control API")
	expectRun(t, cli.ExitNotFound, "", []string{"context", "validate", "none", c}, "no context \"none\"")

	// Import the node's context under a new name.
	file := "--config=" + filepath.Join(t.TempDir(), "config.toml")
	expectRun(t, cli.ExitOK, "",
		[]string{"context", "add", "mine", "--from", filepath.Join(dev, "felixctl.toml"), "-n", "shop", "--use", file},
		"made it current")
	expectRun(t, cli.ExitOK, "", []string{"context", "validate", file}, "kafka")
	expectRun(t, cli.ExitNotFound, "", []string{"cache", "ls", file}, "namespace shop does not exist")
	expectRun(t, cli.ExitOK, "", []string{"cache", "ls", "-n", "default", file}, "CACHE")
}
