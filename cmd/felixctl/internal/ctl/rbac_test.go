package ctl

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func TestAccessRules(t *testing.T) {
	c, _ := startDevNode(t)
	rule := []string{"role:reader", "stream:default/default/*", "stream.subscribe"}
	command := func(words ...string) []string {
		return append(append([]string{"rbac", "policy", words[0]}, rule...), append(words[1:], c)...)
	}
	expectRun(t, cli.ExitOK, "", command("add"), "granted role:reader permission stream.subscribe")
	expectRun(t, cli.ExitOK, "", command("add"), "already present")
	expectRun(t, cli.ExitOK, "", []string{"rbac", "policy", "ls", c}, "SUBJECT      OBJECT",
		"role:reader  stream:default/default/*")
	if got := decode[[]apitypes.Policy](t, expectRun(t, cli.ExitOK, "", []string{"rbac", "policy", "ls", "--subject", "none", "--json", c})); len(got) != 0 {
		t.Errorf("got %+v", got)
	}
	expectRun(t, cli.ExitOK, "", []string{"rbac", "grouping", "add", "p:alice", "role:reader", c},
		"assigned role:reader to p:alice")
	if got := decode[[]apitypes.Grouping](t, expectRun(t, cli.ExitOK, "", []string{"rbac", "grouping", "ls", "--role", "role:reader", "--json", c})); len(got) != 1 {
		t.Errorf("got %+v", got)
	}
	expectRun(t, cli.ExitUsage, "", []string{"rbac", "grouping", "rm", "p:alice", "role:reader", c}, "pass --yes")
	expectRun(t, cli.ExitOK, "", []string{"rbac", "grouping", "rm", "p:alice", "role:reader", "--yes", c}, "removed")
	expectRun(t, cli.ExitNotFound, "", []string{"rbac", "grouping", "rm", "p:alice", "role:reader", "--yes", c},
		"grouping does not exist")
	expectRun(t, cli.ExitOK, "", command("rm", "--yes"), "removed the policy granting role:reader permission")
	expectRun(t, cli.ExitNotFound, "", command("rm", "--yes"), "404")
}

// TestRBACRequests checks the method, path and body of the HTTP requests that the rbac commands send.
func TestRBACRequests(t *testing.T) {
	var got []string
	status := http.StatusCreated
	flags := fakeAPI(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		got = append(got, r.Method+" "+r.URL.Path+" "+string(body))
		switch {
		case r.Method == http.MethodGet && r.URL.Query().Get("limit") == "":
			t.Errorf("list request has no page limit: %s", r.URL)
		case r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, "policies"):
			_, _ = io.WriteString(w,
				`{"items":[{"subject":"a","object":"stream:t/n/s","action":"stream.publish"},{"subject":"b","object":"stream:t/n/s","action":"stream.publish"}]}`)
		case r.Method == http.MethodGet:
			_, _ = io.WriteString(w, `{"items":[{"user":"p:a","role":"r"},{"user":"p:b","role":"s"}]}`)
		case r.Method == http.MethodDelete:
			w.WriteHeader(http.StatusNoContent)
		default:
			w.WriteHeader(status)
			_, _ = w.Write(body)
		}
	})
	run := func(want int, args ...string) runResult {
		t.Helper()
		got := runCtl(t, "", nil, append(args, flags...)...)
		if got.status != want {
			t.Fatalf("%v: got %+v, want status %d", args, got, want)
		}
		return got
	}
	if out := run(cli.ExitOK, "rbac", "policy", "ls", "--subject", "b").out; strings.Count(out, "\n") != 3 {
		t.Errorf("got %q", out)
	}
	if list := decode[[]apitypes.Grouping](t, run(cli.ExitOK, "rbac", "grouping", "ls", "--role", "r", "--json")); len(list) != 2 || list[0].User != "p:a" {
		t.Errorf("got %+v", list)
	}
	got = nil
	run(cli.ExitOK, "rbac", "policy", "add", "role:x", "stream:t/n/*", "stream.subscribe")
	run(cli.ExitOK, "rbac", "grouping", "add", "p:a", "role:x", "--json")
	run(cli.ExitUsage, "rbac", "policy", "rm", "role:x", "stream:t/n/*", "stream.subscribe")
	run(cli.ExitOK, "rbac", "policy", "rm", "role:x", "stream:t/n/*", "stream.subscribe", "--yes")
	run(cli.ExitOK, "rbac", "grouping", "rm", "p:a", "role:x", "--yes")
	rule, pair := `{"subject":"role:x","object":"stream:t/n/*","action":"stream.subscribe"}`,
		`{"user":"p:a","role":"role:x"}`
	for i, want := range []string{
		"POST /v1/tenants/t/rbac/policies " + rule, "POST /v1/tenants/t/rbac/groupings " + pair,
		"DELETE /v1/tenants/t/rbac/policies " + rule, "DELETE /v1/tenants/t/rbac/groupings " + pair,
	} {
		if i >= len(got) || got[i] != want {
			t.Fatalf("got %q, want %q at %d", got, want, i)
		}
	}
	status = http.StatusOK
	if out := run(cli.ExitOK, "rbac", "grouping", "add", "p:a", "role:x").out; !strings.Contains(out, "already present") {
		t.Errorf("got %q", out)
	}
}
