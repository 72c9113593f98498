package raftstore

import (
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

// heartbeatNetwork lets a test deliver heartbeats.
type heartbeatNetwork struct {
	network
	deliver func(raft.RPC)
}

func (n *heartbeatNetwork) SetHeartbeatHandler(handle func(raft.RPC)) { n.deliver = handle }

func TestHeartbeatThatArrivesWhileRaftStartsIsAnsweredAfterwards(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		g.converged(0)
		running := g.nodes["n2"].store
		// This is the state of a store just before raft.NewRaft returns.
		starting := &Store{
			lifetime: running.lifetime, fsm: running.fsm, logs: running.logs, lineage: running.lineage,
			started: make(chan struct{}),
		}
		link := &heartbeatNetwork{}
		(&transport{network: link, s: starting}).SetHeartbeatHandler(func(rpc raft.RPC) {
			rpc.Respond(&raft.AppendEntriesResponse{Success: true}, nil)
		})
		responses := make(chan raft.RPCResponse, 1)
		go link.deliver(raft.RPC{Command: &raft.AppendEntriesRequest{Term: running.raft.CurrentTerm()}, RespChan: responses})
		synctest.Wait()

		starting.raft = running.raft
		close(starting.started)
		if r := <-responses; r.Error != nil || !r.Response.(*raft.AppendEntriesResponse).Success {
			t.Errorf("got %+v", r)
		}
	})
}
