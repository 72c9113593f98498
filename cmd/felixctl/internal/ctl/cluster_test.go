package ctl

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/clustercmd"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

func TestNodesShardsAndStatus(t *testing.T) {
	c, _ := startDevNode(t)
	expectRun(t, cli.ExitOK, "", []string{"stream", "create", "orders", "--shards", "2", c})
	expectRun(t, cli.ExitOK, "", []string{"stream", "create", "pairs", c})
	expectRun(t, cli.ExitOK, "", []string{"node", "ls", c}, "NODE", "node-1  1       live")
	nodes := decode[[]apitypes.PlacedNode](t, expectRun(t, cli.ExitOK, "", []string{"node", "ls", "--json", c}))
	if len(nodes) != 1 || nodes[0].Node.NodeID != "node-1" || !nodes[0].Placement.Eligible {
		t.Errorf("got %+v", nodes)
	}
	if got := decode[[]apitypes.PlacedNode](t, expectRun(t, cli.ExitOK, "", []string{"node", "ls", "--lifecycle", "down", "--json", c})); len(got) != 0 {
		t.Errorf("got %+v", got)
	}
	expectRun(t, cli.ExitRejected, "", []string{"node", "ls", "--lifecycle", "happy", c}, "lifecycle must be one of")
	expectRun(t, cli.ExitOK, "", []string{"controller", "ls", c}, "LEADER", "node-1")
	expectRun(t, cli.ExitRejected, "", []string{"controller", "rm", "node-1", "--yes", c})
	expectRun(t, cli.ExitOK, "", []string{"node", "info", "node-1", c}, "lifecycle    live")
	expectRun(t, cli.ExitNotFound, "", []string{"node", "info", "node-9", c}, "felixctl node ls")

	shards := decode[[]map[string]any](t,
		expectRun(t, cli.ExitOK, "", []string{"shard", "ls", "--name", "orders", "--leader", "node-1", "--json", c}))
	if len(shards) != 2 || shards[1]["partition"] != 1.0 || shards[1]["state"] != "active" {
		t.Errorf("got %+v", shards)
	}
	expectRun(t, cli.ExitOK, "", []string{"shard", "ls", c}, "default  default    topic  pairs   0")
	if got := decode[[]apitypes.Assignment](t, expectRun(t, cli.ExitOK, "", []string{"shard", "ls", "-n", "shop", "--json", c})); len(got) != 0 {
		t.Errorf("got %+v", got)
	}
	expectRun(t, cli.ExitOK, "", []string{"cluster", "status", c}, "healthy", "1 of 1 live", "under-replicated  0")
	s := decode[clustercmd.ClusterStatus](t, expectRun(t, cli.ExitOK, "", []string{"cluster", "status", "--json", c}))
	if !s.Healthy || s.Shards.Total != 3 || s.Nodes.Live != 1 {
		t.Errorf("got %+v", s)
	}
}

func TestPlacement(t *testing.T) {
	c, dev := startDevNode(t)
	operator := "--controlplane-token=" + mintToken(t, dev, nil, "node.manage:cluster:*")
	expectRun(t, cli.ExitOK, "", []string{"stream", "create", "orders", "--shards", "2", c})
	expectRun(t, cli.ExitOK, "", []string{"placement", "replication", c},
		"default  default    topic  orders          1          node-1  1 of 1")
	if got := decode[[]apitypes.Replication](t, expectRun(t, cli.ExitOK, "", []string{"placement", "replication", "--under-replicated", "--json", c})); len(got) != 0 {
		t.Errorf("got %+v", got)
	}
	expectRun(t, cli.ExitOK, "", []string{"placement", "plan", c}, "ACTION  REASON")
	expectRun(t, cli.ExitOK, "", []string{"placement", "pause", operator, c}, "placement is paused")
	viewer := "--controlplane-token=" + mintToken(t, dev, nil, "node.view:cluster:*", "tenant.manage:cluster:*")
	expectRun(t, cli.ExitRejected, "", []string{"placement", "pause", viewer, c}, "node.manage on cluster:*")
	expectRun(t, cli.ExitOK, "", []string{"placement", "moves", c}, "STEP", "felixctl placement resume")
	if got := decode[apitypes.Moves](t, expectRun(t, cli.ExitOK, "", []string{"placement", "moves", "--json", c})); !got.Paused || got.Items == nil {
		t.Errorf("got %+v", got)
	}
	expectRun(t, cli.ExitOK, "", []string{"cluster", "status", c}, "moves             0 (placement is paused)")
	expectRun(t, cli.ExitOK, "", []string{"placement", "resume", "--json", operator, c}, `"paused": false`)
}

