package replica

import (
	"slices"

	"github.com/felixlog/felix/metadata"
)

// advanceRelocation moves an in-memory shard. There is nothing to copy, so the leader ends its term and proposes the
// destination, which starts empty.
func (s *shard) advanceRelocation() {
	h, target := &s.lead.handover, s.assignment.Target()
	if h.successor != nil && (!slices.Contains(target, h.successor.broker) || !h.successor.nodeAvailable()) {
		s.cancelHandover()
	}
	if len(target) == 0 || s.phase != serving || h.cooldown > 0 || s.postponeIf(s.deferrals.Load() > 0) {
		return
	}
	if l := (&link{shard: s, broker: target[0]}); l.nodeAvailable() { // not in s.links, because no messages are needed
		h.successor = l
		s.resign()
	}
}

func (s *shard) relocating() bool { return s.inMemory && s.lead.handover.successor != nil }

func (s *shard) proposeRelocation(c *metadata.PartitionChange) {
	c.Leader, c.NewTerm, s.lead.proposal.handover = s.lead.handover.successor.broker, true, true
	if !slices.Contains(c.Replicas, c.Leader) {
		c.Replicas = append(slices.Clone(c.Replicas), c.Leader)
	}
}
