package api

import (
	"context"
	"testing"

	"github.com/felixlog/felix/admin/health"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/metadata"
)

func TestDrainAndRemoveNode(t *testing.T) {
	r := newFixtureWithDownNode(t)
	r.operate("POST /v1/nodes/node-1/drain?dry_run=x", 400, "dry_run")
	r.operate("DELETE /v1/nodes/node-1?dry_run=x", 400, "dry_run")
	r.operate(`PATCH /v1/nodes/node-1 {"lifecycle":"down"}`, 400, "lifecycle")
	r.operate("POST /v1/nodes/node-1/drain?dry_run=true", 200, `"total_moves":2`)
	r.operate("GET /v1/nodes/node-1", 200, `"eligible":true`)
	r.operate("POST /v1/nodes/node-1/drain", 200, `"remaining_shards":2`)
	r.operate("GET /v1/placement/plan", 200, "drain: the replicas will change to node-3")
	r.operate("DELETE /v1/nodes/node-1", 409, metadata.ConflictNodeLive)
	r.operate("DELETE /v1/nodes/node-2", 409, metadata.ConflictLastReplica)
	r.operate(`PATCH /v1/nodes/node-3 {"lifecycle":"draining"}`, 409, codeUnplaceable)
	r.operate(`PATCH /v1/nodes/node-1 {"lifecycle":"live"}`, 200, `"eligible":true`)
	r.operate(`POST /v1/placement/rebalance {"new_node":"node-2"}`, 400, "dry_run")
	r.operate(`POST /v1/placement/rebalance {"new_node":"node-2","dry_run":true}`, 200, `"total_moves":0`)
	r.operate(`POST /v1/placement/rebalance {"new_node":"node-2","dry_run":true,"unpin":true}`, 200, `"total_moves":1`)
	r.operate("POST /v1/nodes/node-3/drain", 200, `"remaining_shards":0`)
	r.operate("DELETE /v1/nodes/node-3", 204, "")
}

type threeVoters struct{ Controller }

func (threeVoters) Members(context.Context) []controller.Member {
	return []controller.Member{{ID: "node-1", Voter: true}, {ID: "node-2", Voter: true}, {ID: "node-3", Voter: true}}
}

func TestRemovalKeepsTheControllerMajority(t *testing.T) {
	reports := []health.NodeReport{{Node: "node-2", Controller: true}, {Node: "node-1", Controller: true, Responding: true}}
	r := newFixtureWithDownNode(t, func(o *Options) {
		o.Controller, o.Reports = threeVoters{o.Controller}, func(context.Context) []health.NodeReport { return reports }
	})
	r.operate("DELETE /v1/nodes/node-3?dry_run=true", 409, codeControllerQuorum)
	r.operate("POST /v1/nodes/node-3/drain", 200, "")
	r.operate("DELETE /v1/nodes/node-3", 409, codeControllerQuorum)
	reports[0].Responding = true
	r.operate("DELETE /v1/nodes/node-3?dry_run=true", 200, "")
	r.operate("DELETE /v1/nodes/node-3", 204, "")
}

func TestEveryNameThatANodeCanUseCanBeRevoked(t *testing.T) {
	r := newFixture(t)
	operator := r.token(ops, permNodeManage)
	r.expect(204, "POST", "/v1/nodes/_felix.example.com/revoke", operator, "")
	r.expect(400, "POST", "/v1/nodes/*.example.com/revoke", operator, "")
}
