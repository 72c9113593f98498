package ctl

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/server/servertest"
)

// development runs a node in the single-node profile with all its listeners and returns the flag that names its context, and its
// directory of development files.
func startFullNode(t *testing.T) (config, dev string) {
	t.Helper()
	dir := t.TempDir()
	servertest.Start(t, servertest.WithDataDir(dir))
	dev = filepath.Join(dir, "dev")
	return "--config=" + filepath.Join(dev, "felixctl.toml"), dev
}

func TestStreamLifecycle(t *testing.T) {
	c, _ := startFullNode(t)
	expectRun(t, exitOK, "", []string{"stream", "ls", c}, "STREAM", "MAX AGE")
	expectRun(t, exitOK, "", []string{"stream", "create", "orders", "--shards", "3", "--retention-secs", "90000", "--consistency", "Quorum", c}, "created stream orders with 3 shards")
	same := expectRun(t, exitOK, "", []string{"stream", "create", "orders", "--shards", "3", "--retention-secs", "90000", "--consistency", "quorum", "--json", c})
	result := decode[struct {
		streamRow
		Result string
	}](t, same)
	if result.Result != "unchanged" || result.Shards != 3 || !result.Durable || result.Routing != routingModulo || *result.Retention.MaxAgeSeconds != 90000 {
		t.Errorf("got %+v", result)
	}
	expectRun(t, exitRejected, "", []string{"stream", "create", "orders", "--shards", "2", c}, "another configuration", "409 exists", "shards is 3 (requested 2); ")
	expectRun(t, exitRejected, "", []string{"stream", "create", "orders", "--shards", "3", "--retention-secs", "90001", "--consistency", "quorum", c},
		": retention.max_age_seconds is 90000 (requested 90001)\n")
	expectRun(t, exitOK, "", []string{"stream", "create", "positions", "--durable=false", c}, "created")

	expectRun(t, exitOK, "", []string{"stream", "ls", c}, "orders     3", "1d1h", "positions  1", "no", "default")
	list := decode[[]streamRow](t, expectRun(t, exitOK, "", []string{"stream", "ls", "-o", "json", c}))
	if len(list) != 2 || list[0].Stream != "orders" || list[1].Durable {
		t.Errorf("got %+v", list)
	}
	expectRun(t, exitOK, "", []string{"stream", "info", "orders", "--shards", c}, "consistency  quorum", "GENERATION", "node-1", "active")
	info := decode[streamInfo](t, expectRun(t, exitOK, "", []string{"stream", "info", "orders", "--shards", "--json", c}))
	if len(info.ShardList) != 3 || info.ShardList[2].Shard != 2 || info.ShardList[2].Leader != "node-1" {
		t.Errorf("got %+v", info)
	}

	changes := decode[[]fieldChange](t, expectRun(t, exitOK, "", []string{"stream", "set", "orders", "--retention-bytes", "5000", "--delivery", "at-most-once", "--json", c}))
	if len(changes) != 2 || changes[0] != (fieldChange{"retention.max_size_bytes", "default", "5000"}) || changes[1] != (fieldChange{"delivery", "AtLeastOnce", "AtMostOnce"}) {
		t.Errorf("got %+v", changes)
	}
	expectRun(t, exitOK, "", []string{"stream", "set", "orders", "--retention-secs", "default", c}, "retention.max_age_seconds  90000   default")
	if r := decode[streamInfo](t, expectRun(t, exitOK, "", []string{"stream", "info", "orders", "--json", c})).Retention; r.MaxAgeSeconds != nil || r.MaxSizeBytes == nil {
		t.Errorf("changing one retention limit affected the other: %+v", r)
	}
	expectRun(t, exitOK, "", []string{"stream", "set", "orders", "--delivery", "at-most-once", c}, "no changes")

	expectRun(t, exitUsage, "", []string{"stream", "rm", "orders", c}, "to permanently delete stream orders and its records (3 shards), pass --yes")
	expectRun(t, exitNotFound, "", []string{"stream", "rm", "orders", "none", "--yes", c}, "nothing was deleted", "no stream none", "felixctl stream ls")
	expectRun(t, exitOK, "", []string{"stream", "rm", "orders", "positions", "--yes", c}, "orders     deleted", "positions  deleted")
	expectRun(t, exitNotFound, "", []string{"stream", "info", "orders", c}, "no stream orders in namespace default")
}

