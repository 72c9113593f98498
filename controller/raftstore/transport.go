package raftstore

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/await"
)

// retryPause separates attempts to reach another member.
const retryPause = 50 * time.Millisecond

// The sender treats these errors as no response.
var (
	errVoteWithheld = errors.New("raftstore: this member does not vote until it has caught up")
	errOtherLineage = errors.New("raftstore: the group has been recovered without one of the two members")
	errEntriesLost  = errors.New("raftstore: entries do not reach this member: check the network and its MTU")
	errSteppedDown  = errors.New("raftstore: this member no longer leads")
)

// transport wraps raft's transport to enforce the rules that the library lacks: a member that lost its state does not
// vote, and a member sends nothing while its term and vote are not durable. It also speeds up retries and commits.
type transport struct {
	network
	s     *Store
	inbox chan raft.RPC
	// blocked maps a member's ID to the time at which entries for it were last lost in transit.
	blocked sync.Map
	// matched maps a member's ID to the term of its last request with entries, if the member accepted that.
	matched sync.Map
	// contradicted holds the IDs of the members that have responded with ErrContradicted.
	contradicted sync.Map
	// contacts maps a member's ID to its *contact.
	contacts sync.Map
}

const (
	// lostAfter is how long a request must have been in flight for its failure to mean that the network lost it.
	lostAfter = 3 * time.Second
	// blockedFor is how long a member then receives no heartbeats and election requests, unless entries reach it.
	blockedFor = rpcTimeout
)

// checkPath returns an error if entries do not reach a member. A path that drops only large packets still passes
// heartbeats, with which a leader that cannot commit would stay in office.
func (t *transport) checkPath(id raft.ServerID) error {
	v, _ := t.blocked.Load(id)
	if since, ok := v.(time.Time); ok && time.Since(since) < blockedFor {
		return errEntriesLost
	}
	return nil
}

func (t *transport) contact(id raft.ServerID) *contact {
	c, ok := t.contacts.Load(id)
	if !ok {
		c, _ = t.contacts.LoadOrStore(id, new(contact))
	}
	return c.(*contact)
}

// Consumer returns the channel from which raft receives RPCs.
func (t *transport) Consumer() <-chan raft.RPC { return t.inbox }

// SetHeartbeatHandler lets heartbeats bypass raft's main goroutine, which may be waiting for the disk.
func (t *transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.network.SetHeartbeatHandler(func(rpc raft.RPC) {
		<-t.s.started // raft.NewRaft installs this handler before it returns, and serve needs its result
		t.serve(rpc, handle)
	})
}

// forward passes incoming RPCs to raft until the store is closed.
func (t *transport) forward() {
	for {
		select {
		case <-t.s.lifetime.Done():
			return
		case rpc := <-t.network.Consumer():
			t.serve(rpc, t.deliver)
		}
	}
}

func (t *transport) deliver(rpc raft.RPC) {
	select {
	case t.inbox <- rpc:
	case <-t.s.lifetime.Done():
	}
}

// serve passes an incoming RPC to handle if it is allowed, and relays the response.
func (t *transport) serve(rpc raft.RPC, handle func(raft.RPC)) {
	err := t.admit(rpc.Command)
	if err == nil {
		if err = t.s.checkHistory(&rpc); errors.Is(err, ErrContradicted) {
			defer t.s.stopContradicted(err) // after the response, which tells the leader why
		}
	}
	if err != nil {
		if rpc.Reader != nil {
			_, _ = io.Copy(io.Discard, rpc.Reader) // the snapshot precedes the next request
		}
		rpc.Respond(nil, err)
		return
	}
	switch r := rpc.Command.(type) {
	case *raft.RequestPreVoteRequest:
		t.skipMembershipCheck(&r.RPCHeader)
	case *raft.RequestVoteRequest:
		t.skipMembershipCheck(&r.RPCHeader)
	case *raft.AppendEntriesRequest:
		t.s.skipRepeatedFirstEntry(r)
	}
	responses := make(chan raft.RPCResponse, 1)
	handle(raft.RPC{Command: rpc.Command, Reader: rpc.Reader, RespChan: responses})
	select {
	case <-t.s.lifetime.Done():
	case r := <-responses:
		err := cmp.Or(r.Error, t.s.maySend())
		if resp, ok := r.Response.(*raft.AppendEntriesResponse); ok && !resp.Success && !resp.NoRetryBackoff &&
			t.s.logs.recentlyFull() {
			err = controller.ErrDiskFull // the leader would take a rejection for a log mismatch
		}
		rpc.Respond(r.Response, err)
	}
}

