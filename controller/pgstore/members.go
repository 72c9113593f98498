package pgstore

import (
	"context"
	"slices"
	"time"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

const (
	pingInterval = 500 * time.Millisecond
	// isolatedAfter is the number of consecutive failed rounds of pings after which an instance may not lead.
	isolatedAfter = 2
)

var pingMethod = rpc.NewMethod[rpc.Empty, rpc.Empty]("Postgres.Ping", rpc.Liveness)

// Members implements controller.Group. An instance is a member from its first start until it is removed.
func (s *Store) Members() (list []controller.Member) {
	for _, m := range s.head.Load().members {
		list = append(list, m.Member)
	}
	return list
}

// RemoveMember implements controller.Group.
func (s *Store) RemoveMember(ctx context.Context, id ids.NodeID) error {
	found := slices.DeleteFunc(s.Members(), func(m controller.Member) bool { return m.ID != id })
	switch {
	case id == s.opts.Node || len(controller.Responders(ctx, s.opts.RPC, pingMethod, found)) > 0:
		return metadata.Conflictf(metadata.ConflictNodeLive,
			"controller %s is running: stop it, or restart it without the controller role", id)
	case len(found) == 0:
		return errcode.Newf(errcode.ResourceNotFound, "node %.64q is not a controller", id)
	}
	l, _ := s.Leadership()
	return s.asLeader(ctx, l.Term, func(ctx context.Context) error {
		if _, err := s.exec(ctx, `DELETE FROM felix_members WHERE id = $1`, id); err != nil {
			return err
		}
		return s.step(ctx)
	})
}

// watchPeers keeps an instance from leading while it reaches the database but not most of the running instances. Such
// a leader would receive no heartbeats, and would declare healthy brokers down.
func (s *Store) watchPeers(ctx context.Context) {
	for failures := 0; await.Sleep(ctx, pingInterval) == nil; {
		others := s.head.Load().running(s.opts.Node)
		reached := len(controller.Responders(ctx, s.opts.RPC, pingMethod, others))
		if failures++; 2*(reached+1) >= len(others)+1 {
			failures = 0
		}
		if s.isolated.Store(failures >= isolatedAfter); failures == isolatedAfter {
			s.opts.Logger.Warn("most running controllers are unreachable, so this one will not lead")
		}
	}
}