func TestTenantsAndNamespaces(t *testing.T) {
	c, _ := startFullNode(t)
	expectRun(t, exitOK, "", []string{"namespace", "create", "shop", "--display-name", "The shop", c}, "created namespace shop")
	expectRun(t, exitRejected, "", []string{"namespace", "create", "shop", c}, "exists")
	expectRun(t, exitOK, "", []string{"namespace", "ls", c}, "shop       The shop")
	expectRun(t, exitOK, "", []string{"stream", "create", "orders", "-n", "shop", c}, "created")
	expectRun(t, exitNotFound, "", []string{"stream", "ls", "-n", "none", c}, "namespace none does not exist: see felixctl namespace ls, or create it with felixctl namespace create none")
	expectRun(t, exitUsage, "", []string{"namespace", "rm", "shop", c}, "namespace shop and all data in its 1 stream")
	expectRun(t, exitNotFound, "", []string{"namespace", "rm", "none", "--yes", c}, "felixctl namespace ls")
	gone := decode[[]deleteResult](t, expectRun(t, exitOK, "", []string{"namespace", "rm", "shop", "--yes", "--json", c}))
	if len(gone) != 1 || !gone[0].Deleted || gone[0].Name != "shop" {
		t.Errorf("got %+v", gone)
	}

	expectRun(t, exitOK, "", []string{"tenant", "create", "acme", "--display-name", "Acme", c}, "created tenant acme")
	expectRun(t, exitRejected, "", []string{"tenant", "create", "acme", c}, "exists")
	expectRun(t, exitOK, "", []string{"tenant", "ls", c}, "acme     Acme", "default  -")
	expectRun(t, exitOK, "", []string{"tenant", "info", "acme", c}, "display name  Acme")
	if got := decode[tenantRow](t, expectRun(t, exitOK, "", []string{"tenant", "info", "acme", "--json", c})); got != (tenantRow{"acme", "Acme"}) {
		t.Errorf("got %+v", got)
	}
	if got := expectRun(t, exitUsage, "", []string{"tenant", "rm", "acme", c}, "signing keys, pass --yes"); strings.Contains(got.err, "signing-key.pem") {
		t.Errorf("got %+v", got)
	}
	expectRun(t, exitUsage, "", []string{"tenant", "rm", "default", c}, "the development node's signing key", "remove signing-key.pem")
	expectRun(t, exitOK, "", []string{"tenant", "rm", "acme", "-y", c}, "deleted")
	expectRun(t, exitNotFound, "", []string{"tenant", "info", "acme", c}, "tenant acme does not exist: see felixctl tenant ls")
}

func TestNodesShardsAndStatus(t *testing.T) {
	c, _ := startFullNode(t)
	expectRun(t, exitOK, "", []string{"stream", "create", "orders", "--shards", "2", c})
	expectRun(t, exitOK, "", []string{"stream", "create", "pairs", c})
	expectRun(t, exitOK, "", []string{"node", "ls", c}, "NODE", "node-1  live")
	nodes := decode[[]placedNode](t, expectRun(t, exitOK, "", []string{"node", "ls", "--json", c}))
	if len(nodes) != 1 || nodes[0].Node.NodeID != "node-1" || !nodes[0].Placement.Eligible {
		t.Errorf("got %+v", nodes)
	}
	if got := decode[[]placedNode](t, expectRun(t, exitOK, "", []string{"node", "ls", "--lifecycle", "down", "--json", c})); len(got) != 0 {
		t.Errorf("got %+v", got)
	}
	expectRun(t, exitRejected, "", []string{"node", "ls", "--lifecycle", "happy", c}, "lifecycle must be one of")
	expectRun(t, exitOK, "", []string{"node", "info", "node-1", c}, "lifecycle    live")
	expectRun(t, exitNotFound, "", []string{"node", "info", "node-9", c}, "felixctl node ls")

	shards := decode[[]shardRow](t, expectRun(t, exitOK, "", []string{"shard", "ls", "--name", "orders", "--leader", "node-1", "--json", c}))
	if len(shards) != 2 || shards[1].Shard != 1 || shards[1].State != "active" {
		t.Errorf("got %+v", shards)
	}
	expectRun(t, exitOK, "", []string{"shard", "ls", c}, "default  default    stream  pairs   0")
	if got := decode[[]shardRow](t, expectRun(t, exitOK, "", []string{"shard", "ls", "-n", "shop", "--json", c})); len(got) != 0 {
		t.Errorf("got %+v", got)
	}
	expectRun(t, exitOK, "", []string{"cluster", "status", c}, "healthy", "1 of 1 live", "under-replicated  0")
	s := decode[clusterStatus](t, expectRun(t, exitOK, "", []string{"cluster", "status", "--json", c}))
	if !s.Healthy || s.Shards.Total != 3 || s.Nodes.Live != 1 {
		t.Errorf("got %+v", s)
	}
}

