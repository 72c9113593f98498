package api

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/health"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// operate sends a request such as "GET /path BODY" as an operator, and checks that the response contains want.
func (r *fixture) operate(request string, status int, want string) {
	r.t.Helper()
	parts := strings.SplitN(request+" ", " ", 3)
	res := r.expect(status, parts[0], parts[1], r.operatorToken(), strings.TrimSpace(parts[2]))
	if !strings.Contains(res.String(), want) {
		r.t.Errorf("%s: got %s, want %s", request, res, want)
	}
}

func TestMoveStartsShowsProgressAndIsCancelled(t *testing.T) {
	r := newFixtureWithDownNode(t, func(o *Options) {
		o.MoveLimits.Cluster = 1
		o.Reports = func(context.Context) []health.NodeReport {
			learner := health.ReplicaReport{Shard: ids.ShardID{Topic: ids.TopicID{1}}, Broker: 3, Lag: 7}
			return []health.NodeReport{{Node: "node-1", Responding: true, Replicas: []health.ReplicaReport{learner}}}
		}
	})
	move := func(stream, more string) string {
		return fmt.Sprintf(`POST /v1/shard-moves {"tenant_id":"acme","namespace":"ns","stream":%q,"shard":0,`+
			`"destination":"node-3"%s}`, stream, more)
	}
	r.operate(move("s1", ""), 409, metadata.ConflictLeaderUnavailable)
	r.operate(move("s2", ""), 409, metadata.ConflictLastReplica)
	r.operate(move("s0", `,"source":"node-2"`), 400, "source")
	r.operate(move("s0", `,"dry_run":true`), 200, `"target":["node-3"]`)
	r.operate("GET /v1/shard-moves", 200, `"items":[]`)
	r.operate(move("s0", ""), 200, `"pinned":true`)
	r.operate(move("s0", ""), 409, metadata.ConflictAlreadyMoving)
	r.operate(move("s2", `,"source":"node-2"`), 409, metadata.ConflictMoveLimit)
	r.operate("GET /v1/shard-moves", 200, `"step":"staged","reason":"operator","generation":0,"lag_records":7`)
	r.operate("DELETE /v1/shard-moves/acme/ns/s0/0", 200, `"replicas":["node-1"]`)
	r.operate(move("s2", `,"source":"node-2"`), 200, `"target":["node-1","node-3"]`)

	r.operate(`POST /v1/placement/throttle {"bytes_per_second":-1}`, 400, "negative")
	r.operate(`POST /v1/placement/throttle {"bytes_per_second":5}`, 200, "")
	r.operate(`POST /v1/placement/throttle {"copies_paused":true}`, 200, `"bytes_per_second":5,"copies_paused":true`)
}

func TestMoveOfADrainIsCancelledOnlyWhilePlacementIsPaused(t *testing.T) {
	r := newFixtureWithDownNode(t)
	r.operate("POST /v1/nodes/node-1/drain", 200, "")
	r.propose(metadata.MoveShards{Moves: []metadata.ShardMove{
		{Topic: ids.TopicID{1}, From: []ids.BrokerID{1}, To: []ids.BrokerID{3}, Reason: metadata.MoveDrain},
	}})
	r.operate("DELETE /v1/shard-moves/acme/ns/s0/0", 409, "node-1 is draining: end the drain first")
	r.operate("POST /v1/placement/pause {}", 200, "")
	r.operate("DELETE /v1/shard-moves/acme/ns/s0/0", 200, `"replicas":["node-1"]`)
}

func TestMovePlacesACacheThatWasNeverUsed(t *testing.T) {
	r := newFixtureWithDownNode(t, func(o *Options) { o.MoveLimits.Cluster = 1 })
	cache := metadata.NewCache{Tenant: "acme", Namespace: "ns", Name: "c", ID: ids.TopicID{99}, Shards: 1, ReplicationFactor: 1}
	r.propose(metadata.CreateResources{Caches: []metadata.NewCache{cache}})
	move := func(more string) string {
		return `POST /v1/shard-moves {"tenant_id":"acme","namespace":"ns","stream":"c","kind":"cache",` + more + `}`
	}
	r.operate(move(`"shard":1,"destination":"node-3"`), 404, "does not exist")
	r.operate(move(`"shard":0,"destination":"node-1","dry_run":true`), 200, `"target":["node-1"]`)
	r.operate(move(`"shard":0,"destination":"node-3","dry_run":true`), 200, `"replicas":["node-3"]`) // its first place
	if r.c.Image().TopicByID(cache.ID) != nil {
		t.Error("a dry run has placed the cache")
	}
	r.operate(move(`"shard":0,"destination":"node-1"`), 200, `"target":["node-1"]`)
}

func TestMoveNamesTheMemberThatBlocksIt(t *testing.T) {
	r := newFixtureWithDownNode(t, func(o *Options) {
		o.Reports = func(context.Context) []health.NodeReport {
			member := health.ReplicaReport{Shard: ids.ShardID{Topic: ids.TopicID{3}}, Broker: 2, Problem: "disk_failing"}
			return []health.NodeReport{{Node: "node-1", Responding: true, Replicas: []health.ReplicaReport{member}}}
		}
	})
	r.operate(`POST /v1/shard-moves {"tenant_id":"acme","namespace":"ns","stream":"s2","shard":0,`+
		`"source":"node-2","destination":"node-3"}`, 200, "")
	r.operate("GET /v1/shard-moves", 200, `"problem":"node-2: disk_failing"`)
}

func TestMoveRepeatedWhileTheFirstEndsAddsNoReplica(t *testing.T) {
	beforeProposal := func() {}
	r := newFixtureWithDownNode(t, func(o *Options) {
		c := o.Controller
		o.Controller = stubController{c, func(cmd metadata.Command) (metadata.Result, error) {
			beforeProposal()
			return c.Propose(t.Context(), cmd)
		}}
	})
	topic := ids.TopicID{1}
	partition := func() *metadata.Partition { return &r.c.Image().TopicByID(topic).Partitions[0] }
	step := func(leader ids.BrokerID, replicas ...ids.BrokerID) {
		p := partition()
		r.propose(metadata.AlterPartitions{Broker: p.Leader, Changes: []metadata.PartitionChange{{
			Topic: topic, Version: p.Version, Leader: leader, NewTerm: leader != p.Leader, Replicas: replicas, LeaderComplete: true,
		}}})
	}
	const move = `POST /v1/shard-moves {"tenant_id":"acme","namespace":"ns","stream":"s0","shard":0,"destination":"node-3"}`
	r.operate(move, 200, "")
	step(1, 1, 3)
	step(1, 1, 3) // makes the new member promotable
	beforeProposal = func() { step(3, 3) }
	r.operate(move, 409, metadata.ConflictAlreadyMoving)
	if got := partition().Planned(); len(got) != 1 {
		t.Errorf("planned replicas: got %v, want only broker 3", got)
	}
}
