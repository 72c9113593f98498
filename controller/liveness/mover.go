package liveness

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/controller/placement"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

const (
	// The time between two plans is minPlanInterval if the metadata changes, and otherwise maxPlanInterval.
	minPlanInterval = 50 * time.Millisecond
	maxPlanInterval = time.Second
	// planRestFactor extends the interval by a multiple of the planning time, to limit the CPU use in a large cluster.
	planRestFactor = 4
	// diskCheckInterval separates two requests for the full disks.
	diskCheckInterval = 2 * time.Second
	// fullDiskGrace is the time that the ordinary moves of a rebalance get to free a full disk.
	fullDiskGrace = 10 * time.Second
)

// MovePolicy holds the settings for automatic moves. A duration of 0 means never.
type MovePolicy struct {
	Limits         metadata.MoveLimits
	RestoreAfter   time.Duration // for which a broker is down before its replicas are replaced
	RebalanceAfter time.Duration // for which the nodes are unchanged before a pending rebalance starts
}

// Membership is the part of *controller.Controller that manages the group of controllers.
type Membership interface {
	Members(ctx context.Context) []controller.Member
	RemoveMember(ctx context.Context, id ids.NodeID) error
}

// Mover starts the planned moves while this node is the controller leader. Its timers run on every node, so an election
// does not restart them.
type Mover struct {
	opts   Options
	policy MovePolicy
	lost   atomic.Pointer[[]ids.BrokerID]

	nodes        []metadata.Node
	nodesChanged time.Time
	downSince    map[outage]time.Time
	idle         *metadata.Image // an image that needs no command, or nil

	moving       bool // the latest plan had moves, or found some in flight
	fullSince    map[ids.BrokerID]time.Time
	filled       []ids.BrokerID // see placement.Conditions
	disksChecked time.Time
}

// outage identifies one period in which a broker is down.
type outage struct {
	broker                   ids.BrokerID
	incarnation, liveChanged uint64
}

// NewMover returns a Mover that does nothing until Run is called.
func NewMover(opts Options, policy MovePolicy) *Mover {
	m := &Mover{opts: opts, policy: policy}
	m.lost.Store(new([]ids.BrokerID))
	return m
}

// Lost returns the brokers that have been down for MovePolicy.RestoreAfter. It is safe for concurrent use.
func (m *Mover) Lost() []ids.BrokerID { return *m.lost.Load() }