func TestSigningKeys(t *testing.T) {
	c, _ := startFullNode(t)
	before := decode[[]keyRow](t, expectRun(t, exitOK, "", []string{"key", "ls", "--json", c}))
	if len(before) != 1 || before[0].State != keySigning {
		t.Fatalf("got %+v", before)
	}
	result := decode[keyRow](t, expectRun(t, exitOK, "", []string{"key", "create", "--json", c}))
	expectRun(t, exitOK, "", []string{"__complete", "key", "activate", c, ""}, result.ID)
	expectRun(t, exitOK, "", []string{"key", "activate", result.ID, c}, "activated signing key")
	expectRun(t, exitOK, "", []string{"key", "ls", c}, "KEY", result.ID, before[0].ID)
	if got := decode[[]keyRow](t, expectRun(t, exitOK, "", []string{"key", "ls", "--json", c})); got[0] != (keyRow{result.ID, keySigning}) || got[1] != (keyRow{before[0].ID, keyVerifying}) {
		t.Errorf("got %+v", got)
	}
	expectRun(t, exitUsage, "", []string{"key", "rm", before[0].ID, c}, "invalidate the tokens it signed", "remove signing-key.pem", "restart the node")
	expectRun(t, exitRejected, "", []string{"key", "rm", result.ID, "--yes", c}, "409")
	expectRun(t, exitNotFound, "", []string{"key", "rm", "none", "--yes", c}, "felixctl key ls")
	expectRun(t, exitNotFound, "", []string{"key", "activate", "none", c}, "none")
	expectRun(t, exitOK, "", []string{"key", "rm", before[0].ID, "--yes", c}, "deleted")
	expectRun(t, exitRejected, "", []string{"key", "ls", c}, "rejected the token") // the token's signing key was deleted
}

func TestResourceCompletion(t *testing.T) {
	c, _ := startFullNode(t)
	for _, name := range []string{"alpha", "beta"} {
		expectRun(t, exitOK, "", []string{"stream", "create", name, c})
	}
	expectRun(t, exitOK, "", []string{"__complete", "stream", "info", c, "al"}, "alpha\n")
	if got := expectRun(t, exitOK, "", []string{"__complete", "stream", "rm", c, "alpha", ""}, "beta\n"); strings.Contains(got.out, "alpha") {
		t.Errorf("got %q", got.out)
	}
	expectRun(t, exitOK, "", []string{"__complete", "namespace", "rm", c, ""}, "default\n")
	expectRun(t, exitOK, "", []string{"__complete", "tenant", "info", c, ""}, "default\n")
	expectRun(t, exitOK, "", []string{"__complete", "stream", "info", "alpha", c, "-n", ""}, "default\n")
	expectRun(t, exitOK, "", []string{"__complete", "pub", c, "--namespace", "d"}, "default\n")
	expectRun(t, exitOK, "", []string{"__complete", "topic", "list", c, "--tenant", ""}, "default\n")
	expectRun(t, exitOK, "", []string{"__complete", "node", "info", c, ""}, "node-1\n")
	expectRun(t, exitOK, "", []string{"__complete", "shard", "ls", c, "--leader", ""}, "node-1\n")
	expectRun(t, exitOK, "", []string{"__complete", "stream", "create", c, "x", "--consistency", ""}, "quorum\n")
	expectRun(t, exitOK, "", []string{"__complete", "rbac", "policy", "add", c, "role:x", "stream:a/b/c", ""}, "stream.publish\n")
	// Completion fails silently if the server is unreachable.
	if got := expectRun(t, exitOK, "", []string{"__complete", "stream", "info", "--controlplane-url=http://" + unusedAddr(t), "--controlplane-token=x", "--tenant=t", ""}); strings.Contains(got.out, "refused") {
		t.Errorf("got %+v", got)
	}
}

// @ signs a control API token with the development key in dev. change, if not nil, edits the claims first.
func mintToken(t *testing.T, dev string, change func(*auth.Claims), allow ...string) string {
	t.Helper()
	signer, err := readSigner(filepath.Join(dev, "signing-key.pem"))
	if err != nil {
		t.Fatal(err)
	}
	claims := auth.Claims{Tenant: "default", Principal: "p:test", Audience: auth.AudienceControlPlane, Issued: time.Now(), Expires: time.Now().Add(time.Hour)}
	if claims.Permissions, err = auth.ParsePermissions(allow); err != nil {
		t.Fatal(err)
	}
	if change != nil {
		change(&claims)
	}
	token, err := auth.Mint(claims, signer)
	if err != nil {
		t.Fatal(err)
	}
	return token
}