// skipRepeatedFirstEntry rewrites a request that repeats the first entry after this member's snapshot. Raft would find
// no previous entry and reject it, and the leader would then send the same snapshot again and again.
func (s *Store) skipRepeatedFirstEntry(r *raft.AppendEntriesRequest) {
	if len(r.Entries) == 0 || r.Entries[0].Index > s.raft.LastIndex() {
		return
	}
	// Two logs that have an entry with the same index and term also agree on all earlier ones.
	var own raft.Log
	if first := r.Entries[0]; errors.Is(s.logs.GetLog(r.PrevLogEntry, &own), raft.ErrLogNotFound) &&
		s.logs.GetLog(first.Index, &own) == nil && own.Term == first.Term {
		r.PrevLogEntry, r.PrevLogTerm, r.Entries = first.Index, first.Term, r.Entries[1:]
	}
}

// admit returns an error if raft must not see an incoming request.
func (t *transport) admit(request any) (err error) {
	var term uint64
	switch r := request.(type) {
	case *raft.TimeoutNowRequest:
		return t.s.mayLead()
	case *raft.RequestPreVoteRequest:
		term, err = r.Term, t.s.mayVote()
	case *raft.RequestVoteRequest:
		term, err = r.Term, t.s.mayVote()
	case *raft.AppendEntriesRequest:
		term = r.Term
	case *raft.InstallSnapshotRequest:
		term = r.Term
	}
	if lineage(term) != t.s.lineage {
		return errOtherLineage
	}
	return cmp.Or(err, t.s.fatalError())
}

// skipMembershipCheck makes raft consider a candidate that this member does not know as a voter, as section 4.1 of
// Ongaro's thesis requires. The candidate may be the only survivor that has the entry which promotes it. It then votes
// for no other member, because their logs are shorter.
//
// Raft uses the ID in an election request only for that check, and records its vote by address. A removed member still
// cannot win a pre-vote, because a majority has the entry that removes it.
func (t *transport) skipMembershipCheck(candidate *raft.RPCHeader) {
	if voters := t.s.voters(); len(voters) > 0 {
		candidate.ID = []byte(voters[0].ID)
	}
}

// maySend returns an error if this member must be silent. A silent leader is soon replaced.
func (s *Store) maySend() error { return cmp.Or(s.fatalError(), s.logs.checkDurable()) }

func (s *Store) mayVote() error {
	if s.withheld.Load() {
		return errVoteWithheld
	}
	return nil
}

func (s *Store) mayLead() error {
	if s.logs.recentlyFull() {
		return controller.ErrDiskFull
	}
	return cmp.Or(s.mayVote(), s.maySend())
}

// electNow makes raft start an election without waiting for the election timeout.
func (t *transport) electNow() {
	t.deliver(raft.RPC{
		Command: &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{
			ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(t.s.self.ID), Addr: []byte(t.s.self.Address),
		}},
		RespChan: make(chan raft.RPCResponse, 1),
	})
}

// target returns the argument for streamLayer.Dial.
func (t *transport) target(id raft.ServerID, addr raft.ServerAddress) raft.ServerAddress {
	return raft.ServerAddress(t.s.address(id, addr) + "/" + string(id))
}

// campaign sends an election request. A pooled connection may have broken since the last election, and waiting for
// the next one would delay the failover, so it tries each connection.
func (t *transport) campaign(id raft.ServerID, send func() error) (err error) {
	if err := cmp.Or(t.s.mayLead(), t.checkPath(id)); err != nil {
		return err
	}
	for range pooledConns + 1 {
		start := time.Now()
		if err = send(); err == nil || time.Since(start) > t.s.opts.ElectionTimeout {
			break
		}
	}
	return err
}

