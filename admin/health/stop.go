package health

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/admin/api"
	"github.com/felixlog/felix/internal/await"
)

const (
	// stopCheckInterval is the average time between two attempts to stop.
	stopCheckInterval = time.Second
	stopLogInterval   = 30 * time.Second
)

// StopGate delays a node's shutdown while another node is down, so that the cluster keeps its majorities. It needs no
// controller. The zero value is ready and safe for concurrent use.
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
	for {
		g.update(true, obstacle)
		// If ctx ended during the calls, all other nodes would seem to be down.
		if obstacle = c.stopObstacle(c.Reports(context.WithoutCancel(ctx))); obstacle == "" {
			return
		}
		g.update(false, obstacle)
		if time.Since(logged) >= stopLogInterval {
			logged = time.Now()
			logger.Warn("delaying the shutdown; restore the other node, or remove it with felixctl node rm",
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
func (g *StopGate) addTo(r *api.NodeReport) {
	g.mu.Lock()
	defer g.mu.Unlock()
	r.StopRequested, r.Stopping = g.requested, g.stopping
	if g.obstacle != "" {
		r.Problems = append(r.Problems, "is delaying its shutdown because "+g.obstacle)
	} else if g.requested {
		r.Problems = append(r.Problems, "is shutting down")
	}
}

// stopObstacle returns the reason why this node should not stop now, or "".
func (c Cluster) stopObstacle(reports []api.NodeReport) (obstacle string) {
	image, self := c.Image(), c.RPC.Self().ID
	needed := func(r api.NodeReport) bool {
		n, isBroker := image.NodeByID(r.Node)
		return r.Controller || isBroker && image.Copies(n.Broker) > 0
	}
	othersStay := false
	for _, r := range reports {
		switch {
		case r.Node == self && !needed(r):
			return ""
		case r.Node == self || !needed(r):
			continue
		}
		// The metadata covers a node of 0.1.0, whose report has no such field.
		n, _ := image.NodeByID(r.Node)
		stopping := r.Stopping || n.Stopping
		if r.Responding && !r.StopRequested && !stopping {
			othersStay = true
		}
		switch {
		case !r.Responding:
			obstacle = string(r.Node) + " is down"
		case stopping:
			obstacle = string(r.Node) + " is stopping"
		case r.CatchingUp:
			obstacle = string(r.Node) + " is catching up"
		}
	}
	if !othersStay {
		return "" // the whole cluster is shutting down, so waiting would protect nothing
	}
	return obstacle
}