// @ checks the exit status and message for invalid tokens and connection settings.
func TestControlAPIConnectionErrors(t *testing.T) {
	c, dev := startFullNode(t)
	read, err := os.ReadFile(filepath.Join(dev, "token"))
	if err != nil {
		t.Fatal(err)
	}
	const managing = "stream.manage:stream:default/default/*"
	old := mintToken(t, dev, func(c *auth.Claims) { c.Issued, c.Expires = time.Now().Add(-2*time.Hour), time.Now().Add(-time.Hour) }, managing)
	tests := []struct {
		name   string
		args   []string
		status int
		want   string
	}{
		{"broker_token", []string{"--controlplane-token", strings.TrimSpace(string(read))}, exitRejected, "the token is for audience felix-broker"},
		{"no_felix_token", []string{"--controlplane-token", "secret"}, exitRejected, "not a Felix token"},
		{"expired", []string{"--controlplane-token", old}, exitRejected, "token expired at"},
		{"other_tenant", []string{"--tenant", "acme"}, exitRejected, "the token is for tenant default, but --tenant is acme"},
		{"no_right", []string{"--controlplane-token", mintToken(t, dev, nil, "cache.manage:cache:default/default/*")}, exitRejected, "takes the right stream.manage"},
		{"right", []string{"--controlplane-token", mintToken(t, dev, nil, managing)}, exitOK, "STREAM"},
		{"missing_file", []string{"--controlplane-token-file", filepath.Join(dev, "none")}, exitUsage, "--controlplane-token-file"},
		{"empty_token", []string{"--controlplane-token", "a b"}, exitUsage, "contains invalid characters"},
		{"not_a_url", []string{"--controlplane-url", "127.0.0.1:8443"}, exitUsage, "expected http(s)://host:port"},
		{"nobody", []string{"--controlplane-url", "http://" + unusedAddr(t)}, exitUnreachable, "felix serve"},
		{"half_a_certificate", []string{"--client-cert-file", "x"}, exitUsage, "--client-key-file"},
		{"bad_authority", []string{"--controlplane-ca-file", filepath.Join(dev, "token")}, exitUsage, "contains no certificate"},
		{"bad_timeout", []string{"--timeout", "0s"}, exitUsage, "--timeout must be positive"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := expectRun(t, tt.status, "", append([]string{"stream", "ls", c}, tt.args...), tt.want)
			if strings.Contains(got.err, "secret") {
				t.Errorf("error message leaks the token: %s", got.err)
			}
			if tt.status == exitOK {
				return
			}
			if got.out != "" {
				t.Errorf("failed command wrote %q to standard output", got.out)
			}
			wantErrorJSON(t, runCtl(t, "", nil, append([]string{"stream", "ls", c, "--json"}, tt.args...)...), tt.status)
		})
	}
	expectRun(t, exitUsage, "", []string{"stream", "ls", "--controlplane-url", "http://" + unusedAddr(t)}, "no control API token", "data/dev/felixctl.toml")
}

// @ checks that a command failed with status, one JSON error on standard error and no standard output.
func wantErrorJSON(t *testing.T, got runResult, status int) {
	t.Helper()
	var line struct {
		Error string
		Exit  int
	}
	if err := json.Unmarshal([]byte(got.err), &line); err != nil || line.Exit != status || line.Error == "" || got.status != status || got.out != "" {
		t.Errorf("got %+v (%v), want an object with an error and status %d", got, err, status)
	}
}

// @ checks that invalid arguments are rejected before any request is sent.
func TestAdminUsageErrors(t *testing.T) {
	settings := []string{"--controlplane-url=http://" + unusedAddr(t), "--controlplane-token=x", "--tenant=t"}
	for name, tt := range map[string]struct {
		args []string
		want string
	}{
		"no_names":          {[]string{"namespace", "rm"}, "NAME is missing: felixctl namespace rm NAME..."},
		"extra_word":        {[]string{"stream", "ls", "x"}, "unexpected argument \"x\"; usage: felixctl stream ls (see"},
		"no_name":           {[]string{"stream", "create"}, "NAME is missing: felixctl stream create NAME (see felixctl stream create --help)"},
		"bad_consistency":   {[]string{"stream", "create", "x", "--consistency", "all"}, "one of leader, quorum"},
		"bad_delivery":      {[]string{"stream", "create", "x", "--delivery", "twice"}, "one of at-least-once, at-most-once"},
		"bad_kind":          {[]string{"stream", "create", "x", "--kind", "table"}, "one of stream, queue"},
		"bad_routing":       {[]string{"stream", "create", "x", "--routing", "random"}, "one of modulo, jump_hash"},
		"bad_bound":         {[]string{"stream", "create", "x", "--retention-secs", "0"}, "a positive integer with an optional unit (s, m, h, d, w)"},
		"bad_bytes":         {[]string{"stream", "set", "x", "--retention-bytes", "1k"}, "--retention-bytes"},
		"nothing_to_set":    {[]string{"stream", "set", "x"}, "nothing to change"},
		"nothing_to_set_2":  {[]string{"cache", "set", "x"}, "nothing to change"},
		"fixed":             {[]string{"stream", "set", "x", "--shards", "2"}, "unknown flag: --shards"},
		"bad_action":        {[]string{"rbac", "policy", "add", "p:a", "stream:t/n/s", "stream.fly"}, "valid actions are stream.publish, "},
		"bad_object":        {[]string{"rbac", "policy", "add", "p:a", "river:t/n/s", "stream.publish"}, "does not begin with"},
		"wrong_object":      {[]string{"rbac", "policy", "rm", "p:a", "stream:t/n/s", "tenant.manage"}, "cannot be granted"},
		"no_subject":        {[]string{"rbac", "policy", "add", "", "stream:t/n/s", "stream.publish"}, "SUBJECT is empty"},
		"few_arguments":     {[]string{"rbac", "grouping", "add", "p:a"}, "ROLE is missing"},
		"unknown_command":   {[]string{"stream", "lst"}, "did you mean ls"},
		"no_subcommand":     {[]string{"node", "drain", "n"}, "unknown command"},
		"no_namespace_flag": {[]string{"node", "ls", "-n", "x"}, "unknown shorthand"},
	} {
		t.Run(name, func(t *testing.T) {
			got := runCtl(t, "", nil, append(tt.args, settings...)...)
			if got.status != exitUsage || got.out != "" || !strings.Contains(got.err, tt.want) {
				t.Errorf("got %+v, want status %d and %q", got, exitUsage, tt.want)
			}
		})
	}
}

