package raftstore

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/ids"
)

// resignTimeout limits a leadership transfer.
const resignTimeout = time.Second

// Leadership implements controller.Group.
func (s *Store) Leadership() (controller.Leadership, <-chan struct{}) { return s.leader.Get() }

func (s *Store) leads(term uint64) bool {
	return s.raft.State() == raft.Leader && s.raft.CurrentTerm() == term
}

// watchLeadership keeps s.leader up to date until the store is closed.
func (s *Store) watchLeadership() {
	events := make(chan raft.Observation, 1)
	s.raft.RegisterObserver(raft.NewObserver(events, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.LeaderObservation, raft.RaftState:
			return true
		default:
			return false
		}
	}))
	defer s.leader.Set(controller.Leadership{})
	for {
		var retry <-chan time.Time
		if !s.updateLeadership() {
			retry = time.After(retryPause)
		}
		select {
		case <-events:
		case <-retry:
		case <-s.lifetime.Done():
			return
		}
	}
}

// updateLeadership publishes raft's current leader. It returns false if it must be called again.
func (s *Store) updateLeadership() bool {
	addr, id := s.raft.LeaderWithID()
	l := controller.Leadership{
		Leader: ids.NodeID(id), Addr: s.address(id, addr), Term: s.raft.CurrentTerm(), Local: id == s.self.ID,
	}
	if current, _ := s.Leadership(); l.Local && l != current && len(s.servers()) > 1 {
		// The entries of earlier terms are final and applied only once an entry of this term is.
		s.leader.Set(controller.Leadership{Term: l.Term})
		if s.await(s.lifetime, func() raft.Future { return s.raft.Barrier(0) }) != nil || !s.leads(l.Term) {
			return false
		}
	}
	if s.leader.Set(l) && id != "" && s.opts.Peers != nil {
		s.metrics.leaderChanges.Inc()
		s.logger.Info("metadata leader elected", zap.String("leader", string(id)), zap.Uint64("term", l.Term))
	}
	return true
}

// VerifyLeader implements controller.Group. It does not use raft's method of that name, which counts learners and
// responses to heartbeats that were sent before the call.
func (s *Store) VerifyLeader(ctx context.Context, term uint64) error {
	if l, _ := s.Leadership(); !l.Local || l.Term != term || s.fatalError() != nil {
		return controller.ErrNotController
	}
	voters := s.voters()
	missing := len(voters) / 2
	for r := range s.poll(ctx, voters...) {
		if r.err == nil && r.Term == term {
			if missing--; missing == 0 {
				break
			}
		}
	}
	if missing > 0 || !s.leads(term) {
		return controller.ErrNotController
	}
	return nil
}

// Resign implements controller.Group. It does nothing if no other member could lead. Afterward, the other members no
// longer transfer leadership to this one.
func (s *Store) Resign(ctx context.Context) error {
	s.resigned.Store(true)
	if s.raft.State() != raft.Leader {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, resignTimeout)
	defer cancel()
	var err error
	for r := range s.poll(ctx, s.voters()...) {
		if r.err != nil || !r.Electable {
			continue
		}
		err = s.await(ctx, func() raft.Future {
			return s.raft.LeadershipTransferToServer(raft.ServerID(r.member.ID), raft.ServerAddress(r.member.Addr))
		})
		if err == nil || s.raft.State() != raft.Leader {
			s.awaitSuccessor(ctx)
			return nil
		}
	}
	if err != nil {
		return fmt.Errorf("transfer metadata leadership: %w", err)
	}
	return nil
}

// awaitSuccessor waits until another member leads. Its election may need this member's vote.
func (s *Store) awaitSuccessor(ctx context.Context) {
	for l, changed := s.Leadership(); l.Local || l.Leader == ""; l, changed = s.Leadership() {
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

func (s *Store) voters() []controller.Member {
	return slices.DeleteFunc(s.Members(), func(m controller.Member) bool { return !m.Voter })
}
