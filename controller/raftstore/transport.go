package raftstore

import (
	"errors"
	"io"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// errVoteWithheld is returned to a candidate while voting is disabled. The candidate treats it as no response.
var errVoteWithheld = errors.New("raftstore: this member does not vote until it has caught up")

// transport wraps a raft.Transport to intercept incoming RPCs. It can inject a request to start an election, and can
// block vote requests while a member that lost its state catches up.
type transport struct {
	raft.Transport
	inbox    chan raft.RPC
	withhold atomic.Bool
	stop     chan struct{}
}

func newTransport(inner raft.Transport) *transport {
	return &transport{Transport: inner, inbox: make(chan raft.RPC), stop: make(chan struct{})}
}

// Consumer returns the channel from which raft receives RPCs.
func (t *transport) Consumer() <-chan raft.RPC { return t.inbox }

// forward passes incoming RPCs to raft until close is called. It runs in its own goroutine.
func (t *transport) forward() {
	from := t.Transport.Consumer()
	for {
		select {
		case <-t.stop:
			return
		case rpc := <-from:
			if t.withhold.Load() && isVote(rpc) {
				rpc.Respond(nil, errVoteWithheld)
				continue
			}
			select {
			case t.inbox <- rpc:
			case <-t.stop:
				return
			}
		}
	}
}

func isVote(rpc raft.RPC) bool {
	switch rpc.Command.(type) {
	case *raft.RequestVoteRequest, *raft.RequestPreVoteRequest:
		return true
	default:
		return false
	}
}

// electNow makes raft start an election without waiting for the election timeout. It blocks until raft receives the
// request.
func (t *transport) electNow(self raft.Server) {
	resp := make(chan raft.RPCResponse, 1)
	rpc := raft.RPC{
		Command: &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{
			ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(self.ID), Addr: []byte(self.Address),
		}},
		RespChan: resp,
	}
	select {
	case t.inbox <- rpc:
	case <-t.stop:
	}
}

// RequestPreVote delegates to the wrapped transport if it supports pre-vote.
func (t *transport) RequestPreVote(
	id raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	if p, ok := t.Transport.(raft.WithPreVote); ok {
		return p.RequestPreVote(id, to, args, resp)
	}
	return errors.New("raftstore: the transport does not support pre-vote")
}

// close stops forward and closes the wrapped transport if it is an io.Closer.
func (t *transport) close() error {
	close(t.stop)
	if c, ok := t.Transport.(io.Closer); ok {
		return c.Close()
	}
	return nil
}