// @ serves h as the control API and returns the felixctl flags for connecting to it.
func fakeAPI(t *testing.T, h http.HandlerFunc) []string {
	t.Helper()
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return []string{"--controlplane-url=" + s.URL, "--controlplane-token=x", "--tenant=t"}
}

// @ lists 10,000 streams and checks that output starts before the last page is requested.
func TestListPaginates(t *testing.T) {
	const total = 10_000
	var requests int
	flags := fakeAPI(t, func(w http.ResponseWriter, r *http.Request) {
		requests++
		from, _ := strconv.Atoi(r.URL.Query().Get("cursor"))
		limit, err := strconv.Atoi(r.URL.Query().Get("limit"))
		if err != nil || r.Header.Get("Authorization") != "Bearer x" || r.URL.Path != "/v1/tenants/t/namespaces/default/streams" {
			t.Errorf("got %s", r.URL)
		}
		items := []streamRow{}
		for i := from; i < min(from+limit, total); i++ {
			items = append(items, streamRow{Stream: fmt.Sprintf("s%05d", i), Shards: 1})
		}
		page := map[string]any{"items": items}
		if from+limit < total {
			page["next_cursor"] = strconv.Itoa(from + limit)
		}
		_ = json.NewEncoder(w).Encode(page)
	})
	got := expectRun(t, exitOK, "", append([]string{"stream", "ls"}, flags...), "s00000", "s09999")
	if n := strings.Count(got.out, "\n"); n != total+1 || requests != total/pageLimit || strings.Count(got.out, "STREAM") != 1 {
		t.Errorf("got %d lines after %d requests", n, requests)
	}
	if list := decode[[]streamRow](t, expectRun(t, exitOK, "", append([]string{"stream", "ls", "--json"}, flags...))); len(list) != total {
		t.Errorf("got %d", len(list))
	}
	expectRun(t, exitOK, "", append(append([]string{"__complete", "stream", "info"}, flags...), "s0999"), "s09990\n", "s09999\n")

	// Closing standard output stops the command without an error.
	for _, form := range []string{"table", "json"} {
		var errs strings.Builder
		requests = 0
		status := Main(t.Context(), Process{Args: append([]string{"stream", "ls", "-o", form}, flags...), Out: &brokenPipeWriter{after: 1}, Err: &errs})
		if status != exitOK || errs.String() != "" || requests > 2 {
			t.Errorf("%s: got status %d, %q after %d requests, want a silent early exit", form, status, errs.String(), requests)
		}
	}
}

// @ accepts the number of writes given by after, and then fails with EPIPE.
type brokenPipeWriter struct{ after int }

func (c *brokenPipeWriter) Write(p []byte) (int, error) {
	if c.after--; c.after < 0 {
		return 0, &os.PathError{Op: "write", Path: "/dev/stdout", Err: syscall.EPIPE}
	}
	return len(p), nil
}

