package controller

import (
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// A majority of two replicas is both of them, so a Quorum pair is offline whenever either node is. Clients may not ask
// for one. The cluster's own commands are exempt, because a replica set passes through two members as it grows or is
// repaired. A pair that already exists can still be configured, and moved to other nodes.
//
// Only the leader executes a command, and a rejection adds nothing to the log, so this needs no metadata version.

const pairReason = "Quorum consistency with two replicas goes offline whenever either node stops, even for a restart: "

// checkPair rejects a client's command that changes a topic from old, which is nil for a new one, to a Quorum pair.
// next must have its final overrides, replication factor and planned replicas.
func (s *state) checkPair(old, next *metadata.Topic) error {
	// Without an override, fewer than three replicas mean Leader.
	becomesPair := hasQuorumOverride(next) && next.PlansPair()
	wasPair := old != nil && old.IsQuorumPair() && old.ReplicationFactor == next.ReplicationFactor
	if s.caller == nil || !becomesPair || wasPair {
		return nil
	}
	return errcode.New(errcode.InvalidConfig, pairReason+"use three replicas, or Leader consistency")
}

// checkCachePair is like checkPair for a cache, which has no topic until it is first used.
func (s *state) checkCachePair(old, next *metadata.Cache) error {
	if s.caller == nil || !next.IsQuorumPair() || old != nil && old.IsQuorumPair() {
		return nil
	}
	return errcode.New(errcode.InvalidConfig, pairReason+"use three replicas, or Leader consistency")
}

// checkPairTarget rejects a client's command that makes partition p of t a Quorum pair by moving it to target.
func (s *state) checkPairTarget(t *metadata.Topic, p *metadata.Partition, target []ids.BrokerID) error {
	// Without an override, the topic changes to Leader; see setFactor.
	if s.caller == nil || !hasQuorumOverride(t) || len(target) != 2 || len(p.Planned()) == 2 {
		return nil
	}
	return errcode.New(errcode.InvalidReplicaAssignment,
		pairReason+"keep three replicas, or first change to Leader consistency (felix.consistency=leader)")
}

func hasQuorumOverride(t *metadata.Topic) bool {
	return t.Durable && t.Overrides[metadata.ConfigConsistency] == metadata.ConsistencyQuorum.String()
}
