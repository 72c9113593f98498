package raftstore

import (
	"context"
	"fmt"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

const maxMembers = 9

var joinMethod = rpc.NewMethod[joinRequest, joinResponse]("Raft.Join", rpc.Control)

// joinRequest asks the leader to make the sender a learner, unless it is a member already.
type joinRequest struct {
	Addr string
	// CaughtUp asks for promotion to a voter.
	CaughtUp bool
}

// joinResponse describes the log of a leader that a majority has just confirmed.
type joinResponse struct {
	ClusterID       string
	Term, LastIndex uint64
}

func (s *Store) servers() []raft.Server { return s.raft.GetConfiguration().Configuration().Servers }

func (s *Store) server(id raft.ServerID) (raft.Server, bool) {
	for _, server := range s.servers() {
		if server.ID == id {
			return server, true
		}
	}
	return raft.Server{}, false
}

func (s *Store) member(server raft.Server) controller.Member {
	m := controller.Member{ID: ids.NodeID(server.ID), Voter: server.Suffrage == raft.Voter}
	if s.opts.Peers != nil {
		m.Addr = s.opts.Peers.CurrentAddr(m.ID, s.address(server.ID, server.Address))
	}
	return m
}

// Members implements controller.Group.
func (s *Store) Members() (members []controller.Member) {
	for _, server := range s.servers() {
		members = append(members, s.member(server))
	}
	return members
}

// runningAt returns the address that a member advertises, or "" if it does not respond.
func (s *Store) runningAt(ctx context.Context, server raft.Server) string {
	for r := range s.poll(ctx, s.member(server)) {
		return r.Addr
	}
	return string(s.self.Address) // poll skips this member
}

// RemoveMember implements controller.Group. It rejects a running member, which would stop receiving metadata. That
// also ensures that a removal never costs the group its majority.
func (s *Store) RemoveMember(ctx context.Context, id ids.NodeID) error {
	server, ok := s.server(raft.ServerID(id))
	switch {
	case !ok:
		return errcode.Newf(errcode.ResourceNotFound, "node %.64q is not a controller", id)
	case s.runningAt(ctx, server) != "":
		return metadata.Conflictf(metadata.ConflictNodeLive,
			"controller %s is running: stop it, or restart it without the controller role", id)
	case ctx.Err() != nil:
		return controller.ErrNotController
	}
	return s.reconfigure(ctx, "remove", server.ID, func() raft.Future { return s.raft.RemoveServer(server.ID, 0, 0) })
}

// reconfigure commits one membership change. Raft starts it only after the previous change is committed.
func (s *Store) reconfigure(ctx context.Context, change string, id raft.ServerID, start func() raft.Future) error {
	err := s.await(ctx, func() raft.Future {
		committed := start()
		// Raft replicates the change before it starts to count a promoted member's acknowledgments. If it misses one that
		// the majority needs, only the acknowledgment of another entry commits the change.
		s.raft.Barrier(0)
		return committed
	})
	if err != nil {
		return err
	}
	s.logger.Info("controller membership changed", zap.String("change", change), zap.String("node", string(id)))
	return nil
}

func (s *Store) serveJoin(ctx context.Context, from ids.NodeID, req joinRequest) (joinResponse, error) {
	// A sender that lost its state reports no term, so it cannot confirm a leader that it had helped to depose.
	l, _ := s.Leadership()
	if err := s.VerifyLeader(ctx, l.Term); err != nil {
		return joinResponse{}, err
	}
	if err := s.prepareToGrow(ctx); err != nil {
		return joinResponse{}, err
	}
	if err := s.admit(ctx, raft.ServerID(from), req); err != nil {
		return joinResponse{}, err
	}
	resp := joinResponse{ClusterID: s.opts.Peers.ClusterID(), Term: l.Term, LastIndex: s.raft.LastIndex()}
	if !s.leads(l.Term) {
		return joinResponse{}, controller.ErrNotController
	}
	return resp, nil
}

// prepareToGrow records the cluster ID and the leader's own address, which the log of a standalone node lacks.
func (s *Store) prepareToGrow(ctx context.Context) error {
	if _, err := s.logs.Get([]byte(keyClusterID)); err != nil {
		if err := s.logs.Set([]byte(keyClusterID), []byte(s.opts.Peers.ClusterID())); err != nil {
			return fmt.Errorf("record the cluster ID: %w", err)
		}
	}
	if recorded, _ := s.server(s.self.ID); recorded == s.self {
		return nil
	}
	return s.await(ctx, func() raft.Future { return s.raft.AddVoter(s.self.ID, s.self.Address, 0, 0) })
}

// admit adds or promotes the sender of a join request, or updates its address.
func (s *Store) admit(ctx context.Context, id raft.ServerID, req joinRequest) error {
	addr := raft.ServerAddress(req.Addr)
	server, known := s.server(id)
	if known && server.Address != addr {
		if other := s.runningAt(ctx, server); other != "" && other != req.Addr {
			return fmt.Errorf("%w: controller %s is running at %s", peer.ErrDuplicateNode, id, other)
		}
	}
	switch {
	case ctx.Err() != nil:
		return controller.ErrNotController
	case !known && len(s.servers()) >= maxMembers:
		return errcode.Newf(errcode.PolicyViolation, "the cluster already has %d controllers: remove one", maxMembers)
	case known && req.CaughtUp && server.Suffrage != raft.Voter:
		return s.reconfigure(ctx, "promote", id, func() raft.Future { return s.raft.AddVoter(id, addr, 0, 0) })
	case server.Address != addr: // a voter remains a voter
		return s.reconfigure(ctx, "add", id, func() raft.Future { return s.raft.AddNonvoter(id, addr, 0, 0) })
	}
	return nil
}
