package raftstore

import (
	"testing"

	"github.com/hashicorp/raft"
)

func TestTransportCanBlockVotes(t *testing.T) {
	_, inner := raft.NewInmemTransport("a")
	tr := newTransport(inner)
	done := make(chan struct{})
	go func() {
		defer close(done)
		tr.forward()
	}()
	_, peer := raft.NewInmemTransport("b")
	peer.Connect("a", inner)
	tr.withhold.Store(true)
	var resp raft.RequestVoteResponse
	if err := peer.RequestVote("a", "a", &raft.RequestVoteRequest{}, &resp); err == nil || resp.Granted {
		t.Errorf("voting disabled: error %v, granted %t", err, resp.Granted)
	}
	tr.withhold.Store(false)
	go func() {
		rpc := <-tr.Consumer()
		rpc.Respond(&raft.RequestVoteResponse{Granted: true}, nil)
	}()
	if err := peer.RequestVote("a", "a", &raft.RequestVoteRequest{}, &resp); err != nil || !resp.Granted {
		t.Errorf("voting enabled: error %v, granted %t", err, resp.Granted)
	}
	if err := tr.close(); err != nil {
		t.Error(err)
	}
	<-done
}
