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
	"testing"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/testutil"
)

// TestControlAPIConnectionErrors checks the exit status and message for invalid tokens and connection settings.
func TestControlAPIConnectionErrors(t *testing.T) {
	c, dev := startDevNode(t)
	read, err := os.ReadFile(filepath.Join(dev, "token"))
	if err != nil {
		t.Fatal(err)
	}
	const managing = "cache.manage:cache:default/default/*"
	old := mintToken(t, dev,
		func(c *auth.Claims) { c.Issued, c.Expires = time.Now().Add(-2*time.Hour), time.Now().Add(-time.Hour) },
		managing)
	tests := []struct {
		name   string
		args   []string
		status int
		want   string
	}{
		{
			"broker_token",
			[]string{"--controlplane-token", strings.TrimSpace(string(read))},
			cli.ExitRejected,
			"the token is for audience felix-broker",
		},
		{"no_felix_token", []string{"--controlplane-token", "secret"}, cli.ExitRejected, "not a Felix token"},
		{"expired", []string{"--controlplane-token", old}, cli.ExitRejected, "token expired at"},
		{
			"other_tenant",
			[]string{"--tenant", "acme"},
			cli.ExitRejected,
			"the token is for tenant default, but --tenant is acme",
		},
		{
			"missing_permission",
			[]string{"--controlplane-token", mintToken(t, dev, nil, "stream.manage:stream:default/default/*")},
			cli.ExitRejected, "requires permission cache.manage",
		},
		{"has_permission", []string{"--controlplane-token", mintToken(t, dev, nil, managing)}, cli.ExitOK, "CACHE"},
		{
			"missing_file",
			[]string{"--controlplane-token-file", filepath.Join(dev, "none")},
			cli.ExitUsage,
			"--controlplane-token-file",
		},
		{"token_with_space", []string{"--controlplane-token", "a b"}, cli.ExitUsage, "contains invalid characters"},
		{"not_a_url", []string{"--controlplane-url", "127.0.0.1:8443"}, cli.ExitUsage, "expected http(s)://host:port"},
		{"unreachable", []string{"--controlplane-url", "http://" + unusedAddr}, cli.ExitUnreachable, "felix serve"},
		{"cert_without_key", []string{"--client-cert-file", "x"}, cli.ExitUsage, "--client-key-file"},
		{
			"invalid_ca_file",
			[]string{"--controlplane-ca-file", filepath.Join(dev, "token")},
			cli.ExitUsage,
			"contains no certificate",
		},
		{"bad_timeout", []string{"--timeout", "0s"}, cli.ExitUsage, "--timeout must be positive"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := expectRun(t, tt.status, "", append([]string{"cache", "ls", c}, tt.args...), tt.want)
			if strings.Contains(got.err, "secret") {
				t.Errorf("error message leaks the token: %s", got.err)
			}
			if tt.status == cli.ExitOK {
				return
			}
			if got.out != "" {
				t.Errorf("failed command wrote %q to standard output", got.out)
			}
			wantErrorJSON(t, runCtl(t, "", nil, append([]string{"cache", "ls", c, "--json"}, tt.args...)...),
				tt.status)
		})
	}
	expectRun(t, cli.ExitUsage, "", []string{"stream", "ls", "--controlplane-url", "http://" + unusedAddr},
		"no control API token", "data/dev/felixctl.toml")
}

