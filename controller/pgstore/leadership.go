package pgstore

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/controller"
)

const (
	// stillLeads is the condition of every write by a leader.
	stillLeads = `term = $1 AND leader = $2 AND hash = $3 AND halted = ''`
	heartbeat  = `UPDATE felix_head SET beat = beat + 1 WHERE ` + stillLeads
	vacate     = `UPDATE felix_head SET beat = beat + 1, leader = '', leader_addr = '' WHERE ` + stillLeads +
		` RETURNING pg_notify('felix', '')`
	// takeOver succeeds only if the head has not changed since the candidate read it and applied the whole log.
	takeOver = `UPDATE felix_head SET beat = beat + 1, term = $1, leader = $2, leader_addr = $3
		WHERE beat = $4 AND hash = $5 AND halted = '' RETURNING pg_notify('felix', '')`
)

// Leadership implements controller.Group.
func (s *Store) Leadership() (controller.Leadership, <-chan struct{}) { return s.leader.Get() }

func (s *Store) forgetLeader() { s.leader.Set(controller.Leadership{}) }

func (s *Store) setLeader(l controller.Leadership) {
	if s.leader.Set(l) && l.Term > s.maxTerm {
		s.metrics.leaderChanges.Inc()
		s.opts.Logger.Info("metadata leader elected", zap.String("leader", string(l.Leader)), zap.Uint64("term", l.Term))
	}
	s.maxTerm = max(s.maxTerm, l.Term)
}

// write runs a statement that has the condition stillLeads. It returns ErrNotController if that is false.
func (s *Store) write(ctx context.Context, term uint64, sql string, args ...any) error {
	number := s.writes.Add(1)
	ok, err := s.exec(ctx, sql, append([]any{term, s.opts.Node, s.log.applied.hash}, args...)...)
	if ok {
		s.confirmed = number
	} else if err == nil {
		s.forgetLeader()
		return controller.ErrNotController
	}
	return err
}

// updateLeadership acts on a head whose entries have all been applied.
func (s *Store) updateLeadership(ctx context.Context, h *head) error {
	if l, _ := s.Leadership(); l.Local && !s.isolated.Load() {
		if err := s.write(ctx, l.Term, heartbeat); !errors.Is(err, controller.ErrNotController) {
			return err
		}
		return nil
	}
	// A term that this node gave up is never resumed. Neither is one that a rollback brought back.
	vacant := h.leader == "" || h.leader == s.opts.Node || h.term < s.maxTerm
	// In a copy of the database, the head names the leader of the original cluster, which must get no calls from here.
	polling := slices.Contains(h.running(s.opts.Node), controller.Member{ID: h.leader, Addr: h.leaderAddr, Voter: true})
	if vacant || !polling {
		s.forgetLeader()
	} else {
		s.setLeader(controller.Leadership{Leader: h.leader, Addr: h.leaderAddr, Term: h.term})
	}
	due := vacant && !s.resigned.Load() || time.Since(s.quietSince) >= s.opts.LeaderTimeout
	if !due || s.isolated.Load() {
		return nil
	}
	term := max(h.term, s.maxTerm) + 1
	won, err := s.exec(ctx, takeOver, term, s.opts.Node, s.addr, h.beat, s.log.applied.hash)
	if won {
		s.setLeader(controller.Leadership{Leader: s.opts.Node, Addr: s.addr, Term: term, Local: true})
	}
	return err
}

// VerifyLeader implements controller.Group. It commits a write, because a deposed primary can still serve reads.
// Concurrent calls share one write.
func (s *Store) VerifyLeader(ctx context.Context, term uint64) error {
	before := s.writes.Load()
	err := s.asLeader(ctx, term, func(ctx context.Context) error {
		if s.confirmed > before {
			return nil
		}
		return s.write(ctx, term, heartbeat)
	})
	if err != nil {
		return controller.ErrNotController
	}
	return nil
}

// Resign implements controller.Group. Afterward, this instance leads only if no other one takes over.
func (s *Store) Resign(ctx context.Context) error {
	s.resigned.Store(true)
	l, _ := s.Leadership()
	if !l.Local || len(s.head.Load().running(s.opts.Node)) == 0 {
		return nil
	}
	return s.asLeader(ctx, l.Term, func(ctx context.Context) error {
		s.forgetLeader()
		return s.write(ctx, l.Term, vacate)
	})
}

// leave records that this instance has stopped.
func (s *Store) leave(ctx context.Context) error {
	if s.conn == nil {
		return nil
	}
	_, err := s.exec(ctx, `UPDATE felix_members SET seen = '-infinity' WHERE id = $1`, s.opts.Node)
	if l, _ := s.Leadership(); l.Local && err == nil {
		return s.write(ctx, l.Term, vacate)
	}
	return err
}
