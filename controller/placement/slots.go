package placement

import (
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// Slots counts the moves in flight against the limits.
type Slots struct {
	limits metadata.MoveLimits
	total  int
	byNode map[ids.BrokerID]int
}

// NewSlots counts the moves in m. It omits offline shards, which would block other moves without making progress.
func NewSlots(m *metadata.Image, limits metadata.MoveLimits) *Slots {
	s := &Slots{limits: limits, byNode: map[ids.BrokerID]int{}}
	for t := range m.EachTopic {
		for i := range t.Partitions {
			if p := &t.Partitions[i]; p.Moving() && m.Offline(t, p) == metadata.Online {
				s.add(append(metadata.Subtract(p.Target(), p.Replicas), p.Leader))
			}
		}
	}
	return s
}

func (s *Slots) add(nodes []ids.BrokerID) {
	s.total++
	for _, b := range nodes {
		s.byNode[b]++
	}
}

// Acquire reports whether p may move to target. A shard that copies nothing, or is already moving, needs no new slot.
func (s *Slots) Acquire(p *metadata.Partition, target []ids.BrokerID) bool {
	learners := metadata.Subtract(target, p.Replicas)
	if len(learners) == 0 || p.Moving() {
		return true
	}
	nodes := slices.Concat(learners, []ids.BrokerID{p.Leader})
	busy := func(b ids.BrokerID) bool { return reached(s.byNode[b], s.limits.PerNode) }
	if reached(s.total, s.limits.Cluster) || slices.ContainsFunc(nodes, busy) {
		return false
	}
	s.add(nodes)
	return true
}

func reached(count, limit int) bool { return limit > 0 && count >= limit }

// maxBatch limits the moves in one command, and thereby the handovers that start together.
const maxBatch = 1024

// Admit returns the moves of a plan for m that can start now.
func (p *Plan) Admit(m *metadata.Image, limits metadata.MoveLimits) (out []metadata.ShardMove) {
	if len(p.Moves) == 0 {
		return nil
	}
	slots, complete := NewSlots(m, limits), true
	for _, move := range p.Moves {
		// A balancing move is certain to be an improvement only together with all earlier moves.
		if len(out) == maxBatch || move.Reason == metadata.MoveBalance && !complete {
			break
		}
		paused := m.PlacementPaused() && move.Reason.Automatic()
		if !paused && slots.Acquire(&m.TopicByID(move.Topic).Partitions[move.Partition], move.To) {
			out = append(out, move)
		} else {
			complete = false
		}
	}
	return out
}