// TestUnhealthyCluster checks that "cluster status" reports each kind of problem and still exits with status 0.
func TestUnhealthyCluster(t *testing.T) {
	flags := fakeAPI(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/v1/system/ready":
			w.WriteHeader(http.StatusServiceUnavailable)
			_, _ = io.WriteString(w, `{"code":"draining","message":"this member is stopping"}`)
		case "/v1/nodes":
			_, _ = io.WriteString(w,
				`{"items":[{"node":{"node_id":"a","status":{"lifecycle":"live"}}},{"node":{"node_id":"b","status":{"lifecycle":"down"}}}]}`)
		case "/v1/placement/replication":
			_, _ = io.WriteString(w,
				`{"under_replicated":2,"summary":{"total":3,"offline":1,"unplaceable":1,"examples":[`+
					`{"stream":"s","shard":0,"leader":"a","desired_replicas":2,"current_replicas":1,"unavailable":["b"]},`+
					`{"stream":"s","shard":1,"leader":"b","desired_replicas":1,"current_replicas":0,"offline":"leader_down","remedy":"restart it","unavailable":["b"]}]}}`)
		default:
			_, _ = io.WriteString(w,
				`{"paused":false,"items":[{"stream":"s","shard":2,"leader":"a","destination":"c","step":"staged","lag_records":7}]}`)
		}
	})
	expectRun(t, cli.ExitOK, "", append([]string{"cluster", "status"}, flags...), "NOT healthy",
		"not ready: this member is stopping", "1 of 2 live, down: b",
		"offline           1", "OFFLINE (leader down); b: unavailable", "restart it", "under-replicated  2", "unplaceable       1", "moves             1", "1 of 2")
	s := decode[clustercmd.ClusterStatus](t,
		expectRun(t, cli.ExitOK, "", append([]string{"cluster", "status", "--json"}, flags...)))
	if s.Healthy || s.Shards.Total != 3 || len(s.Shards.Examples) != 2 || s.Moves != 1 {
		t.Errorf("got %+v", s)
	}
	expectRun(t, cli.ExitOK, "", append([]string{"placement", "moves"}, flags...), "FROM  TO", "staged  7")
}

// scriptedStatus returns the flags for a control API with one healthy node. respond can replace any response.
func scriptedStatus(t *testing.T, respond func(w http.ResponseWriter, path string) bool) []string {
	t.Helper()
	return fakeAPI(t, func(w http.ResponseWriter, r *http.Request) {
		if !respond(w, r.URL.Path) {
			_, _ = io.WriteString(w, `{"items":[],"summary":{}}`)
		}
	})
}

func TestStatusRejectsAnIncompleteReport(t *testing.T) {
	t.Parallel()
	const node = `"nodes":[{"node_id":"a","responding":true,"notices":["text"]`
	for report, complete := range map[string]bool{
		`{"summary":{},` + node + `,"notice_kinds":["disk"]}]}`: true,
		`{"summary":{},` + node + `}]}`:                         false,
		`{` + node + `,"notice_kinds":["disk"]}]}`:              false,
	} {
		run := runner(t, scriptedStatus(t, func(w http.ResponseWriter, path string) bool {
			if path != "/v1/placement/replication" {
				return false
			}
			_, _ = io.WriteString(w, report)
			return true
		})...)
		if complete {
			run(cli.ExitOK, "cluster status", "text")
		} else {
			run(cli.ExitRejected, "cluster status --wait", "report is incomplete")
		}
	}
}

