package api

import (
	"fmt"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// newFixtureWithDownNode returns a fixture in which a dead node leads one shard and follows another.
func newFixtureWithDownNode(t *testing.T, change ...func(*Options)) *fixture {
	r := newFixture(t, change...)
	r.propose(metadata.RegisterNode{ID: "node-2"})
	r.propose(metadata.RegisterNode{ID: "node-3"})
	for i, replicas := range [][]ids.BrokerID{{1}, {2}, {1, 2}} {
		r.propose(metadata.CreateTopics{Topics: []metadata.NewTopic{{
			ID: ids.TopicID{byte(i + 1)}, Tenant: acme, Namespace: "ns", Name: fmt.Sprint("s", i), Durable: true,
			Assignment: [][]ids.BrokerID{replicas},
		}}})
	}
	r.propose(metadata.UpdateFleet{Nodes: []metadata.NodeState{{Broker: 2, Incarnation: 1}}})
	return r
}

func TestPendingConsistencyLevelIsReported(t *testing.T) {
	r := newFixtureWithDownNode(t)
	const path = "/v1/tenants/acme/namespaces/ns/streams/"
	r.propose(metadata.UpdateStream{Stream: metadata.TopicRef{ID: ids.TopicID{3}}, Consistency: metadata.ConsistencyQuorum})
	for stream, want := range map[string]any{"s0": nil, "s2": 1.0} { // s0 has a single replica
		got := r.expect(200, "PATCH", path+stream, r.adminToken(acme), `{"consistency":"Quorum"}`)
		if got.body["shards_at_former_level"] != want {
			t.Errorf("%s: got %s", stream, got)
		}
	}
	page := r.expect(200, "GET", "/v1/placement/replication", r.operatorToken(), "")
	for i, want := range []any{nil, nil, "Leader"} {
		if got := page.body["items"].([]any)[i].(map[string]any)["former_consistency"]; got != want {
			t.Errorf("shard %d: got %v, want %v", i, got, want)
		}
	}
}

func TestPlacementReportsDownNode(t *testing.T) {
	r := newFixtureWithDownNode(t)
	operator := r.operatorToken()
	checkJSON(t, r.expect(200, "GET", "/v1/placement/plan", operator, ""), `{"items":[
		{"tenant_id":"acme","namespace":"ns","stream":"s1","shard":0,"kind":"stream","action":"waiting","reason":"node node-2 hosts the partition and is not live"}]}`)
	two := `{"tenant_id":"acme","namespace":"ns","stream":"s1","shard":0,"kind":"stream","leader":"node-2","desired_replicas":1,"current_replicas":0,
			"under_replicated":true,"unavailable":["node-2"],"halted":[],"offline":"leader_down",
			"remedy":"restart the leader with its data directory; as a last resort, give up records with felixctl placement abandon"},
		{"tenant_id":"acme","namespace":"ns","stream":"s2","shard":0,"kind":"stream","leader":"node-1","desired_replicas":2,"current_replicas":1,
			"under_replicated":true,"unavailable":["node-2"],"halted":[],
			"remedy":"restart the unavailable node, or add a node and run felixctl node rm"}`
	one := `{"tenant_id":"acme","namespace":"ns","stream":"s0","shard":0,"kind":"stream","leader":"node-1","desired_replicas":1,"current_replicas":1,
			"under_replicated":false,"unavailable":[],"halted":[]}`
	checkJSON(t, r.expect(200, "GET", "/v1/placement/replication", operator, ""),
		`{"under_replicated":2,"items":[`+one+`,`+two+`]}`)
	checkJSON(t, r.expect(200, "GET", "/v1/placement/replication?under_replicated=true", operator, ""),
		`{"under_replicated":2,"items":[`+two+`]}`)
	page := r.expect(200, "GET", "/v1/placement/replication?under_replicated=true&limit=1", operator, "")
	cursor, _ := page.body["next_cursor"].(string)
	next := r.expect(200, "GET", "/v1/placement/replication?under_replicated=true&limit=1&cursor="+cursor, operator, "")
	if items := next.body["items"].([]any); len(items) != 1 || items[0].(map[string]any)["stream"] != "s2" ||
		next.body["next_cursor"] != nil {
		t.Errorf("the second page: %s", next)
	}
	for _, query := range []string{
		"?under_replicated=1", "?under_replicated=yes", "?under_replicated=true&under_replicated=true",
	} {
		r.expect(400, "GET", "/v1/placement/replication"+query, operator, "")
	}
	checkJSON(t, r.expect(200, "GET", "/v1/fleet/features", operator, ""),
		`{"supported":["dense_offsets","fenced_caches","generation_start","lease_free_reads","majority_ack","metadata_v1",
		"metadata_v2","metadata_v3","metadata_v4"],
		"enabled":["generation_start","metadata_v1","metadata_v2","metadata_v3","metadata_v4"],"serving_nodes":2}`)
}

func TestShardMoveErrorCodes(t *testing.T) {
	r := newFixtureWithDownNode(t)
	operator := r.operatorToken()
	move := func(stream string, shard int, kind, destination string) string {
		return fmt.Sprintf(`{"tenant_id":"acme","namespace":"ns","stream":%q,"shard":%d,"kind":%q,"destination":%q,"dry_run":true}`, stream, shard, kind, destination)
	}
	for _, c := range []struct {
		body   string
		status int
		code   string
	}{
		{move("s0", 0, "stream", "node-1"), 409, codeAlreadyLeader},
		{move("s0", 0, "stream", "node-2"), 409, codeDestinationNotLive},
		{move("s0", 0, "stream", "node-3"), 200, ""},
		{move("s0", 0, "stream", "node-9"), 404, codeUnknownNode},
		{move("s0", 1, "stream", "node-1"), 404, codeUnknownShard},
		{move("none", 0, "stream", "node-1"), 404, codeUnknownShard},
		{move("s0", 0, "cache", "node-1"), 404, codeUnknownShard},
		{move("s0", 0, "queue", "node-1"), 400, codeInvalidRequest},
		{move("s0", -1, "stream", "node-1"), 400, codeInvalidRequest},
	} {
		if res := r.expect(c.status, "POST", "/v1/shard-moves", operator, c.body); res.code() != c.code {
			t.Errorf("%s: %s, want %s", c.body, res, c.code)
		}
	}
	for _, c := range []struct {
		method, path string
		status       int
		code         string
	}{
		{"DELETE", "/v1/shard-moves/acme/ns/s0/0", 409, codeNotMoving},
		{"DELETE", "/v1/shard-moves/acme/ns/s0/0?kind=stream", 409, codeNotMoving},
		{"DELETE", "/v1/shard-moves/acme/ns/s0/0?kind=cache", 404, codeUnknownShard},
		{"DELETE", "/v1/shard-moves/acme/ns/s0/0?kind=x", 400, codeInvalidRequest},
		{"DELETE", "/v1/shard-moves/acme/ns/s0/x", 400, codeInvalidRequest},
		{"DELETE", "/v1/shard-moves/acme/ns/s0/-1", 400, codeInvalidRequest},
		{"DELETE", "/v1/shard-moves/acme/ns/none/0", 404, codeUnknownShard},
		{"POST", "/v1/placement/abandon/acme/ns/s0/0", 409, metadata.ConflictNotStranded},
		{"POST", "/v1/placement/abandon/acme/ns/s1/0", 200, ""},
		{"POST", "/v1/placement/abandon/acme/ns/s1/0", 409, metadata.ConflictNotStranded},
		{"POST", "/v1/placement/abandon/acme/ns/s1/7", 404, codeUnknownShard},
		{"POST", "/v1/fleet/features/fenced_caches/finalize", 409, "missing_prerequisite"},
		{"POST", "/v1/fleet/features/other/finalize", 404, codeUnknownFeature},
		{"POST", "/v1/fleet/features/majority_ack/finalize?dry_run=true", 200, ""},
	} {
		if res := r.expect(c.status, c.method, c.path, operator, ""); res.code() != c.code {
			t.Errorf("%s %s: %s, want %s", c.method, c.path, res, c.code)
		}
	}
}

// The paused state is stored, and pause and resume are idempotent.
func TestPauseAndResumePlacement(t *testing.T) {
	r := newFixture(t)
	operator := r.operatorToken()
	for _, c := range []struct {
		path   string
		paused bool
	}{{"resume", false}, {"pause", true}, {"pause", true}, {"resume", false}} {
		checkJSON(t, r.expect(200, "POST", "/v1/placement/"+c.path, operator, ""),
			fmt.Sprintf(`{"paused":%t}`, c.paused))
		checkJSON(t, r.expect(200, "GET", "/v1/shard-moves", operator, ""),
			fmt.Sprintf(`{"paused":%t,"items":[]}`, c.paused))
	}
}
