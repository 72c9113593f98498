package raftstore

import (
	"context"
	"iter"
	"sync"
	"time"

	"github.com/go-json-experiment/json"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
)

const (
	statusService = "raft-status"
	statusTimeout = 2 * time.Second
)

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

func (s *Store) serveStatus(context.Context, ids.NodeID, []byte) ([]byte, error) {
	st := status{Addr: string(s.self.Address), Empty: s.empty.Load()}
	select {
	case <-s.started:
		l, _ := s.Leadership()
		st.Term, st.Leader, st.LeaderAddr = s.raft.CurrentTerm(), l.Leader, l.Addr
		st.Electable = !s.resigned.Load() && s.mayLead() == nil
	default:
	}
	return json.Marshal(st)
}

// call makes one JSON request to another controller.
func (s *Store) call(ctx context.Context, to controller.Member, service string, req, resp any) error {
	ctx, cancel := context.WithTimeout(ctx, 2*statusTimeout) // the handler may make a status request itself
	defer cancel()
	b, err := json.Marshal(req)
	if err == nil {
		b, err = s.opts.Peers.Call(ctx, to.ID, to.Addr, service, b)
	}
	if err != nil {
		return err
	}
	return unmarshal(b, resp)
}

func unmarshal(b []byte, v any) error {
	if err := json.Unmarshal(b, v); err != nil {
		return errcode.Newf(errcode.InvalidRequest, "raftstore: malformed message: %w", err)
	}
	return nil
}

// report is the result of a status request.
type report struct {
	status
	member controller.Member
	err    error
}

// poll requests the status of the other nodes in members concurrently, and yields the results as they arrive.
func (s *Store) poll(ctx context.Context, members ...controller.Member) iter.Seq[report] {
	return func(yield func(report) bool) {
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, cancel := context.WithTimeout(ctx, statusTimeout)
		defer cancel()
		reports := make(chan report, len(members))
		asked := map[ids.NodeID]bool{}
		for _, m := range members {
			if m.ID != s.opts.Node && !asked[m.ID] {
				asked[m.ID] = true
				wg.Go(func() {
					r := report{member: m}
					r.err = s.call(ctx, m, statusService, nil, &r.status)
					reports <- r
				})
			}
		}
		for range asked {
			if !yield(<-reports) {
				return
			}
		}
	}
}

// Running returns the other members that run a Raft store.
func Running(ctx context.Context, peers *peer.Transport, members []controller.Member) []ids.NodeID {
	return controller.Responders(ctx, peers, statusService, members)
}
