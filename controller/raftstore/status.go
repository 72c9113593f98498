package raftstore

import (
	"context"
	"iter"
	"time"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
)

const statusTimeout = 2 * time.Second

var statusMethod = rpc.NewMethod[rpc.Empty, status]("Raft.Status", rpc.Liveness)

// status is a controller's description of itself.
type status struct {
	Addr string
	// Empty reports that the node has no metadata log and no record of belonging to a cluster.
	Empty bool
	// The remaining fields are zero until raft runs.
	Term       uint64
	Electable  bool
	Leader     ids.NodeID
	LeaderAddr string
}

func (s *Store) serveStatus(context.Context, ids.NodeID, rpc.Empty) (status, error) {
	st := status{Addr: string(s.self.Address), Empty: s.empty.Load()}
	select {
	case <-s.started:
		l, _ := s.Leadership()
		st.Term, st.Leader, st.LeaderAddr = s.raft.CurrentTerm(), l.Leader, l.Addr
		st.Electable = !s.resigned.Load() && s.mayLead() == nil
	default:
	}
	return st, nil
}

// report is the result of a status request.
type report struct {
	status
	member rpc.Target
	err    error
}

// poll requests the status of the other nodes in members concurrently, and yields the results as they arrive.
func (s *Store) poll(ctx context.Context, members ...controller.Member) iter.Seq[report] {
	return func(yield func(report) bool) {
		ctx, cancel := context.WithTimeout(ctx, statusTimeout)
		defer cancel()
		others := controller.OtherMembers(s.opts.Node, members)
		for r := range statusMethod.Broadcast(ctx, s.opts.RPC, others, rpc.Empty{}) {
			if !yield(report{r.Value, r.From, r.Err}) {
				return
			}
		}
	}
}

// Running returns the other members that run a Raft store.
func Running(ctx context.Context, e *rpc.Endpoint, members []controller.Member) []ids.NodeID {
	return controller.Responders(ctx, e, statusMethod, members)
}