// @ checks the errors for malformed responses, redirects, server errors and timeouts.
func TestUnexpectedHTTPResponses(t *testing.T) {
	tests := []struct {
		name   string
		handle http.HandlerFunc
		status int
		want   string
	}{
		{"a_page", func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "<html>", http.StatusBadGateway) }, exitRejected, "not a control API response"},
		{"text", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "hello") }, exitFailure, "cannot decode the response"},
		{"elsewhere", func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "http://127.0.0.1:1/", http.StatusFound)
		}, exitRejected, "302"},
		{"one_cursor", func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, `{"items":[],"next_cursor":"c"}`)
		}, exitFailure, "same cursor twice"},
		{"no_route", func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusNotFound)
			_, _ = io.WriteString(w, `{"code":"not_found","message":"`+noRouteMessage+`"}`)
		}, exitRejected, "does not support this operation"},
		{"unavailable", func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusServiceUnavailable)
			_, _ = io.WriteString(w, `{"code":"unavailable","message":"no quorum"}`)
		}, exitUnreachable, "no quorum: check whether the request took effect"},
		{"internal", func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusInternalServerError)
			_, _ = io.WriteString(w, `{"code":"internal","message":"oh"}`)
		}, exitFailure, "oh"},
		{"hangs", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }, exitUnreachable, "try a longer --timeout"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			timeout := "--timeout=60s"
			if tt.name == "hangs" {
				timeout = "--timeout=200ms"
			}
			expectRun(t, tt.status, "", append([]string{"stream", "ls", timeout}, fakeAPI(t, tt.handle)...), tt.want)
		})
	}
}

func TestCaches(t *testing.T) {
	c, _ := startFullNode(t)
	expectRun(t, exitOK, "", []string{"cache", "create", "sessions", "--shards", "2", "--display-name", "Sessions", c}, "created cache sessions with 2 shards")
	expectRun(t, exitOK, "", []string{"cache", "create", "sessions", "--shards", "2", "--display-name", "Sessions", "--json", c}, `"result": "unchanged"`)
	expectRun(t, exitRejected, "", []string{"cache", "create", "sessions", "--shards", "3", c}, "409 exists")
	expectRun(t, exitOK, "", []string{"cache", "ls", c}, "sessions  2       1         leader       Sessions")
	expectRun(t, exitOK, "", []string{"cache", "info", "sessions", c}, "display name  Sessions")
	if got := decode[cacheRow](t, expectRun(t, exitOK, "", []string{"cache", "info", "sessions", "--json", c})); got.Cache != "sessions" || got.Shards != 2 {
		t.Errorf("got %+v", got)
	}
	expectRun(t, exitOK, "", []string{"cache", "set", "sessions", "--display-name", "", c}, "display_name  Sessions")
	expectRun(t, exitNotFound, "", []string{"cache", "set", "none", "--display-name", "x", c}, "felixctl cache ls")
	expectRun(t, exitOK, "", []string{"__complete", "cache", "info", c, ""}, "sessions\n")
	expectRun(t, exitUsage, "", []string{"cache", "rm", "sessions", c}, "and its keys and counters, pass --yes")
	expectRun(t, exitUsage, "", []string{"namespace", "rm", "default", c}, "and 1 cache, pass --yes")
	expectRun(t, exitNotFound, "", []string{"cache", "rm", "sessions", "none", "--yes", c}, "nothing was deleted")
	expectRun(t, exitOK, "", []string{"cache", "rm", "sessions", "--yes", c}, "sessions  deleted")
	if got := decode[[]cacheRow](t, expectRun(t, exitOK, "", []string{"cache", "ls", "--json", c})); len(got) != 0 {
		t.Errorf("got %+v", got)
	}
}

func TestAccessRules(t *testing.T) {
	c, _ := startFullNode(t)
	rule := []string{"role:reader", "stream:default/default/*", "stream.subscribe"}
	command := func(words ...string) []string {
		return append(append([]string{"rbac", "policy", words[0]}, rule...), append(words[1:], c)...)
	}
	expectRun(t, exitOK, "", command("add"), "granted role:reader permission stream.subscribe")
	expectRun(t, exitOK, "", command("add"), "already present")
	expectRun(t, exitOK, "", []string{"rbac", "policy", "ls", c}, "SUBJECT      OBJECT", "role:reader  stream:default/default/*")
	if got := decode[[]policyRow](t, expectRun(t, exitOK, "", []string{"rbac", "policy", "ls", "--subject", "none", "--json", c})); len(got) != 0 {
		t.Errorf("got %+v", got)
	}
	expectRun(t, exitOK, "", []string{"rbac", "grouping", "add", "p:alice", "role:reader", c}, "assigned role:reader to p:alice")
	if got := decode[[]groupingRow](t, expectRun(t, exitOK, "", []string{"rbac", "grouping", "ls", "--role", "role:reader", "--json", c})); len(got) != 1 {
		t.Errorf("got %+v", got)
	}
	expectRun(t, exitUsage, "", []string{"rbac", "grouping", "rm", "p:alice", "role:reader", c}, "say --yes")
	expectRun(t, exitOK, "", []string{"rbac", "grouping", "rm", "p:alice", "role:reader", "--yes", c}, "removed")
	expectRun(t, exitNotFound, "", []string{"rbac", "grouping", "rm", "p:alice", "role:reader", "--yes", c}, "no such grouping")
	expectRun(t, exitOK, "", command("rm", "--yes"), "removed the policy granting role:reader permission")
	expectRun(t, exitNotFound, "", command("rm", "--yes"), "404")
}