// Run plans and starts moves until ctx is done. It calls fullDisks only during a rebalance and other moves.
func (m *Mover) Run(ctx context.Context, group Membership, fullDisks func(context.Context) []ids.BrokerID) {
	for ctx.Err() == nil {
		changed := m.opts.Controller.Changed()
		image, start, rest := m.opts.Controller.Image(), time.Now(), minPlanInterval
		m.observe(start, image)
		if l, _ := m.opts.Controller.Leadership(); l.Local {
			m.checkDisks(time.Now, image, func() []ids.BrokerID { return fullDisks(ctx) })
			image, start = m.opts.Controller.Image(), time.Now() // the check may have waited for a broker
			cmd := m.next(start, image)
			rest += planRestFactor * time.Since(start)
			m.commit(ctx, l.Term, cmd)
			m.removeControllers(ctx, group)
		} else {
			m.idle = nil
			m.opts.Metrics.moves.setBacklog(0, 0)
		}
		_ = await.Sleep(ctx, rest)
		select {
		case <-time.After(maxPlanInterval - rest):
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// observe advances the timers.
func (m *Mover) observe(now time.Time, image *metadata.Image) {
	if !slices.Equal(m.nodes, image.Nodes()) {
		m.nodes, m.nodesChanged = image.Nodes(), now
	}
	var lost []ids.BrokerID
	downSince := map[outage]time.Time{}
	for _, n := range m.nodes {
		if n.Live {
			continue
		}
		key := outage{n.Broker, n.Incarnation, n.LiveChanged}
		since, known := m.downSince[key]
		if !known {
			since = now
		}
		if downSince[key] = since; due(now.Sub(since), m.policy.RestoreAfter) {
			lost = append(lost, n.Broker)
		}
	}
	if m.downSince = downSince; !slices.Equal(lost, m.Lost()) {
		m.idle = nil
		m.lost.Store(&lost)
	}
}

// checkDisks updates m.fullSince and m.filled.
func (m *Mover) checkDisks(now func() time.Time, image *metadata.Image, fullDisks func() []ids.BrokerID) {
	switch {
	case !m.moving && image.MoveControl().Rebalance != metadata.RebalanceRunning:
		m.fullSince, m.filled, m.disksChecked = nil, nil, time.Time{}
	case now().Sub(m.disksChecked) >= diskCheckInterval:
		full, since := fullDisks(), map[ids.BrokerID]time.Time{}
		m.disksChecked = now()
		for _, b := range full {
			since[b] = cmp.Or(m.fullSince[b], m.disksChecked)
		}
		m.fullSince, m.idle = since, nil
		m.filled = append(m.filled, metadata.Subtract(full, m.filled)...)
	}
}

func due(elapsed, delay time.Duration) bool { return delay > 0 && elapsed >= delay }

// next returns the command that the controller leader should commit, or nil.
func (m *Mover) next(now time.Time, image *metadata.Image) metadata.Command {
	if image.MoveControl().Rebalance == metadata.RebalancePending && due(now.Sub(m.nodesChanged), m.policy.RebalanceAfter) {
		return metadata.StartRebalance{}
	}
	if m.idle != nil && placement.SameInputs(m.idle, image) {
		m.idle = image // keeps the next comparison small
		return nil
	}
	m.idle = nil
	c := placement.Conditions{Lost: m.Lost(), Filled: m.filled}
	for b, since := range m.fullSince {
		if m.disksChecked.Sub(since) >= fullDiskGrace {
			c.Full = append(c.Full, b)
		}
	}
	plan := placement.New(image, c)
	m.moving = len(plan.Moves)+plan.InFlight > 0
	moves := plan.Admit(image, m.policy.Limits)
	m.opts.Metrics.moves.setBacklog(len(plan.Moves)-len(moves), len(plan.Unplaceable))
	switch {
	case len(moves) > 0:
		return metadata.MoveShards{Moves: moves, Limits: m.policy.Limits}
	case plan.Balanced && !m.disksChecked.IsZero() && len(c.Full) == len(m.fullSince):
		// Only now does the plan account for every full disk: they were checked, and none is in its grace period.
		return metadata.FinishRebalance{Nodes: image.Nodes()}
	}
	m.idle = image
	return nil
}

func (m *Mover) commit(ctx context.Context, term uint64, cmd metadata.Command) {
	if cmd == nil {
		return
	}
	res, err := m.opts.Controller.ProposeAsLeader(ctx, term, cmd)
	if err != nil {
		m.opts.Logger.Debug("cannot start shard moves", zap.Error(err))
		return
	}
	batch, _ := cmd.(metadata.MoveShards)
	started := map[metadata.MoveReason]int{}
	for i, item := range res.Items {
		if item.Err != nil {
			m.opts.Metrics.moves.conflicts.Inc()
		} else {
			started[batch.Moves[i].Reason]++
		}
	}
	for reason, n := range started {
		m.opts.Metrics.moves.started.WithLabelValues(reason.String()).Add(float64(n))
		m.opts.Logger.Info("started shard moves", zap.Stringer("reason", reason), zap.Int("shards", n))
	}
}

// removeControllers takes drained and removed nodes out of the group of controllers, once their processes have exited.
func (m *Mover) removeControllers(ctx context.Context, group Membership) {
	for _, n := range m.nodes {
		isNode := func(c controller.Member) bool { return c.ID == n.ID }
		if !n.Removed || !n.Draining || !slices.ContainsFunc(group.Members(ctx), isNode) {
			continue
		}
		if err := group.RemoveMember(ctx, n.ID); err != nil {
			m.opts.Logger.Debug("cannot remove a controller yet", zap.String("node_id", string(n.ID)), zap.Error(err))
		}
	}
}
