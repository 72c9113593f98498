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

	"github.com/felixlog/felix/controller"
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

// Clock is the time by which data expires. It is derived from the nodes' wall clocks, and advanced with the monotonic
// clock between comparisons.
//
// The time is confirmed once a majority of the nodes agree on it. Until then, it is only known to lie between the
// earliest and the latest clock. Callers therefore compare expiries with Now and compute new ones from Latest, so one
// wrong clock can delay an expiry but cannot hasten it.
//
// It is safe for concurrent use, except that calls to Resume and Update must not overlap.
type Clock struct {
	Wall     func() time.Time
	estimate atomic.Pointer[estimate] // nil on a standalone node, and until there is something to compare with
}

// Reading is the value of a node's wall clock at the monotonic time At.
type Reading struct {
	Node     ids.NodeID // empty for this node
	Wall, At time.Time
	Error    time.Duration // how much later than Wall the clock may have been
}

// received returns the reading in a response that has just arrived. The clock was read at some point since the request
// was sent, and rounded down to a millisecond.
func received(from ids.NodeID, unixMs int64, sent time.Time) Reading {
	return Reading{Node: from, Wall: time.UnixMilli(unixMs), At: time.Now(), Error: time.Since(sent) + time.Millisecond}
}

func (r Reading) now() time.Time { return r.Wall.Round(0).Add(time.Since(r.At)) }

func (r Reading) agrees(other Reading) bool { return r.now().Sub(other.now()).Abs() <= clockTolerance }

// basis is the evidence for an estimate.
type basis uint8

const (
	previousRun basis = iota // no other clock has been read since the node started
	minority                 // other clocks were read, but too few of them agree
	onlyNode                 // the cluster has no other node
	majority
)

// estimate is the range that contains the cluster's time. If it is confirmed, both ends are the same reading.
// It is immutable.
type estimate struct {
	earliest, latest Reading
	basis            basis
}

func (e *estimate) confirmed() bool { return e.basis == onlyNode || e.basis == majority }

// bounds returns the earliest and the latest time that it may be. Each is the wall clock's if that is close enough.
func (c *Clock) bounds() (earliest, latest time.Time) {
	wall, e := c.Wall(), c.estimate.Load()
	if e == nil {
		return wall, wall
	}
	earliest, latest = e.earliest.now(), e.latest.now().Add(e.latest.Error)
	// The wall clock may have been corrected since the comparison, so an unconfirmed range always includes it.
	open := !e.confirmed()
	if wall.Sub(earliest).Abs() <= clockTolerance || (open && wall.Before(earliest)) {
		earliest = wall
	}
	if wall.Sub(latest).Abs() <= clockTolerance || (open && wall.After(latest)) {
		latest = wall
	}
	return earliest, latest
}

// Now returns the time by which to expire, delete and release: the cluster's time, or the earliest that it may be.
func (c *Clock) Now() time.Time {
	earliest, _ := c.bounds()
	return earliest
}

// Latest returns the time from which a new expiry counts: the cluster's time, or the latest that it may be.
func (c *Clock) Latest() time.Time {
	_, latest := c.bounds()
	return latest
}

// Corrected returns the time by which tokens are issued and expire: the cluster's time if it is confirmed, and
// otherwise the wall clock's. Another node's wrong clock thus never locks out this node's clients.
func (c *Clock) Corrected() time.Time {
	if e := c.estimate.Load(); e != nil && e.confirmed() {
		return c.Now()
	}
	return c.Wall()
}

// Checked returns the result of Now, and whether it rests on more than this node's unconfirmed wall clock.
func (c *Clock) Checked() (now time.Time, ok bool) {
	ok = c.estimate.Load() != nil // first, so that now is not from before the first estimate
	return c.Now(), ok
}

// Resume gives the clock a result of Checked from the node's previous run. That time has certainly passed, so it takes
// the place of a second clock until one can be read. Call it before the first Update.
func (c *Clock) Resume(passed time.Time) {
	r := Reading{Wall: passed, At: time.Now()}
	c.estimate.Store(&estimate{r, r, previousRun})
}