func TestPlacement(t *testing.T) {
	c, dev := startFullNode(t)
	operator := "--controlplane-token=" + mintToken(t, dev, nil, "node.manage:cluster:*")
	expectRun(t, exitOK, "", []string{"stream", "create", "orders", "--shards", "2", c})
	expectRun(t, exitOK, "", []string{"placement", "replication", c}, "default  default    stream  orders  1      node-1  1 of 1")
	if got := decode[[]replicationRow](t, expectRun(t, exitOK, "", []string{"placement", "replication", "--under-replicated", "--json", c})); len(got) != 0 {
		t.Errorf("got %+v", got)
	}
	expectRun(t, exitOK, "", []string{"placement", "plan", c}, "ACTION  REASON")
	expectRun(t, exitOK, "", []string{"placement", "pause", operator, c}, "placement is paused")
	expectRun(t, exitRejected, "", []string{"placement", "pause", c}, "node.manage on cluster:*")
	expectRun(t, exitOK, "", []string{"placement", "moves", c}, "STEP", "felixctl placement resume")
	if got := decode[movesView](t, expectRun(t, exitOK, "", []string{"placement", "moves", "--json", c})); !got.Paused || got.Items == nil {
		t.Errorf("got %+v", got)
	}
	expectRun(t, exitOK, "", []string{"cluster", "status", c}, "moves             0 (placement is paused)")
	expectRun(t, exitOK, "", []string{"placement", "resume", "--json", operator, c}, `"paused": false`)
}

// @ checks that "cluster status" reports each kind of problem and still exits with status 0.
func TestUnhealthyCluster(t *testing.T) {
	flags := fakeAPI(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/v1/system/ready":
			w.WriteHeader(http.StatusServiceUnavailable)
			_, _ = io.WriteString(w, `{"code":"draining","message":"this member is stopping"}`)
		case "/v1/nodes":
			_, _ = io.WriteString(w, `{"items":[{"node":{"node_id":"a","status":{"lifecycle":"live"}}},{"node":{"node_id":"b","status":{"lifecycle":"down"}}}]}`)
		case "/v1/shard-assignments":
			_, _ = io.WriteString(w, `{"items":[{"stream":"s","shard":0},{"stream":"s","shard":1},{"stream":"s","shard":2}]}`)
		case "/v1/placement/replication":
			_, _ = io.WriteString(w, `{"items":[{"stream":"s","shard":0,"leader":"a","desired_replicas":2,"current_replicas":1,"unavailable":["b"]},`+
				`{"stream":"s","shard":1,"leader":"b","desired_replicas":1,"current_replicas":0,"unavailable":["b"]}]}`)
		case "/v1/placement/plan":
			_, _ = io.WriteString(w, `{"items":[{"stream":"s","shard":1,"action":"unplaceable","reason":"no node"}]}`)
		default:
			_, _ = io.WriteString(w, `{"paused":false,"items":[{"stream":"s","shard":2,"leader":"a","destination":"c","step":"staged","lag_records":7}]}`)
		}
	})
	expectRun(t, exitOK, "", append([]string{"cluster", "status"}, flags...), "NOT healthy", "not ready: this member is stopping", "1 of 2 live, down: b",
		"without leader    1", "under-replicated  2", "unplaceable       1", "moves             1", "1 of 2")
	s := decode[clusterStatus](t, expectRun(t, exitOK, "", append([]string{"cluster", "status", "--json"}, flags...)))
	if s.Healthy || s.Shards.Total != 3 || len(s.Shards.Examples) != 2 || s.Moves != 1 {
		t.Errorf("got %+v", s)
	}
	expectRun(t, exitOK, "", append([]string{"placement", "moves"}, flags...), "FROM  TO", "staged  7")
}

