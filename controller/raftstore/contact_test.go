package raftstore

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
)

type countingConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countingConn) Write(b []byte) (int, error) { c.writes.Add(1); return c.Conn.Write(b) }

func TestIdleLeaderSendsOneStreamOfRequests(t *testing.T) {
	withSeeds(t, func(t *testing.T, g *group) {
		var writes atomic.Int64
		g.launch("n1", func(o *peer.Options) {
			dial := o.DialContext
			o.DialContext = func(ctx context.Context, to string) (net.Conn, error) {
				c, err := dial(ctx, to)
				if err != nil {
					return nil, err
				}
				return countingConn{c, &writes}, nil
			}
		})
		g.start("n1", "n2", "n3")
		time.Sleep(time.Second)
		writes.Store(0)
		const seconds, followers = 10, 2
		time.Sleep(seconds * time.Second)
		// A request every 30 to 60 ms makes 22 in a second. Two streams make 35 or more.
		if rate := writes.Load() / seconds / followers; rate < 16 || rate > 28 {
			t.Errorf("each follower received %d requests per second", rate)
		}
	})
}

func TestFollowersHearFromTheLeaderWhileTheirDisksHang(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		followers := []ids.NodeID{"n2", "n3"}
		checkSilence := func(phase string) {
			for range 1000 {
				time.Sleep(time.Millisecond)
				for _, id := range followers {
					if d := time.Since(g.nodes[id].store.raft.LastContact()); d > minElectionTimeout/5 {
						t.Errorf("%s: %s has had no request for %v", phase, id, d)
						return
					}
				}
			}
		}
		g.converged(0)
		before, _ := g.nodes["n1"].Leadership()
		checkSilence("idle")
		repaired := make(chan struct{})
		for _, id := range followers {
			g.nodes[id].onWrite(func() error { <-repaired; return nil })
		}
		committed := g.nodes["n1"].store.raft.Barrier(0)
		checkSilence("hung")
		close(repaired)
		g.check(committed.Error())
		checkSilence("repaired")
		if after, _ := g.nodes["n1"].Leadership(); after != before {
			t.Errorf("the leadership changed from %+v to %+v", before, after)
		}
	})
}

func TestDelayedHeartbeatIsDroppedAfterTheLeadershipEnds(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		g.converged(0)
		leader := g.nodes["n1"].store
		member, _ := leader.server("n2")
		heartbeat, sent := &raft.AppendEntriesRequest{Term: leader.raft.CurrentTerm()}, make(chan error)
		go func() {
			sent <- leader.transport.AppendEntries(member.ID, member.Address, heartbeat, new(raft.AppendEntriesResponse))
		}()
		g.check(leader.Resign(t.Context()))
		if err := <-sent; !errors.Is(err, errSteppedDown) {
			t.Errorf("got %v", err)
		}
	})
}
