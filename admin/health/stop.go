package health

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

const (
	// stopCheckInterval is the average time between two attempts to stop.
	stopCheckInterval = time.Second
	stopLogInterval   = 30 * time.Second
	// maxSilence is how long the remaining nodes must have been silent before the cluster counts as stopped.
	maxSilence = 30 * time.Second
)

// StopGate delays a node's shutdown while another node is down or out of sync, so that the cluster keeps its
// majorities. It needs no controller. The zero value is ready and safe for concurrent use.
//
// Nodes that want to stop at the same time take turns. Each one first announces that it is about to stop, and then
// reads the reports of the others. Of two such nodes, at least one therefore sees the other, and tries again later.
type StopGate struct {
	mu        sync.Mutex
	requested bool
	stopping  bool   // the node is stopping, or is checking whether it may
	obstacle  string // the result of the last check
}

// Wait returns when this node can stop without harm, or when ctx ends. The caller must then call SetStopping.
func (g *StopGate) Wait(ctx context.Context, c Cluster, logger *zap.Logger) {
	var obstacle string
	var logged time.Time
	for lastStaying := time.Now(); ; {
		g.update(true, obstacle)
		// If ctx ended during the calls, all other nodes would seem to be down.
		reports := c.Reports(context.WithoutCancel(ctx))
		check := checkStop(c.Image(), reports, c.RPC.Self().ID)
		obstacle = check.obstacle
		switch {
		case obstacle == "":
			return
		case check.othersStay:
			lastStaying = time.Now()
		case !check.othersSilent || time.Since(lastStaying) > maxSilence:
			// Waiting would protect nothing. One missed report does not show that, because a node may only have stalled.
			logger.Info("shutting down, because all other nodes are down or stopping")
			return
		}
		g.update(false, obstacle)
		if time.Since(logged) >= stopLogInterval {
			logged = time.Now()
			logger.Warn("delaying the shutdown; restore the other node, or send another SIGTERM to stop now",
				zap.String("reason", obstacle))
		}
		// The random delay separates two nodes that have seen each other.
		if await.Sleep(ctx, stopCheckInterval/2+rand.N(stopCheckInterval)) != nil {
			logger.Warn("ending the delay and shutting down; some partitions may be offline", zap.String("reason", obstacle))
			return
		}
	}
}

// SetStopping announces that the shutdown has begun.
func (g *StopGate) SetStopping() { g.update(true, "") }

func (g *StopGate) update(stopping bool, obstacle string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.requested, g.stopping, g.obstacle = true, stopping, obstacle
}

// addTo adds the gate's state to the node's report.
func (g *StopGate) addTo(r *NodeReport) {
	g.mu.Lock()
	defer g.mu.Unlock()
	r.StopRequested, r.Stopping = g.requested, g.stopping
	if g.obstacle != "" {
		r.Problems = append(r.Problems, "is delaying its shutdown because "+g.obstacle)
	} else if g.requested {
		r.Problems = append(r.Problems, "is shutting down")
	}
}

// stopCheck describes the nodes that have a role in common with a node that wants to stop.
type stopCheck struct {
	obstacle     string // why the node should not stop now, or ""
	othersStay   bool   // one of them responds, and has not been told to stop
	othersSilent bool   // one of them does not respond, and has not announced its stop
}

func checkStop(image *metadata.Image, reports []NodeReport, self ids.NodeID) (check stopCheck) {
	isController := slices.ContainsFunc(reports, func(r NodeReport) bool { return r.Node == self && r.Controller })
	_, isBroker := image.NodeByID(self)
	peers := replicaPeers(image, reports, self)
	for _, r := range reports {
		n, bothBrokers := image.NodeByID(r.Node)
		bothBrokers = bothBrokers && isBroker && image.Copies(n.Broker) > 0
		bothControllers := isController && r.Controller
		if r.Node == self || !bothBrokers && !bothControllers {
			continue
		}
		// The metadata covers a node that has exited, which sends no report.
		stopping := r.Stopping || n.Stopping
		check.othersStay = check.othersStay || r.Responding && !r.StopRequested && !stopping
		check.othersSilent = check.othersSilent || !r.Responding && !stopping
		switch behind, shares := peers[r.Node]; {
		case !shares && !bothControllers:
			// No majority depends on both nodes.
		case !r.Responding:
			check.obstacle = string(r.Node) + " is down"
		case stopping:
			check.obstacle = string(r.Node) + " is stopping"
		case shares && r.CatchingUp:
			check.obstacle = string(r.Node) + " is catching up"
		case behind:
			check.obstacle = string(r.Node) + " has replicas that are out of sync"
		}
	}
	return check
}