func TestStatusWaitsUntilItIsSafeToStopANode(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		path, body   string
		want         string
		blocksInSync bool
	}{
		"down": {
			"/v1/nodes", `{"items":[{"node":{"node_id":"b","status":{"lifecycle":"left"}}}]}`, "b is down", true,
		},
		"stopping": {
			"/v1/nodes",
			`{"items":[{"node":{"node_id":"b","status":{"lifecycle":"draining"}},"placement":{"reasons":["shutting down"]}}]}`,
			"b is down", true,
		},
		"catching up": {
			"/v1/placement/replication",
			`{"summary":{},"nodes":[{"node_id":"b","responding":true,"catching_up":true,"problems":["copying"]}]}`,
			"b: copying", true,
		},
		"controller stopping": {
			"/v1/placement/replication",
			`{"summary":{},"nodes":[{"node_id":"b","responding":true,"stopping":true,"problems":["stops"]}]}`,
			"b: stops", true,
		},
		"not a voter": {"/v1/controllers", `{"items":[{"node_id":"b"}]}`, "b: this controller does not vote", true},
		"settings differ": {
			"/v1/placement/replication",
			`{"summary":{},"nodes":[{"node_id":"b","responding":true,"problems":["retention differs"]}]}`,
			"b: retention differs", false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			flags := scriptedStatus(t, func(w http.ResponseWriter, path string) bool {
				if path == tc.path {
					_, _ = io.WriteString(w, tc.body)
				}
				return path == tc.path
			})
			status := func(args ...string) []string { return slices.Concat([]string{"cluster", "status"}, args, flags) }
			expectRun(t, cli.ExitFailure, "", status("--wait", "--timeout=2s"), "NOT healthy",
				"timed out after 2s waiting for the cluster to be healthy: "+tc.want)
			if tc.blocksInSync {
				expectRun(t, cli.ExitFailure, "", status("--wait=in-sync", "--timeout=2s"), "to be in-sync: b ")
			} else {
				expectRun(t, cli.ExitOK, "", status("--wait=in-sync"), "NOT healthy")
			}
		})
	}
}

func TestStatusWaitRetriesOnlyTemporaryErrors(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	failing := func(status int, times int32) []string {
		var calls atomic.Int32
		return scriptedStatus(t, func(w http.ResponseWriter, path string) bool {
			fail := path == "/v1/nodes" && calls.Add(1) <= times
			if fail {
				w.WriteHeader(status)
				_, _ = io.WriteString(w, `{"code":"x","message":"not now"}`)
			}
			return fail
		})
	}
	wait := []string{"cluster", "status", "--wait"}
	expectRun(t, cli.ExitOK, "", slices.Concat(wait, failing(http.StatusServiceUnavailable, 2)), "  healthy")
	expectRun(t, cli.ExitRejected, "", slices.Concat(wait, failing(http.StatusForbidden, 1)), "not now")
	expectRun(t, cli.ExitUnreachable, "", slices.Concat(wait, failing(http.StatusServiceUnavailable, 1000),
		[]string{"--timeout=2s"}), "waiting for the cluster to be healthy", "not now")
	expectRun(t, cli.ExitUsage, "", []string{"cluster", "status", "--wait=5m"}, "expected healthy or in-sync")
}

func TestOperateCluster(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, operateCluster)
}

