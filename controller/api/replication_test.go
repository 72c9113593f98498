package api

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
)

func TestReplicationUsesNodeReports(t *testing.T) {
	r := newFixtureWithDownNode(t, func(o *Options) {
		o.Reports = func(context.Context) []NodeReport {
			lag := ReplicaReport{Shard: ids.ShardID{Topic: ids.TopicID{3}}, Broker: 2, Lag: 7}
			return []NodeReport{
				{Node: "node-1", Responding: true, Version: "v1", HeartbeatAge: time.Second, Replicas: []ReplicaReport{lag}},
				{Node: "node-2"},
			}
		}
	})
	r.propose(cluster.RegisterNode{ID: "node-2"}) // live according to the metadata
	res := r.expect(200, "GET", "/v1/placement/replication?under_replicated=true", r.operatorToken(), "")
	items, nodes := res.body["items"].([]any), res.body["nodes"].([]any)
	if len(items) != 2 || items[0].(map[string]any)["offline"] != "leader_unreachable" ||
		nodes[1].(map[string]any)["lag_records"] != 7.0 {
		t.Errorf("got %s", res)
	}
	up, down := nodes[0].(map[string]any), nodes[1].(map[string]any)
	if up["version"] != "v1" || up["heartbeat_age_ms"] != 1000.0 || down["heartbeat_age_ms"] != nil {
		t.Errorf("got nodes %v", nodes)
	}
}

func TestRaisedFactorAndRemovedNodeAppearInPlan(t *testing.T) {
	r := newFixtureWithDownNode(t)
	admin, operator := r.adminToken(acme), r.operatorToken()
	r.expect(201, "POST", nsPath+"/caches", admin, `{"cache":"z"}`)
	r.propose(cluster.PlaceCache{Tenant: acme, Namespace: "ns", Name: "z"})
	r.expect(409, "PATCH", nsPath+"/caches/z", admin, `{"replication_factor":4}`)
	r.expect(200, "PATCH", nsPath+"/caches/z", admin, `{"replication_factor":2,"consistency":"Quorum"}`)
	r.expect(200, "PATCH", nsPath+"/streams/s0", admin, `{"replication_factor":2}`)
	r.expect(200, "POST", "/v1/placement/abandon/acme/ns/s1/0", operator, "")
	r.expect(204, "DELETE", "/v1/nodes/node-2", operator, "")
	r.expect(404, "GET", "/v1/nodes/node-2", operator, "")
	var got []any
	for query, more := "", true; more; {
		res := r.expect(200, "GET", "/v1/placement/plan?limit=1"+query, operator, "")
		item := res.body["items"].([]any)[0].(map[string]any)
		got = append(got, item["kind"], item["stream"], item["action"])
		query, more = fmt.Sprint("&cursor=", res.body["next_cursor"]), res.body["next_cursor"] != nil
	}
	if fmt.Sprint(got) != "[cache z restoring stream s0 restoring stream s2 waiting]" {
		t.Errorf("got %v", got)
	}
}