// TestListPaginates lists 10,000 caches and checks that output starts before the last page is requested.
func TestListPaginates(t *testing.T) {
	testutil.Slow(t)
	const total = 10_000
	var requests int
	flags := fakeAPI(t, func(w http.ResponseWriter, r *http.Request) {
		requests++
		from, _ := strconv.Atoi(r.URL.Query().Get("cursor"))
		limit, err := strconv.Atoi(r.URL.Query().Get("limit"))
		if err != nil || r.Header.Get("Authorization") != "Bearer x" ||
			r.URL.Path != "/v1/tenants/t/namespaces/default/caches" {
			t.Errorf("got %s", r.URL)
		}
		items := []apitypes.Cache{}
		for i := from; i < min(from+limit, total); i++ {
			items = append(items, apitypes.Cache{Cache: fmt.Sprintf("s%05d", i), Shards: 1})
		}
		page := map[string]any{"items": items}
		if from+limit < total {
			page["next_cursor"] = strconv.Itoa(from + limit)
		}
		_ = json.NewEncoder(w).Encode(page)
	})
	got := expectRun(t, cli.ExitOK, "", append([]string{"cache", "ls"}, flags...), "s00000", "s09999")
	if n := strings.Count(got.out, "\n"); n != total+1 || requests != total/cli.PageLimit ||
		strings.Count(got.out, "CACHE") != 1 {
		t.Errorf("got %d lines after %d requests", n, requests)
	}
	if list := decode[[]apitypes.Cache](t, expectRun(t, cli.ExitOK, "", append([]string{"cache", "ls", "--json"}, flags...))); len(list) != total {
		t.Errorf("got %d", len(list))
	}
	expectRun(t, cli.ExitOK, "", append(append([]string{"__complete", "cache", "info"}, flags...), "s0999"),
		"s09990\n", "s09999\n")

	// Closing standard output stops the command without an error.
	for _, form := range []string{"table", "json"} {
		var errs strings.Builder
		requests = 0
		status := Main(t.Context(),
			cli.Process{
				Args: append([]string{"cache", "ls", "-o", form}, flags...), Out: &brokenPipeWriter{after: 1},
				Err: &errs,
			})
		if status != cli.ExitOK || errs.String() != "" || requests > 2 {
			t.Errorf("%s: got status %d, %q after %d requests, want a silent early exit", form, status, errs.String(),
				requests)
		}
	}
}

// TestUnexpectedHTTPResponses checks the errors for malformed responses, redirects, server errors and timeouts.
func TestUnexpectedHTTPResponses(t *testing.T) {
	tests := []struct {
		name   string
		handle http.HandlerFunc
		status int
		want   string
	}{
		{
			"html_error", func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "<html>", http.StatusBadGateway) },
			cli.ExitRejected, "not a control API response",
		},
		{
			"large_token",
			func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusRequestHeaderFieldsTooLarge) },
			cli.ExitRejected, "send fewer groups",
		},
		{
			"text", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "hello") }, cli.ExitFailure,
			"cannot decode the response",
		},
		{"redirect", func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "http://127.0.0.1:1/", http.StatusFound)
		}, cli.ExitRejected, "302"},
		{"repeated_cursor", func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, `{"items":[],"next_cursor":"c"}`)
		}, cli.ExitFailure, "same cursor twice"},
		{"no_route", func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusNotFound)
			_, _ = io.WriteString(w, `{"code":"not_found","message":"`+apitypes.NoRouteMessage+`"}`)
		}, cli.ExitRejected, "does not support this operation"},
		{"unavailable", func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusServiceUnavailable)
			_, _ = io.WriteString(w, `{"code":"unavailable","message":"no quorum"}`)
		}, cli.ExitUnreachable, "no quorum: check whether the request took effect"},
		{"internal", func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusInternalServerError)
			_, _ = io.WriteString(w, `{"code":"internal","message":"oh"}`)
		}, cli.ExitFailure, "oh"},
		{
			"hangs", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }, cli.ExitUnreachable,
			"try a longer --timeout",
		},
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

func TestUnknownEndpointHint(t *testing.T) {
	s := newServer(t)
	args := []string{"stream", "ls", s.configFlag(), "--controlplane-url=http://" + s.Addrs().API + "/extra"}
	expectRun(t, cli.ExitRejected, "", args, "includes an extra path")
}

func TestControlClientSkipsUnreachableURLs(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) }))
	defer srv.Close()
	a := new(cli.App)
	a.ControlURL, a.ControlToken, a.Tenant, a.Timeout = "http://127.0.0.1:1,"+srv.URL, "token", "default", time.Minute
	c, err := a.NewControlClient()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var got string
	if err := c.Do(t.Context(), http.MethodPost, "/", "body", &got); err != nil || got != "body" {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestControlClientSkipsANodeThatIsNotReady(t *testing.T) {
	var urls []string
	for _, status := range []int{http.StatusServiceUnavailable, http.StatusOK} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			_, _ = io.WriteString(w, `{"paused":true}`)
		}))
		t.Cleanup(server.Close)
		urls = append(urls, server.URL)
	}
	args := append([]string{"placement", "pause"}, fakeAPI(t, http.NotFound)...)
	expectRun(t, cli.ExitOK, "", append(args, "--controlplane-url="+strings.Join(urls, ",")), "paused")
}
