package agreement

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"sync/atomic"
	"time"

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

// Clock is the time by which data expires: the median of the nodes' wall clocks, advanced with the monotonic
// clock between comparisons. One wall clock that is wrong or steps therefore deletes nothing. It is safe for concurrent
// use, except that calls to Update must not overlap.
type Clock struct {
	Wall   func() time.Time
	anchor atomic.Pointer[Reading] // nil until the first Update, and on a standalone node
}

// Reading is the value of some wall clock at the monotonic time at.
type Reading struct{ Wall, At time.Time }

func (r Reading) now() time.Time { return r.Wall.Round(0).Add(time.Since(r.At)) }

// Now returns the wall clock's time, or the cluster's if they differ by more than clockTolerance.
func (c *Clock) Now() time.Time {
	now := c.Wall()
	if a := c.anchor.Load(); a != nil {
		if agreed := a.now(); now.Sub(agreed).Abs() > clockTolerance {
			return agreed
		}
	}
	return now
}

// offset returns how far the wall clock is ahead of the cluster's time.
func (c *Clock) offset() time.Duration {
	if a := c.anchor.Load(); a != nil {
		return c.Wall().Sub(a.now())
	}
	return 0
}

// Update sets the cluster's time from the wall clock and those of other nodes.
func (c *Clock) Update(others []Reading) {
	times := []time.Time{c.Wall().Round(0)}
	for _, r := range others {
		times = append(times, r.now())
	}
	// The previous result breaks a tie against the clock that has stepped. Without one, the earlier time deletes less.
	if a := c.anchor.Load(); a != nil && len(times)%2 == 0 {
		times = append(times, a.now())
	}
	slices.SortFunc(times, time.Time.Compare)
	c.anchor.Store(&Reading{times[(len(times)-1)/2], time.Now()})
}

// problem describes a wrong wall clock, or returns "".
func (c *Clock) problem() string {
	offset := c.offset()
	if offset.Abs() <= clockTolerance {
		return ""
	}
	return fmt.Sprintf("the clock differs from the cluster's by %v; synchronize it, for example with NTP",
		offset.Round(time.Second))
}

// clockWitnesses returns the addresses of the other nodes that should be running.
func (c *Checker) clockWitnesses(m *metadata.Image) map[ids.NodeID]string {
	addrs := map[ids.NodeID]string{}
	for _, seed := range c.Seeds {
		addrs[seed.ID] = seed.Addr
	}
	for _, node := range m.Nodes() {
		if addrs[node.ID] = node.PeerAddr; !node.Live {
			delete(addrs, node.ID)
		}
	}
	delete(addrs, c.RPC.Self().ID)
	return addrs
}

// chooseWitnesses returns the nodes that follow self on a hash ring, so each node also serves only maxClockWitnesses
// others. Without the hash, they would have similar names and probably share a rack and a time server.
func chooseWitnesses(self ids.NodeID, addrs map[ids.NodeID]string) (witnesses []rpc.Target) {
	position := func(id ids.NodeID) uint32 { return crc32.ChecksumIEEE([]byte(id)) }
	ring := slices.SortedFunc(maps.Keys(addrs), func(a, b ids.NodeID) int {
		return cmp.Or(cmp.Compare(position(a)-position(self), position(b)-position(self)), cmp.Compare(a, b))
	})
	for _, id := range ring[:min(len(ring), maxClockWitnesses)] {
		witnesses = append(witnesses, rpc.Target{ID: id, Addr: addrs[id]})
	}
	return witnesses
}

// compareClocks updates the cluster's time. It returns early once a majority agrees with this node, so that a frozen
// node does not delay the startup.
func (c *Checker) compareClocks(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, clockTimeout)
	defer cancel()
	witnesses := chooseWitnesses(c.RPC.Self().ID, c.clockWitnesses(c.Controller.Image()))
	var readings []Reading
	sent, agreeing := time.Now(), 1
	for response := range clockMethod.Broadcast(ctx, c.RPC, witnesses, rpc.Empty{}) {
		if response.Err != nil {
			continue
		}
		if time.Since(sent) > clockTimeout {
			break // this process was paused during the call, so the reading is outdated
		}
		r := Reading{time.UnixMilli(response.Value), sent}
		readings = append(readings, r)
		if c.Clock.Wall().Sub(r.now()).Abs() <= clockTolerance {
			agreeing++
		}
		if 2*agreeing > 1+len(witnesses) {
			break
		}
	}
	// An isolated node keeps the previous result.
	if len(readings) > 0 || len(witnesses) == 0 {
		c.Clock.Update(readings)
	}
}

var clockMethod = rpc.NewMethod[rpc.Empty, int64]("Liveness.Clock", rpc.Control)

// ServeWallClock lets other nodes read this node's wall clock.
func ServeWallClock(e *rpc.Endpoint, now func() time.Time) (stop func()) {
	return clockMethod.Handle(e, func(context.Context, ids.NodeID, rpc.Empty) (int64, error) {
		return now().UnixMilli(), nil
	})
}