func (t *transport) RequestPreVote(
	id raft.ServerID, addr raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	return t.campaign(id, func() error { return t.network.RequestPreVote(id, t.target(id, addr), req, resp) })
}

func (t *transport) RequestVote(
	id raft.ServerID, addr raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	return t.campaign(id, func() error { return t.network.RequestVote(id, t.target(id, addr), req, resp) })
}

func (t *transport) TimeoutNow(
	id raft.ServerID, addr raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse,
) error {
	return t.network.TimeoutNow(id, t.target(id, addr), req, resp)
}

func (t *transport) InstallSnapshot(
	id raft.ServerID, addr raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse,
	data io.Reader,
) error {
	err := t.network.InstallSnapshot(id, t.target(id, addr), req, resp, data)
	t.observeResponse(id, err)
	return err
}

// AppendEntriesPipeline disables pipelining. The controller has only one entry in flight.
func (*transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// AppendEntries retries while the request is current. Raft's own backoff grows to 10 seconds, for which a member that
// returns would receive no entries.
func (t *transport) AppendEntries(
	id raft.ServerID, addr raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	<-t.s.started
	target := t.target(id, addr)
	isHeartbeat := req.PrevLogEntry == 0 && len(req.Entries) == 0
	if isHeartbeat {
		t.contact(id).awaitDue(t.s.lifetime)
		if !t.s.leads(req.Term) {
			return errSteppedDown // a late heartbeat would delay the election of a successor
		}
	}
	for {
		err, start := t.s.maySend(), time.Now()
		if err == nil && isHeartbeat {
			err = t.checkPath(id)
		}
		if err == nil && isHeartbeat {
			if err = t.network.AppendEntries(id, target, req, resp); err != nil {
				t.observeResponse(id, err)
			}
		} else if err == nil {
			err = t.sendEntries(id, target, req, resp)
		}
		if !isHeartbeat && err == nil {
			t.blocked.Delete(id)
		} else if len(req.Entries) > 0 && time.Since(start) > lostAfter && t.s.leads(req.Term) {
			t.blocked.Store(id, time.Now())
		}
		// A request that the member has rejected does not reset its election timer.
		accepted := !isHeartbeat && err == nil && resp.Success
		if accepted {
			// This is the longest that raft itself waits after the response to a heartbeat.
			t.contact(id).postpone(2 * heartbeatInterval(t.s.opts.ElectionTimeout))
		}
		if n := len(req.Entries); accepted && n > 0 && req.Entries[n-1].Index > req.LeaderCommitIndex {
			last := req.Entries[n-1]
			notice := *req
			notice.Entries, notice.PrevLogEntry, notice.PrevLogTerm = nil, last.Index, last.Term
			notice.LeaderCommitIndex = last.Index
			t.s.wg.Go(func() { t.notifyCommit(id, target, &notice) })
		}
		if err == nil || isHeartbeat || await.Sleep(t.s.lifetime, retryPause) != nil {
			return err
		}
		if member, _ := t.s.server(id); member.Address != addr || !t.s.leads(req.Term) {
			return err
		}
	}
}

// notifyCommit sends notice as soon as its commit index is true. Raft would wait for its next periodic request.
func (t *transport) notifyCommit(id raft.ServerID, target raft.ServerAddress, notice *raft.AppendEntriesRequest) {
	ctx, cancel := context.WithTimeout(t.s.lifetime, t.s.opts.ElectionTimeout)
	defer cancel()
	// In a later term, the applied entry might not be the one that was sent.
	if t.s.fsm.waitFor(ctx, notice.LeaderCommitIndex) == nil && t.s.leads(notice.Term) {
		_ = t.network.AppendEntries(id, target, notice, new(raft.AppendEntriesResponse)) // raft repeats the index
	}
}
