package api

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/admin/health"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func TestReplicationUsesNodeReports(t *testing.T) {
	r := newFixtureWithDownNode(t, func(o *Options) {
		o.Reports = func(context.Context) []health.NodeReport {
			lag := health.ReplicaReport{Shard: ids.ShardID{Topic: ids.TopicID{3}}, Broker: 2, Lag: 7}
			return []health.NodeReport{
				{Node: "node-1", Responding: true, Version: "v1", HeartbeatAge: time.Second, Replicas: []health.ReplicaReport{lag}},
				{Node: "node-2"},
			}
		}
	})
	r.propose(metadata.RegisterNode{ID: "node-2"}) // live according to the metadata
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

func TestStalledMoveAndSlowDiskAreReportedWithARemedy(t *testing.T) {
	id := ids.ShardID{Topic: ids.TopicID{3}}
	r := newFixtureWithDownNode(t, func(o *Options) {
		o.Reports = func(context.Context) []health.NodeReport {
			return []health.NodeReport{{
				Node: "node-1", Responding: true, Problems: []string{"disk is slow"}, StalledMoves: []ids.ShardID{id},
				Replicas: []health.ReplicaReport{{Shard: id, Broker: 3, Problem: "unreachable"}},
			}}
		}
	})
	r.propose(metadata.RegisterNode{ID: "node-2"})
	r.propose(metadata.RegisterNode{ID: "node-3"})
	r.propose(metadata.ReassignPartitions{Changes: []metadata.Reassignment{
		{Topic: id.Topic, Replicas: []ids.BrokerID{3}},
	}})
	move := r.expect(200, "GET", "/v1/shard-moves", r.operatorToken(), "").body["items"].([]any)[0].(map[string]any)
	if move["problem"] != "node-3: unreachable" || move["remedy"] == nil {
		t.Errorf("got %v", move)
	}
	nodes := r.expect(200, "GET", "/v1/placement/replication", r.operatorToken(), "").body["nodes"].([]any)
	if got := fmt.Sprint(nodes[0].(map[string]any)["problems"]); got != "[disk is slow]" {
		t.Errorf("got %s", got)
	}
}

func TestMoveThatStartedOverNamesTheCause(t *testing.T) {
	id := ids.ShardID{Topic: ids.TopicID{3}}
	for problem, want := range map[string]any{
		"restarted_by_compaction": "node-3: restarted_by_compaction", "catching_up": nil,
	} {
		r := newFixtureWithDownNode(t, func(o *Options) {
			o.Reports = func(context.Context) []health.NodeReport {
				learner := health.ReplicaReport{Shard: id, Broker: 3, Problem: problem}
				return []health.NodeReport{{Node: "node-1", Responding: true, Replicas: []health.ReplicaReport{learner}}}
			}
		})
		r.propose(metadata.RegisterNode{ID: "node-2"})
		r.propose(metadata.RegisterNode{ID: "node-3"})
		r.propose(metadata.ReassignPartitions{Changes: []metadata.Reassignment{
			{Topic: id.Topic, Replicas: []ids.BrokerID{3}},
		}})
		move := r.expect(200, "GET", "/v1/shard-moves", r.operatorToken(), "").body["items"].([]any)[0].(map[string]any)
		if move["problem"] != want || move["remedy"] != nil {
			t.Errorf("%s: got %v", problem, move)
		}
	}
}

