package controller

import (
	"slices"

	"github.com/felixlog/felix/controller/placement"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// executeMoves applies a command that starts or controls moves.
func executeMoves(b *cluster.Builder, cmd cluster.Command) (res cluster.Result) {
	switch c := cmd.(type) {
	case cluster.MoveShards:
		res.Items = moveShards(b, c)
	case cluster.DrainNode:
		res.Err = drainNode(b, c)
	case cluster.StartRebalance:
		setRebalance(b, cluster.RebalanceRunning)
		if c.Unpin {
			newPartitionEditor(b).editAll(func(_ *cluster.Topic, p *cluster.Partition) { p.SetPinned(false) })
		}
	case cluster.FinishRebalance:
		if slices.Equal(c.Nodes, b.Current().Nodes()) {
			setRebalance(b, cluster.RebalanceIdle)
		}
	case cluster.ThrottleMoves:
		control := b.Current().MoveControl()
		setIfGiven(&control.BytesPerSecond, c.BytesPerSecond)
		setIfGiven(&control.CopiesPaused, c.CopiesPaused)
		b.SetMoveControl(control)
	case cluster.ThrottleNode:
		n, ok := b.Current().Node(c.Broker)
		if !ok {
			return errorResult(errcode.InvalidRequest, "broker %d does not exist", c.Broker)
		}
		setIfGiven(&n.SendRate, c.SendRate)
		setIfGiven(&n.ReceiveRate, c.ReceiveRate)
		b.PutNode(n)
	default:
		res.Err = errcode.Newf(errcode.Internal, "controller: unknown command %T", cmd)
	}
	return res
}

func setIfGiven[T any](field, value *T) {
	if value != nil {
		*field = *value
	}
}

func setRebalance(b *cluster.Builder, state cluster.RebalanceState) {
	control := b.Current().MoveControl()
	control.Rebalance = state
	b.SetMoveControl(control)
}

// scheduleRebalance is called when n joins or returns. A broker that still has replicas causes no rebalance.
func scheduleRebalance(b *cluster.Builder, n cluster.Node) {
	m := b.Current()
	if m.MetadataVersion() >= cluster.MetadataV2 && n.Live && !n.Draining && n.PeerAddr != "" &&
		m.PartitionCount() > 0 && m.Load(n.Broker).Replicas == 0 {
		setRebalance(b, max(m.MoveControl().Rebalance, cluster.RebalancePending))
	}
}

func moveShards(b *cluster.Builder, c cluster.MoveShards) []cluster.ItemResult {
	e, slots := newPartitionEditor(b), placement.NewSlots(b.Current(), c.Limits)
	items, resized := make([]cluster.ItemResult, len(c.Moves)), map[ids.TopicID]bool{}
	for i, move := range c.Moves {
		items[i].Err = e.edit(move.Topic, move.Partition, func(t *cluster.Topic, p *cluster.Partition) error {
			if err := e.checkMove(t, p, move); err != nil {
				return err
			}
			if !slots.Acquire(p, move.To) {
				return cluster.Conflictf(cluster.ConflictMoveLimit, "too many shards are moving: wait for some to finish")
			}
			if p.MoveReason() == cluster.MoveOperator && t.Durable && len(move.To) != len(move.From) {
				resized[t.ID] = true // undoes a reassignment that changed the factor
			}
			if !t.Durable && move.To[0] == p.Leader {
				p.Replicas = move.To // the other members of an in-memory shard hold nothing
			}
			e.startMove(p, move)
			return nil
		})
	}
	for id := range resized {
		deriveFactor(e.copies[id])
	}
	e.flush()
	return items
}

func (e *partitionEditor) checkMove(t *cluster.Topic, p *cluster.Partition, move cluster.ShardMove) error {
	m := e.b.Current()
	switch {
	case len(move.To) == 0 || move.Reason > cluster.MoveRollback:
		return errcode.New(errcode.InvalidRequest, "malformed move")
	case move.Reason == cluster.MoveOperator && p.Moving():
		return cluster.Conflictf(cluster.ConflictAlreadyMoving, "the shard is already moving: wait, or cancel that move")
	case !slices.Equal(p.Planned(), move.From),
		move.Reason == cluster.MoveRollback && !p.Moving(),
		move.Reason == cluster.MoveBalance && p.Pinned(),
		move.Reason.Automatic() && m.PlacementPaused():
		return cluster.Conflictf(cluster.ConflictStalePlan, "the shard's assignment has changed: try again")
	case move.Reason != cluster.MoveRollback && m.Offline(t, p) != cluster.Online:
		return cluster.Conflictf(cluster.ConflictLeaderUnavailable, "the shard is offline: %s", m.Offline(t, p))
	}
	for _, b := range move.To {
		if n := e.node(b); !p.HasCopy(b) && (!n.Eligible() || !m.CanHost(n, t.ID)) {
			return cluster.Conflictf(cluster.ConflictDestinationNotLive,
				"node %s is unavailable, is draining or lacks a listener that the shard needs", n.ID)
		}
	}
	if move.Pin && !e.viable(p, move.To) {
		return cluster.Conflictf(cluster.ConflictLastReplica, "%s", notViable)
	}
	return nil
}

const notViable = "the change would drop a live replica and leave the shard without a live majority: " +
	"restart or replace the replicas that are down first"

// viable reports whether target keeps all live replicas of p, or else has a majority of live members.
func (e *partitionEditor) viable(p *cluster.Partition, target []ids.BrokerID) bool {
	return !slices.ContainsFunc(without(p.Replicas, target...), e.live) || len(filter(target, e.live)) > len(target)/2
}

// startMove applies a valid move.
func (e *partitionEditor) startMove(p *cluster.Partition, move cluster.ShardMove) {
	setTarget(p, slices.Clone(move.To))
	if e.b.Current().MetadataVersion() >= cluster.MetadataV2 {
		p.RecordMove(move.Reason)
		p.SetPinned(p.Pinned() || move.Pin)
	}
}

// relocate completes the move of an in-memory shard, whose leader has stopped serving.
func (e *partitionEditor) relocate(p *cluster.Partition, to ids.BrokerID) error {
	if !p.Moving() || p.Target()[0] != to || !e.available(to) {
		return errcode.Newf(errcode.EligibleLeadersNotAvailable, "broker %d is not an available destination", to)
	}
	*p = cluster.Partition{Epoch: p.Epoch, Version: p.Version, Replicas: []ids.BrokerID{to}}
	startTerm(p, to)
	return nil
}

func drainNode(b *cluster.Builder, c cluster.DrainNode) error {
	n, ok := b.Current().NodeByID(c.ID)
	remains := func(o cluster.Node) bool { return o.ID != c.ID && o.Eligible() }
	switch {
	case !ok || n.Removed:
		return errcode.Newf(errcode.ResourceNotFound, "node %.64q does not exist", c.ID)
	case n.Draining == c.Draining:
		return nil
	case !c.Draining:
		setRebalance(b, cluster.RebalanceRunning)
	case !slices.ContainsFunc(b.Current().Nodes(), remains):
		return errcode.Newf(errcode.EligibleLeadersNotAvailable, "no other broker can take the shards of %s: add one", c.ID)
	}
	n.Draining = c.Draining
	b.PutNode(n)
	return nil
}

// countDependents returns the number of durable shards that are offline and have a replica on broker b.
func countDependents(m *cluster.Image, b ids.BrokerID) (n int) {
	for t := range m.EachTopic {
		for i := range t.Partitions {
			if p := &t.Partitions[i]; t.Durable && slices.Contains(p.Replicas, b) && m.Offline(t, p) != cluster.Online {
				n++
			}
		}
	}
	return n
}
