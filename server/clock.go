package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/controller/liveness"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

const (
	// clockTolerance is how far the wall clock may differ from the cluster's time before it is ignored and reported.
	clockTolerance = 5 * time.Second
	// clockTimeout limits a round of comparisons, and with it the error of each.
	clockTimeout = time.Second
	// maxClockWitnesses is the number of other nodes whose clocks a node reads.
	maxClockWitnesses = 6
)

var errClockUnchecked = errors.New("no other node has confirmed this node's clock; check the peer network")

// clusterClock is the time by which data expires: the median of the nodes' wall clocks, advanced with the monotonic
// clock between comparisons. One wall clock that is wrong or steps therefore deletes nothing. It is safe for concurrent
// use, except that calls to update must not overlap.
type clusterClock struct {
	wall   func() time.Time
	anchor atomic.Pointer[clockReading] // nil until the first update, and on a standalone node
}

// clockReading is the value of some wall clock at the monotonic time at.
type clockReading struct{ wall, at time.Time }

func (r clockReading) now() time.Time { return r.wall.Round(0).Add(time.Since(r.at)) }

// Now returns the wall clock's time, or the cluster's if they differ by more than clockTolerance.
func (c *clusterClock) Now() time.Time {
	now := c.wall()
	if a := c.anchor.Load(); a != nil {
		if agreed := a.now(); now.Sub(agreed).Abs() > clockTolerance {
			return agreed
		}
	}
	return now
}

// offset returns how far the wall clock is ahead of the cluster's time.
func (c *clusterClock) offset() time.Duration {
	if a := c.anchor.Load(); a != nil {
		return c.wall().Sub(a.now())
	}
	return 0
}

// update sets the cluster's time from the wall clock and those of other nodes.
func (c *clusterClock) update(others []clockReading) {
	times := []time.Time{c.wall().Round(0)}
	for _, r := range others {
		times = append(times, r.now())
	}
	// The previous result breaks a tie against the clock that has stepped. Without one, the earlier time deletes less.
	if a := c.anchor.Load(); a != nil && len(times)%2 == 0 {
		times = append(times, a.now())
	}
	slices.SortFunc(times, time.Time.Compare)
	c.anchor.Store(&clockReading{times[(len(times)-1)/2], time.Now()})
}

// problem describes a wrong wall clock, or returns "".
func (c *clusterClock) problem() string {
	offset := c.offset()
	if offset.Abs() <= clockTolerance {
		return ""
	}
	return fmt.Sprintf("the clock differs from the cluster's by %v; synchronize it, for example with NTP",
		offset.Round(time.Second))
}

// clockWitnesses returns the addresses of the other nodes that should be running.
func (n *Node) clockWitnesses(m *metadata.Image) map[ids.NodeID]string {
	addrs := map[ids.NodeID]string{}
	for _, c := range n.config.Cluster.Controllers {
		addrs[ids.NodeID(c.ID)] = c.Addr
	}
	for _, node := range m.Nodes() {
		if addrs[node.ID] = node.PeerAddr; !node.Live {
			delete(addrs, node.ID)
		}
	}
	delete(addrs, ids.NodeID(n.config.NodeID))
	return addrs
}

// compareClocks updates the cluster's time. It returns early once a majority agrees with this node, so that a frozen
// node does not delay the startup.
func (n *Node) compareClocks(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, clockTimeout)
	defer cancel()
	addrs := n.clockWitnesses(n.controller.Image())
	var witnesses []rpc.Target
	for _, id := range slices.Sorted(maps.Keys(addrs))[:min(len(addrs), maxClockWitnesses)] {
		witnesses = append(witnesses, rpc.Target{ID: id, Addr: addrs[id]})
	}
	var readings []clockReading
	sent, agreeing := time.Now(), 1
	for wall := range liveness.ReadWallClocks(ctx, n.rpc, witnesses) {
		if time.Since(sent) > clockTimeout {
			break // this process was paused during the call, so the reading is outdated
		}
		r := clockReading{wall, sent}
		readings = append(readings, r)
		if n.clock.wall().Sub(r.now()).Abs() <= clockTolerance {
			agreeing++
		}
		if 2*agreeing > 1+len(witnesses) {
			break
		}
	}
	// An isolated node keeps the previous result.
	if len(readings) > 0 || len(witnesses) == 0 {
		n.clock.update(readings)
	}
}