func operateCluster(t *testing.T) {
	nodes := servertest.StartCluster(t, 3).Nodes
	// await repeats a command until it succeeds and prints all parts.
	await := func(command string, parts ...string) {
		t.Helper()
		args := append(strings.Fields(command), "--config="+nodes[0].FelixctlConfig())
		for deadline, tick := time.Now().Add(time.Minute), time.Tick(100*time.Millisecond); ; <-tick {
			got := runCtl(t, "", nil, args...)
			done := got.status == cli.ExitOK
			for _, part := range parts {
				done = done && strings.Contains(got.out+got.err, part)
			}
			if done {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("%s: want %q in\n%s%s", command, parts, got.out, got.err)
			}
		}
	}
	await("stream create orders --shards 3 --replication 1")
	await("stream set orders --replication 3 --consistency quorum", "3 of 3 partitions have 3 replicas")
	await("stream describe orders --nodes", "IN SYNC", "node-3")
	await("cache create kv --shards 3 --replication 3 --consistency quorum")
	for _, key := range []string{"a", "b", "c", "d"} {
		await("cache put kv " + key + " value-" + key)
	}
	await("counter add kv n 0") // may be repeated
	await("cluster status --wait", "  healthy", "controller (leader)")
	nodes[2].Kill()
	await("cache del kv b")
	await("cache keys kv", "a\nc\nd\n")
	await("cache get kv c", "value-c")
	await("cache watch kv d --current --count 1", "value-d")
	await("counter get kv n", "0")
	await("cluster status", "offline           0", "node-3: unavailable", "restart the unavailable node", "orders")
	await("stream create degraded")
	await("stream describe degraded", "consistency  quorum")
	nodes[1].Kill()
	await("cluster status", "not ready", "OFFLINE (no majority)")
}

func TestRemoveNodeAndAbandonShard(t *testing.T) {
	c, dev := startDevNode(t)
	operator := []string{c, "--controlplane-token=" + mintToken(t, dev, nil, "node.manage:cluster:*", "node.view:cluster:*")}
	run := func(status int, command string, flags []string, want string) {
		t.Helper()
		expectRun(t, status, "", append(strings.Fields(command), flags...), want)
	}
	run(cli.ExitOK, "stream create orders", []string{c}, "created")
	run(cli.ExitRejected, "node rm node-1 --yes", operator, "not a majority")
	run(cli.ExitRejected, "placement abandon default default orders 0 --yes", operator, "live leader")
	run(cli.ExitRejected, "placement abandon default default orders 0 --cache --yes", operator, "of cache orders does not exist")

	accepting := fakeAPI(t, func(w http.ResponseWriter, r *http.Request) {
		body := "{}"
		if r.URL.Path == "/v1/placement/abandon" {
			body = `{"items":[{"tenant_id":"t","namespace":"n","stream":"orders","shard":3,"kept_end":7}]}`
		}
		_, _ = io.WriteString(w, body)
	})
	run(cli.ExitOK, "node rm a --yes", accepting, "deleted")
	run(cli.ExitUsage, "placement abandon t n orders 3", accepting, "any records from offset 7 on")
	run(cli.ExitOK, "placement abandon t n orders 3 --yes", accepting, "abandoned 1 partition")
}

func TestAbandonAllPreviewsBeforeItChangesAnything(t *testing.T) {
	posts := make(chan string, 10)
	api := fakeAPI(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			posts <- r.URL.Path + " " + r.URL.RawQuery
		}
		_, _ = io.WriteString(w, `{"items":[
			{"tenant_id":"$system","namespace":"$system","stream":"groups","shard":1,"kept":["a"],"copies":["b"]},
			{"tenant_id":"t","namespace":"n","stream":"c","kind":"cache","copies":["b"]}]}`)
	})
	command := append([]string{"placement", "abandon", "--all"}, api...)
	expectRun(t, cli.ExitOK, "", append(command, "--dry-run", "--yes"), "MAY STILL BE IN", "up to all records  b")
	expectRun(t, cli.ExitUsage, "", command, "--yes")
	if len(posts) > 0 {
		t.Fatalf("a preview sent %s", <-posts)
	}
	expectRun(t, cli.ExitOK, "", append(command, "--yes"), "all records")
	want := "/v1/placement/abandon/$system/$system/groups/1 /v1/placement/abandon/t/n/c/0 kind=cache"
	if got := <-posts + <-posts; got != want {
		t.Errorf("got %s", got)
	}
}

func TestOnlyAContainerAcceptsANewAddress(t *testing.T) {
	c, _ := startDevNode(t)
	expectRun(t, cli.ExitRejected, "", []string{"node", "advertise", "localhost:1", c}, "only the open development container")
}