// @ checks the method, path and body of the HTTP requests that the rbac commands send.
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
			_, _ = io.WriteString(w, `{"items":[{"subject":"a","object":"stream:t/n/s","action":"stream.publish"},{"subject":"b","object":"stream:t/n/s","action":"stream.publish"}]}`)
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
	if out := run(exitOK, "rbac", "policy", "ls", "--subject", "b").out; strings.Count(out, "\n") != 3 {
		t.Errorf("got %q", out)
	}
	if list := decode[[]groupingRow](t, run(exitOK, "rbac", "grouping", "ls", "--role", "r", "--json")); len(list) != 2 || list[0].User != "p:a" {
		t.Errorf("got %+v", list)
	}
	got = nil
	run(exitOK, "rbac", "policy", "add", "role:x", "stream:t/n/*", "stream.subscribe")
	run(exitOK, "rbac", "grouping", "add", "p:a", "role:x", "--json")
	run(exitUsage, "rbac", "policy", "rm", "role:x", "stream:t/n/*", "stream.subscribe")
	run(exitOK, "rbac", "policy", "rm", "role:x", "stream:t/n/*", "stream.subscribe", "--yes")
	run(exitOK, "rbac", "grouping", "rm", "p:a", "role:x", "--yes")
	rule, pair := `{"subject":"role:x","object":"stream:t/n/*","action":"stream.subscribe"}`, `{"user":"p:a","role":"role:x"}`
	for i, want := range []string{
		"POST /v1/tenants/t/rbac/policies " + rule, "POST /v1/tenants/t/rbac/groupings " + pair,
		"DELETE /v1/tenants/t/rbac/policies " + rule, "DELETE /v1/tenants/t/rbac/groupings " + pair,
	} {
		if i >= len(got) || got[i] != want {
			t.Fatalf("got %q, want %q at %d", got, want, i)
		}
	}
	status = http.StatusOK
	if out := run(exitOK, "rbac", "grouping", "add", "p:a", "role:x").out; !strings.Contains(out, "already present") {
		t.Errorf("got %q", out)
	}
}

func TestFormatSeconds(t *testing.T) {
	for seconds, want := range map[int64]string{0: "0s", 1: "1s", 60: "1m", 3600: "1h", 86400: "1d", 90061: "1d1h1m1s", 604800: "7d"} {
		if got := formatSeconds(seconds); got != want {
			t.Errorf("%d: got %s, want %s", seconds, got, want)
		}
	}
	for _, s := range []string{"AtLeastOnce", "at-least-once", "at_least_once", "ATLEASTONCE"} {
		if got, err := deliveries.parse("delivery", s); err != nil || got != "AtLeastOnce" {
			t.Errorf("%s: got %s, %v", s, got, err)
		}
	}
	if got, err := routings.parse("routing", "jump-hash"); err != nil || got != "jump_hash" {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestParseLimit(t *testing.T) {
	for _, tt := range []struct {
		text  string
		units []unit
		want  int64 // 0 means an error is expected
	}{
		{"90", secondUnits, 90},
		{"7d", secondUnits, 604800},
		{"2w", secondUnits, 1209600},
		{"1GiB", byteUnits, 1 << 30},
		{"500MB", byteUnits, 500_000_000},
		{"7d", byteUnits, 0},
		{"0h", secondUnits, 0},
		{"-1", secondUnits, 0},
		{"d", secondUnits, 0},
		{"1.5h", secondUnits, 0},
		{"9223372036854775807", byteUnits, 9223372036854775807},
		{"9223372036854775807w", secondUnits, 0},
		{"92233720368547758070", byteUnits, 0},
	} {
		n, err := parseLimit("flag", tt.text, tt.units)
		if (err != nil) != (tt.want == 0) || err == nil && *n != tt.want {
			t.Errorf("%s: got %v, %v, want %d", tt.text, n, err, tt.want)
		}
	}
	if n, err := parseLimit("flag", "default", byteUnits); n != nil || err != nil {
		t.Errorf("default: got %v, %v", n, err)
	}
}

// @ checks the hints for stream names that Kafka clients would interpret as NAMESPACE.STREAM.
func TestDottedNames(t *testing.T) {
	c, _ := startFullNode(t)
	expectRun(t, exitOK, "", []string{"stream", "create", "shop.orders", c}, "not visible to Kafka clients", "(orders -n shop)")
	if got := expectRun(t, exitOK, "", []string{"stream", "create", "shop.orders", "-n", "default", "--json", c}); !strings.Contains(got.err, `{"warning":`) {
		t.Errorf("got %q", got.err)
	}
	expectRun(t, exitOK, "", []string{"namespace", "create", "shop", c})
	expectRun(t, exitOK, "", []string{"stream", "create", "payments", "-n", "shop", c})
	for _, args := range [][]string{{"stream", "info"}, {"sub", "--exit"}, {"pub"}, {"topology"}, {"inspect", "shard"}} {
		expectRun(t, exitNotFound, "", append(args, "shop.payments", c), "(payments -n shop)")
		expectRun(t, exitOK, "", append(args, "payments", "-n", "shop", c))
	}
}