func TestPartitionThatWaitsForACatchUpHasARemedy(t *testing.T) {
	const (
		restart = "writes wait for a replica to catch up; restart the unavailable node to resume them sooner"
		check   = "writes wait for a replica to catch up; if that is slow, check its node's network and disk"
	)
	id := ids.ShardID{Topic: ids.TopicID{9}}
	for name, tc := range map[string]struct {
		level    string
		lagging  []ids.BrokerID
		down     bool // node-2
		problems []health.ReplicaReport
		want     string
	}{
		"one follower lags":        {lagging: []ids.BrokerID{3}, want: "wait for the replicas to catch up"},
		"both followers lag":       {lagging: []ids.BrokerID{2, 3}, want: check},
		"one lags and one is down": {lagging: []ids.BrokerID{3}, down: true, want: restart},
		"the leader commits alone": {level: "leader", lagging: []ids.BrokerID{2, 3}, want: "wait for the replicas to catch up"},
		"a follower is halted": {
			lagging: []ids.BrokerID{2, 3}, problems: []health.ReplicaReport{{Shard: id, Broker: 2, Problem: "diverged"}},
			want: "check the log and the disk of the halted node",
		},
		"the term waits": {problems: []health.ReplicaReport{{Shard: id, Broker: 1, Problem: "catching_up"}}, want: check},
		"the term waits for another reason": {
			problems: []health.ReplicaReport{{Shard: id, Broker: 1, Problem: "fencing"}}, want: "if this persists",
		},
		"the leader is opening its log": {
			problems: []health.ReplicaReport{{Shard: id, Broker: 1, Problem: "opening"}}, want: "wait until node-1 has opened",
		},
	} {
		r := newFixtureWithDownNode(t, func(o *Options) {
			o.Reports = func(context.Context) []health.NodeReport {
				return []health.NodeReport{{Node: "node-1", Responding: true, Replicas: tc.problems}}
			}
		})
		r.propose(metadata.RegisterNode{ID: "node-2"})
		replicas := []ids.BrokerID{1, 2, 3}
		r.propose(metadata.CreateTopics{Topics: []metadata.NewTopic{{
			ID: id.Topic, Tenant: acme, Namespace: "ns", Name: "s9", Durable: true, Assignment: [][]ids.BrokerID{replicas},
			Overrides: map[string]string{metadata.ConfigConsistency: cmp.Or(tc.level, "quorum")},
		}}})
		r.propose(metadata.AlterPartitions{Broker: 1, Changes: []metadata.PartitionChange{
			{Topic: id.Topic, Leader: 1, Replicas: replicas, Lagging: tc.lagging},
		}})
		if tc.down {
			r.propose(metadata.StopNode{Broker: 2, Incarnation: 2, Surrender: true})
		}
		items := r.expect(200, "GET", "/v1/placement/replication", r.operatorToken(), "").body["items"].([]any)
		if got := fmt.Sprint(items[3].(map[string]any)["remedy"]); !strings.HasPrefix(got, tc.want) {
			t.Errorf("%s: got the remedy %q, want %q", name, got, tc.want)
		}
	}
}

func TestAbandonPreviewListsOnlyStrandedShards(t *testing.T) {
	r := newFixtureWithDownNode(t)
	preview := func() []any {
		return r.expect(200, "GET", "/v1/placement/abandon", r.operatorToken(), "").body["items"].([]any)
	}
	items := preview()
	if first := items[0].(map[string]any); fmt.Sprint(first["stream"], first["kept"], first["lost"]) != "s1[] [node-2]" {
		t.Errorf("got %v", items)
	}
	r.expect(200, "POST", "/v1/placement/abandon/acme/ns/s1/0", r.operatorToken(), "")
	if rest := preview(); len(rest) != len(items)-1 {
		t.Errorf("got %v after abandoning one of %v", rest, items)
	}
}

func TestRaisedFactorAndRemovedNodeAppearInPlan(t *testing.T) {
	r := newFixtureWithDownNode(t)
	admin, operator := r.adminToken(acme), r.operatorToken()
	r.expect(201, "POST", nsPath+"/caches", admin, `{"cache":"z"}`)
	r.propose(metadata.PlaceCache{Tenant: acme, Namespace: "ns", Name: "z"})
	r.expect(409, "PATCH", nsPath+"/caches/z", admin, `{"replication_factor":4}`)
	r.expect(200, "PATCH", nsPath+"/caches/z", admin, `{"replication_factor":2}`)
	r.expect(400, "PATCH", nsPath+"/caches/z", admin, `{"consistency":"Quorum"}`)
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
	if fmt.Sprint(got) != "[cache z waiting stream s0 waiting stream s2 waiting]" {
		t.Errorf("got %v", got)
	}
}

func TestDirectoriesArePutBackOneAtATime(t *testing.T) {
	r := newFixtureWithDownNode(t)
	for _, directory := range []string{"old", "new"} {
		r.propose(metadata.RegisterNode{ID: "node-2", PeerAddr: "10.0.0.2:5001", Directory: directory})
	}
	res := r.expect(200, "GET", "/v1/placement/replication", r.operatorToken(), "")
	if !strings.Contains(fmt.Sprint(res.body), "of node-2, restarting one node at a time") {
		t.Errorf("got %s", res)
	}
}

func TestNodeWithOtherCAsThanMostGetsANotice(t *testing.T) {
	reports := withAuthorityNotices([]health.NodeReport{
		{Node: "missed", Authorities: "old"},
		{Node: "b", Authorities: "new"},
		{Node: "c", Authorities: "new"},
		{Node: "earlier-release"},
	})
	for _, r := range reports {
		if got, want := len(r.Notices) > 0, r.Node == "missed"; got != want {
			t.Errorf("%s has the notices %q", r.Node, r.Notices)
		}
	}
}