// Update estimates the cluster's time from the wall clock and those of other nodes. nodes is the number of clocks of
// which a majority must agree, including this node's and those that could not be read.
func (c *Clock) Update(others []Reading, nodes int) {
	all := append([]Reading{{Wall: c.Wall(), At: time.Now()}}, others...)
	slices.SortFunc(all, func(a, b Reading) int { return a.now().Compare(b.now()) })
	// If a majority agrees, the median is one of its clocks.
	median, agreeing := all[(len(all)-1)/2], 0
	for _, r := range all {
		if r.agrees(median) {
			agreeing++
		}
	}
	switch previous := c.estimate.Load(); {
	case nodes == 1:
		c.estimate.Store(&estimate{median, median, onlyNode})
	case 2*agreeing > nodes:
		c.estimate.Store(&estimate{median, median, majority})
	case len(others) == 0:
		// An isolated node has learned nothing, and its own clock may be the wrong one.
	case previous != nil && previous.basis == majority && slices.ContainsFunc(all, previous.earliest.agrees):
		// A confirmed time breaks the tie against a clock that has stepped since. No other estimate may do so, because
		// it could have come from the wrong clock.
	default:
		// If only one of these clocks is wrong, the range contains the right time.
		c.estimate.Store(&estimate{all[0], all[len(all)-1], minority})
	}
}

// offset returns how far the wall clock is ahead of the time by which data expires.
func (c *Clock) offset() time.Duration {
	if e := c.estimate.Load(); e != nil {
		return c.Wall().Sub(e.earliest.now())
	}
	return 0
}

// problem describes a wrong wall clock or a disagreement, or returns "".
func (c *Clock) problem() string {
	const remedy = "for example with NTP"
	e, offset := c.estimate.Load(), c.offset()
	switch {
	case e == nil:
		return ""
	case e.basis == minority && !e.earliest.agrees(e.latest):
		return fmt.Sprintf("the clock of %s is %v ahead of that of %s, and no majority confirms either, so data may "+
			"expire late; start the other nodes and synchronize the clocks, %s", cmp.Or(e.latest.Node, "this node"),
			e.latest.now().Sub(e.earliest.now()).Round(time.Second), cmp.Or(e.earliest.Node, "this node"), remedy)
	case offset.Abs() <= clockTolerance:
		return ""
	case e.basis == previousRun:
		return fmt.Sprintf("no other node has confirmed the clock since this node started, so data may expire %v late; "+
			"start the other nodes or remove them", offset.Abs().Round(time.Second))
	default:
		return fmt.Sprintf("the clock differs from the cluster's by %v; synchronize it, %s",
			offset.Round(time.Second), remedy)
	}
}

// clockWitnesses returns the addresses of the other nodes to read, and the number of clocks of which a majority must
// agree. In a large cluster, a sample stands for all nodes.
func clockWitnesses(self ids.NodeID, seeds []controller.Member, m *metadata.Image) (map[ids.NodeID]string, int) {
	addrs := map[ids.NodeID]string{}
	for _, seed := range seeds {
		addrs[seed.ID] = seed.Addr
	}
	for _, node := range m.Nodes() {
		switch {
		case node.Removed:
			delete(addrs, node.ID)
		case node.PeerAddr != metadata.RestoredPeerAddr || addrs[node.ID] == "":
			addrs[node.ID] = node.PeerAddr
		}
	}
	delete(addrs, self)
	// Nodes that are down count too, or the first node to return would be a majority by itself.
	nodes := 1 + min(len(addrs), maxClockWitnesses)
	// Such a node may be starting, so it is read unless it could take the place of a running one.
	if len(addrs) > maxClockWitnesses {
		for _, node := range m.Nodes() {
			if !node.Live {
				delete(addrs, node.ID)
			}
		}
	}
	return addrs, nodes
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
	self := c.RPC.Self().ID
	addrs, nodes := clockWitnesses(self, c.Seeds, c.Controller.Image())
	witnesses := chooseWitnesses(self, addrs)
	var readings []Reading
	sent, agreeing := time.Now(), 1
	for response := range clockMethod.Broadcast(ctx, c.RPC, witnesses, rpc.Empty{}) {
		if response.Err != nil {
			continue
		}
		if time.Since(sent) > clockTimeout {
			break // this process was paused during the call, so the reading is outdated
		}
		r := received(response.From.ID, response.Value, sent)
		readings = append(readings, r)
		if c.Clock.Wall().Sub(r.now()).Abs() <= clockTolerance {
			agreeing++
		}
		if 2*agreeing > nodes {
			break
		}
	}
	c.Clock.Update(readings, nodes)
}

var clockMethod = rpc.NewMethod[rpc.Empty, int64]("Liveness.Clock", rpc.Control)

// ServeWallClock lets other nodes read this node's wall clock.
func ServeWallClock(e *rpc.Endpoint, now func() time.Time) (stop func()) {
	return clockMethod.Handle(e, func(context.Context, ids.NodeID, rpc.Empty) (int64, error) {
		return now().UnixMilli(), nil
	})
}
