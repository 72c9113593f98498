package ctl

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/tenantcmd"
)

func TestTenantsAndNamespaces(t *testing.T) {
	c, _ := startDevNode(t)
	expectRun(t, cli.ExitOK, "", []string{"namespace", "create", "shop", "--display-name", "The shop", c},
		"created namespace shop")
	expectRun(t, cli.ExitRejected, "", []string{"namespace", "create", "shop", c}, "exists")
	expectRun(t, cli.ExitOK, "", []string{"namespace", "ls", c}, "shop       The shop")
	expectRun(t, cli.ExitOK, "", []string{"stream", "create", "orders", "-n", "shop", c}, "created")
	expectRun(t, cli.ExitNotFound, "", []string{"cache", "ls", "-n", "none", c},
		"namespace none does not exist: see felixctl namespace ls, or create it with felixctl namespace create none")
	expectRun(t, cli.ExitUsage, "", []string{"namespace", "rm", "shop", c},
		"namespace shop with 1 topic")
	expectRun(t, cli.ExitNotFound, "", []string{"namespace", "rm", "none", "--yes", c}, "felixctl namespace ls")
	gone := decode[[]cli.DeleteResult](t,
		expectRun(t, cli.ExitOK, "", []string{"namespace", "rm", "shop", "--yes", "--json", c}))
	if len(gone) != 1 || !gone[0].Deleted || gone[0].Name != "shop" {
		t.Errorf("got %+v", gone)
	}

	expectRun(t, cli.ExitOK, "", []string{"tenant", "create", "acme", "--display-name", "Acme", c},
		"created tenant acme")
	expectRun(t, cli.ExitRejected, "", []string{"tenant", "create", "acme", c}, "exists")
	expectRun(t, cli.ExitOK, "", []string{"tenant", "ls", c}, "acme     Acme", "default  -")
	expectRun(t, cli.ExitOK, "", []string{"tenant", "info", "acme", c}, "display name  Acme")
	if got := decode[apitypes.Tenant](t, expectRun(t, cli.ExitOK, "", []string{"tenant", "info", "acme", "--json", c})); got != (apitypes.Tenant{TenantID: "acme", DisplayName: "Acme"}) {
		t.Errorf("got %+v", got)
	}
	if got := expectRun(t, cli.ExitUsage, "", []string{"tenant", "rm", "acme", c}, "signing keys, pass --yes"); strings.Contains(got.err, "signing-key.pem") {
		t.Errorf("got %+v", got)
	}
	expectRun(t, cli.ExitUsage, "", []string{"tenant", "rm", "default", c}, "the development node's signing key",
		"remove signing-key.pem")
	expectRun(t, cli.ExitOK, "", []string{"tenant", "rm", "acme", "-y", c}, "deleted")
	expectRun(t, cli.ExitNotFound, "", []string{"tenant", "info", "acme", c},
		"tenant acme does not exist: see felixctl tenant ls")
}

func TestSigningKeys(t *testing.T) {
	c, _ := startDevNode(t)
	before := decode[[]tenantcmd.KeyRow](t, expectRun(t, cli.ExitOK, "", []string{"key", "ls", "--json", c}))
	if len(before) != 1 || before[0].State != "signing" {
		t.Fatalf("got %+v", before)
	}
	result := decode[tenantcmd.KeyRow](t, expectRun(t, cli.ExitOK, "", []string{"key", "create", "--json", c}))
	expectRun(t, cli.ExitOK, "", []string{"__complete", "key", "activate", c, ""}, result.ID)
	expectRun(t, cli.ExitOK, "", []string{"key", "activate", result.ID, c}, "activated signing key")
	expectRun(t, cli.ExitOK, "", []string{"key", "ls", c}, "KEY", result.ID, before[0].ID)
	if got := decode[[]tenantcmd.KeyRow](t, expectRun(t, cli.ExitOK, "", []string{"key", "ls", "--json", c})); got[0] != (tenantcmd.KeyRow{ID: result.ID, State: "signing"}) || got[1] != (tenantcmd.KeyRow{ID: before[0].ID, State: "verifying"}) {
		t.Errorf("got %+v", got)
	}
	expectRun(t, cli.ExitUsage, "", []string{"key", "rm", before[0].ID, c}, "invalidate the tokens it signed",
		"remove signing-key.pem", "restart the node")
	expectRun(t, cli.ExitRejected, "", []string{"key", "rm", result.ID, "--yes", c}, "409")
	expectRun(t, cli.ExitNotFound, "", []string{"key", "rm", "none", "--yes", c}, "felixctl key ls")
	expectRun(t, cli.ExitNotFound, "", []string{"key", "activate", "none", c}, "none")
	expectRun(t, cli.ExitOK, "", []string{"key", "rm", before[0].ID, "--yes", c}, "deleted")
	expectRun(t, cli.ExitRejected, "", []string{"key", "ls", c}, "rejected the token") // the token's signing key was deleted
}

