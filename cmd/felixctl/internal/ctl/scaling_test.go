package ctl

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

func TestScaleCluster(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	nodes := servertest.StartCluster(t, 4).Nodes
	// await repeats a command, which an election may interrupt, until its output contains one of the texts.
	await := func(command string, anyOf ...string) {
		t.Helper()
		args := append(strings.Fields(command), "--config="+nodes[0].FelixctlConfig())
		for deadline, tick := time.Now().Add(time.Minute), time.Tick(100*time.Millisecond); ; <-tick {
			var out strings.Builder
			ctx, cancel := context.WithDeadline(t.Context(), deadline)
			Main(ctx, cli.Process{Args: args, In: strings.NewReader(""), Out: &out, Err: &out})
			cancel()
			if slices.ContainsFunc(anyOf, func(s string) bool { return strings.Contains(out.String(), s) }) {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("%s: want one of %q in\n%s", command, anyOf, &out)
			}
		}
	}
	await("node drain node-4", "node node-4 is drained")
	await("node drain node-3", "too few brokers")
	await("stream create orders --shards 1 --replication 1", "created", "exists")
	await("pub orders hello --json", "first_offset")
	await("node add node-5 --dry-run", "node-5")
	await("placement pause --copies", "paused")
	await("node undrain node-4 --wait=false", "started")
	await("placement throttle 1MiB", "1 MiB per second")

	const shard = " default default orders 0"
	await("placement move"+shard+" node-4 --wait=false", "is moving to node-4", "already moving")
	await("placement moves", "operator")
	await("placement cancel"+shard, "returns to", "not moving")
	await("placement resume", "resumed")
	await("placement move"+shard+" node-4", "has moved to node-4", "already the shard's leader")
	await("placement rebalance", "the cluster is balanced")
	await("node rm node-4 --dry-run", "orders")
	await("node rm node-4 --yes --wait=false", "deleted", "does not exist")
	await("node revoke node-4 --yes", "are revoked")
	nodes[3].Kill()
	await("sub orders --from earliest --exit", "hello")
}

func TestNodeRemovalShowsTheWarningsOfItsPreviewAndSendsWhatItSaw(t *testing.T) {
	var sent atomic.Value
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/nodes/a" {
			sent.Store(r.URL.RawQuery)
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"unplaceable": 4, "warnings": ["only two controllers"]}`)
	}))
	defer api.Close()
	expectRun(t, cli.ExitOK, "", []string{
		"node", "rm", "a", "--yes", "--wait=false", "--controlplane-url=" + api.URL, "--controlplane-token=x", "--tenant=t",
	}, "only two controllers")
	if sent.Load() != "unplaceable=4" {
		t.Errorf("the removal has the query %q", sent.Load())
	}
}

func TestRemovingTheNodeThatServesTheAPIContinuesOnAnother(t *testing.T) {
	var stopping, removed atomic.Bool
	serve := func(isRemovedNode bool) string {
		api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			removesController := r.Method == http.MethodDelete && r.URL.Path == "/v1/controllers/a"
			if isRemovedNode && (removesController || stopping.Load()) {
				stopping.Store(true)
				panic(http.ErrAbortHandler)
			}
			if removesController {
				removed.Store(true)
			}
			w.Header().Set("Content-Type", "application/json")
			_, _ = io.WriteString(w, "{}")
		}))
		t.Cleanup(api.Close)
		return api.URL
	}
	got := expectRun(t, cli.ExitOK, "", []string{
		"node", "rm", "a", "--yes", "--controlplane-url=" + serve(true) + "," + serve(false),
		"--controlplane-token=x", "--tenant=t",
	})
	if !removed.Load() || strings.Contains(got.err, "may still be a controller") {
		t.Errorf("removed: %t, with the output %q", removed.Load(), got.err)
	}
}
