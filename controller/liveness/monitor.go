package liveness

import (
	"reflect"
	"slices"
	"time"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// Heartbeat asks for the renewal of a broker's lease.
type Heartbeat struct {
	Node         ids.NodeID `rpc:"-"` // the authenticated caller
	Incarnation  uint64
	ImageVersion uint64         // the metadata version that the broker's shards have applied
	Suspects     []ids.BrokerID // the brokers that it cannot reach
}

var (
	errSuperseded = errcode.New(errcode.FencedEpoch,
		"another process has registered with this node ID: give each node its own ID")
	// ErrRemoved ends Agent.Run after an operator has removed the node.
	ErrRemoved = errcode.New(errcode.FencedEpoch,
		"this node was removed from the cluster: it needs a new certificate to join again")
	errNotLive = errcode.New(errcode.NotReady, "the node is down, or has not yet applied its return to the cluster")
)

// checkRegistration returns an error if the process with the given incarnation must exit.
func checkRegistration(n metadata.Node, incarnation uint64) error {
	switch {
	case n.Incarnation > incarnation:
		return errSuperseded
	case n.Incarnation == incarnation && n.Removed:
		return ErrRemoved
	}
	return nil
}

// Monitor decides which nodes are live during one term of a controller leader. It is deterministic and not safe for
// concurrent use. Times are readings of a monotonic clock, and images must not go back in version.
type Monitor struct {
	timing Timing
	nodes  map[ids.BrokerID]*tracker
	now    time.Time // of the latest call

	proposing bool
	// The inputs of the latest scan of the shards, and the earliest time to repeat it with the same node states.
	scanned        metadata.UpdateFleet
	scannedVersion uint64
	nextScan       time.Time
}

// tracker is the monitor's state for one incarnation of a node.
type tracker struct {
	node metadata.Node // from the latest image
	// live is the monitor's decision, which the image may not show yet. It changes again only after the image does, so
	// no lease is renewed while a proposal to expire it may still commit.
	live        bool
	silentSince time.Time
	heard       time.Time // latest heartbeat; zero if there was none
	suspects    []ids.BrokerID
	graceEnd    time.Time
	backoff     time.Duration
	backoffEnd  time.Time
	recovered   time.Time // when Unreachable was last cleared
}

// NewMonitor returns a Monitor for a leader whose image includes the entries of all earlier terms.
func NewMonitor(now time.Time, image *metadata.Image, timing Timing) *Monitor {
	m := &Monitor{timing: timing, nodes: map[ids.BrokerID]*tracker{}, now: now}
	m.advance(now, image)
	for _, t := range m.nodes {
		t.graceEnd = now
	}
	return m
}

// advance updates the trackers for the current time and image.
func (m *Monitor) advance(now time.Time, image *metadata.Image) {
	for _, n := range image.Nodes() {
		t := m.nodes[n.Broker]
		if t == nil || t.node.Incarnation != n.Incarnation {
			t = &tracker{graceEnd: now.Add(registrationGrace)}
			m.nodes[n.Broker] = t
		}
		if n.Live != t.node.Live {
			t.live, t.silentSince = n.Live, now
		} else if pause := now.Sub(m.now); pause > pauseThreshold {
			// Heartbeats could not arrive during the pause. The silence before it still counts, or a controller that
			// pauses often would never expire a node.
			t.silentSince = t.silentSince.Add(pause)
		}
		switch {
		case n.Unreachable && !t.node.Unreachable:
			if now.Sub(t.recovered) > maxBackoff {
				t.backoff = 0
			}
			t.backoff = min(max(2*t.backoff, minBackoff), maxBackoff)
			t.backoffEnd = now.Add(t.backoff)
		case !n.Unreachable && t.node.Unreachable:
			t.recovered = now
		}
		t.node = n
	}
	m.now = now
}

// Heartbeat records h and returns nil if the lease is renewed. The caller must verify that it is still the leader
// before it tells the broker, and should call Step.
func (m *Monitor) Heartbeat(now time.Time, image *metadata.Image, h Heartbeat) error {
	m.advance(now, image)
	n, ok := image.NodeByID(h.Node)
	if err := checkRegistration(n, h.Incarnation); err != nil {
		return err
	}
	if !ok || n.Incarnation != h.Incarnation {
		return errNotLive
	}
	t := m.nodes[n.Broker]
	t.heard, t.silentSince, t.suspects = now, now, h.Suspects
	if !n.Live && !n.Stopping {
		t.live = true
	}
	if !n.Live || !t.live || h.ImageVersion < n.LiveChanged {
		return errNotLive
	}
	return nil
}

// Step returns the command that the leader should commit, if any. The command must not commit in a later term. Step
// returns no further command until Finish is called.
func (m *Monitor) Step(now time.Time, image *metadata.Image) (metadata.UpdateFleet, bool) {
	m.advance(now, image)
	cmd := metadata.UpdateFleet{Nodes: m.nodeStates(image.Nodes())}
	if m.proposing ||
		reflect.DeepEqual(cmd, m.scanned) && (image.Version() == m.scannedVersion || now.Before(m.nextScan)) {
		return metadata.UpdateFleet{}, false
	}
	m.scanned, m.scannedVersion, m.nextScan = cmd, image.Version(), now.Add(scanInterval)
	next, _ := controller.Execute(image, cmd)
	changed, _ := metadata.DiffResources(image, next)
	m.proposing = len(changed.Nodes)+len(changed.Topics) > 0
	return cmd, m.proposing
}

// Finish reports that the command from Step has committed, failed or timed out.
func (m *Monitor) Finish() {
	m.proposing, m.scannedVersion, m.nextScan = false, 0, m.now.Add(retryDelay)
}

// nodeStates expires silent nodes and returns the state that each node should have.
func (m *Monitor) nodeStates(nodes []metadata.Node) []metadata.NodeState {
	states := make([]metadata.NodeState, len(nodes))
	live := 0
	for i, n := range nodes {
		t := m.nodes[n.Broker]
		if n.Live && m.now.Sub(t.silentSince) >= m.timing.downAfter(n.Expiry) {
			t.live = false
		}
		states[i] = metadata.NodeState{
			Broker: n.Broker, Incarnation: n.Incarnation, LiveChanged: n.LiveChanged, Live: t.live,
		}
		if t.live {
			live++
			states[i].Suspects = m.currentSuspects(t)
		}
	}
	for i, n := range nodes {
		accusers := 0
		for _, s := range states {
			if slices.Contains(s.Suspects, n.Broker) {
				accusers++
			}
		}
		t := m.nodes[n.Broker]
		returned := m.recentlyHeard(t) && !t.heard.Before(t.backoffEnd)
		states[i].Unreachable = accusers > live/2 || n.Unreachable && !returned
	}
	return states
}

func (m *Monitor) recentlyHeard(t *tracker) bool { return m.now.Sub(t.heard) < suspicionLifetime }

func (m *Monitor) currentSuspects(t *tracker) (out []ids.BrokerID) {
	if !m.recentlyHeard(t) {
		return nil
	}
	for _, b := range t.suspects {
		if other := m.nodes[b]; other != nil && other != t && !t.heard.Before(other.graceEnd) {
			out = append(out, b)
		}
	}
	return out
}