// TestAdminUsageErrors checks that invalid arguments are rejected before any request is sent.
func TestAdminUsageErrors(t *testing.T) {
	settings := []string{"--controlplane-url=http://" + unusedAddr, "--controlplane-token=x", "--tenant=t"}
	for name, tt := range map[string]struct {
		args []string
		want string
	}{
		"no_names": {[]string{"namespace", "rm"}, "NAME is missing: felixctl namespace rm NAME..."},
		"extra_argument": {
			[]string{"stream", "ls", "x"}, "unexpected argument \"x\"; usage: felixctl topic list (see",
		},
		"no_name": {
			[]string{"stream", "create"},
			"NAME is missing: felixctl topic create NAME... (see felixctl topic create --help)",
		},
		"bad_consistency": {[]string{"stream", "create", "x", "--consistency", "all"}, "one of auto, leader, quorum"},
		"bad_routing":     {[]string{"stream", "create", "x", "--routing", "random"}, "one of modulo, jump_hash"},
		"zero_retention": {
			[]string{"stream", "create", "x", "--retention-secs", "0"},
			"use a form like 90s, 12h, 7d or 1h30m",
		},
		"bad_bytes":            {[]string{"stream", "set", "x", "--retention-bytes", "1,5GB"}, "--retention-bytes"},
		"nothing_to_set":       {[]string{"stream", "set", "x"}, "nothing to change"},
		"cache_nothing_to_set": {[]string{"cache", "set", "x"}, "nothing to change"},
		"immutable_setting":    {[]string{"stream", "set", "x", "--shards", "2"}, "unknown flag: --shards"},
		"bad_action": {
			[]string{"rbac", "policy", "add", "p:a", "stream:t/n/s", "stream.fly"},
			"valid actions are stream.publish, ",
		},
		"bad_object": {
			[]string{"rbac", "policy", "add", "p:a", "river:t/n/s", "stream.publish"}, "must start with",
		},
		"wrong_object": {
			[]string{"rbac", "policy", "rm", "p:a", "stream:t/n/s", "tenant.manage"}, "cannot be granted",
		},
		"no_subject": {
			[]string{"rbac", "policy", "add", "", "stream:t/n/s", "stream.publish"}, "SUBJECT is empty",
		},
		"few_arguments":     {[]string{"rbac", "grouping", "add", "p:a"}, "ROLE is missing"},
		"unknown_command":   {[]string{"stream", "lst"}, "did you mean list"},
		"no_subcommand":     {[]string{"node", "reboot", "n"}, "unknown command"},
		"no_namespace_flag": {[]string{"node", "ls", "-n", "x"}, "unknown shorthand"},
	} {
		t.Run(name, func(t *testing.T) {
			got := runCtl(t, "", nil, append(tt.args, settings...)...)
			if got.status != cli.ExitUsage || got.out != "" || !strings.Contains(got.err, tt.want) {
				t.Errorf("got %+v, want status %d and %q", got, cli.ExitUsage, tt.want)
			}
		})
	}
}

func TestCaches(t *testing.T) {
	c, _ := startDevNode(t)
	expectRun(t, cli.ExitOK, "",
		[]string{"cache", "create", "sessions", "--shards", "2", "--display-name", "Sessions", c},
		"created cache sessions with 2 partitions")
	expectRun(t, cli.ExitOK, "",
		[]string{"cache", "create", "sessions", "--shards", "2", "--display-name", "Sessions", "--json", c},
		`"result": "unchanged"`)
	expectRun(t, cli.ExitRejected, "", []string{"cache", "create", "sessions", "--shards", "3", c}, "409 exists")
	expectRun(t, cli.ExitOK, "", []string{"cache", "ls", c}, "sessions  2           1         leader       Sessions")
	expectRun(t, cli.ExitOK, "", []string{"cache", "info", "sessions", c}, "display name  Sessions")
	if got := decode[map[string]any](t, expectRun(t, cli.ExitOK, "", []string{"cache", "info", "sessions", "--json", c})); got["cache"] != "sessions" || got["partitions"] != 2.0 {
		t.Errorf("got %+v", got)
	}
	expectRun(t, cli.ExitOK, "", []string{"cache", "set", "sessions", "--display-name", "", c},
		"display_name  Sessions")
	expectRun(t, cli.ExitNotFound, "", []string{"cache", "set", "none", "--display-name", "x", c}, "felixctl cache ls")
	expectRun(t, cli.ExitOK, "", []string{"__complete", "cache", "info", c, ""}, "sessions\n")
	expectRun(t, cli.ExitUsage, "", []string{"cache", "rm", "sessions", c}, "(no keys), pass --yes")
	expectRun(t, cli.ExitUsage, "", []string{"namespace", "rm", "default", c}, "and 1 cache (no keys), pass --yes")
	expectRun(t, cli.ExitNotFound, "", []string{"cache", "rm", "sessions", "none", "--yes", c}, "nothing was deleted")
	expectRun(t, cli.ExitOK, "", []string{"cache", "rm", "sessions", "--yes", c}, "sessions  deleted")
	if got := decode[[]apitypes.Cache](t, expectRun(t, cli.ExitOK, "", []string{"cache", "ls", "--json", c})); len(got) != 0 {
		t.Errorf("got %+v", got)
	}
}

func TestRevocationOfASubjectNeedsATrustedIssuer(t *testing.T) {
	c, _ := startDevNode(t)
	const issuer = "https://idp.example/"
	expectRun(t, cli.ExitOK, "", []string{"issuer", "add", issuer, "--audience", "a", "--subject-claim", "oid", c})
	expectRun(t, cli.ExitNotFound, "", []string{"issuer", "revoke", "https://idp.example", "ann", c}, `"`+issuer+`"`)
	expectRun(t, cli.ExitOK, "", []string{"issuer", "revoke", issuer, "ann", c}, "no login matched", `"oid"`)
}
