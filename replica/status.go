package replica

import "github.com/felixlog/felix/internal/ids"

// Reason explains why a shard does not serve or a follower is not in sync. It is empty if nothing is wrong.
type Reason string

// Reasons for a shard. It has ReasonDiskFailing if too few of its replicas can store records.
const (
	ReasonOpening       Reason = "opening"
	ReasonFencing       Reason = "fencing"
	ReasonNoQuorum      Reason = "no_quorum"
	ReasonLeaseExpired  Reason = "lease_expired"
	ReasonHandover      Reason = "handover"
	ReasonDirectoryLost Reason = "directory_lost" // see metadata.Topic.AwaitsDirectory
)

// Reasons for a follower.
const (
	ReasonUnreachable Reason = "unreachable"
	ReasonUnavailable Reason = "log_unavailable"
	ReasonDiskFailing Reason = "disk_failing"
	ReasonDiverged    Reason = "diverged" // halted, because its committed records differ from the leader's
	ReasonRecovering  Reason = "recovering"
	ReasonCatchingUp  Reason = "catching_up"
)

// Status describes a shard that this node leads. The offsets are those of its record log, and are 0 if the shard is
// not replicated and the log is not open.
type Status struct {
	Shard              ids.ShardID
	Epoch              ids.LeaderEpoch
	Reason             Reason
	HighWatermark, End ids.Offset
	Followers          []FollowerStatus
	MoveStalled        bool // a change of the replica set has made no progress for ten seconds
}

// FollowerStatus is a leader's view of a follower.
type FollowerStatus struct {
	Broker  ids.BrokerID
	Learner bool
	Lag     int64 // offsets that the follower has not acknowledged in this epoch, summed over the shard's logs
	Reason  Reason
}

// Stats counts events since the Manager was created.
type Stats struct {
	Terms, Handovers               int64 // of replicated shards
	Fetches                        int64 // requests by new leaders for records that they lacked
	Truncations, Resets, Conflicts int64 // of this node's logs
	Retransmissions                int64
	Repairs                        int64 // damaged segments that were replaced
}

// Stats returns the event counters.
func (m *Manager) Stats() Stats {
	m.statsMu.Lock()
	defer m.statsMu.Unlock()
	return m.stats
}

// Status describes the shards that this node leads, sorted by ID.
func (m *Manager) Status() (all []Status) {
	for _, s := range m.sortedShards() {
		s.mu.Lock()
		if s.phase != following {
			all = append(all, s.status())
		}
		s.mu.Unlock()
	}
	return all
}

// LacksMajority reports whether this node leads a shard that does not serve because too few replicas respond. It is
// false during the first second of a fence, when the responses may still be in flight.
func (m *Manager) LacksMajority(id ids.ShardID) bool {
	s := m.shard(id)
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	settled := s.phase > fencing || s.lead.fencing >= graceTicks
	return settled && s.reason() == ReasonNoQuorum
}

func (s *shard) status() Status {
	records := s.logs[ids.RecordLog]
	st := Status{
		Shard: s.id, Epoch: s.epoch, Reason: s.reason(),
		HighWatermark: records.highWatermark, End: records.position.End,
		MoveStalled: s.lead.move.elapsed >= moveStallTicks,
	}
	for _, l := range s.links {
		f := FollowerStatus{Broker: l.broker, Learner: !l.member, Reason: l.reason()}
		for _, r := range s.logs {
			f.Lag += int64(r.position.End - r.matchOf(l))
		}
		st.Followers = append(st.Followers, f)
	}
	return st
}

func (s *shard) reason() Reason {
	switch {
	case s.phase == serving && !s.isolated():
		return ""
	case s.awaitsDirectory:
		return ReasonDirectoryLost
	case s.lead.handover.successor != nil || s.lead.proposal.handover:
		return ReasonHandover
	case s.rule.needsLease() && !s.m.leased.Load():
		return ReasonLeaseExpired
	case s.disk.files != loaded:
		return ReasonOpening
	case s.rule.needsMajority() && !s.hasMajority():
		return ReasonNoQuorum
	case s.rule.needsMajority() && s.lacksSpace():
		return ReasonDiskFailing
	default:
		return ReasonFencing
	}
}

func (l *link) reason() Reason {
	switch {
	case !l.peer.up.Load():
		return ReasonUnreachable
	case l.health >= Unavailable:
		return ReasonUnavailable
	case l.health == DiskFailing:
		return ReasonDiskFailing
	case l.halted(ids.RecordLog) || l.halted(ids.QueueLog):
		return ReasonDiverged
	case l.recorded.recovering:
		return ReasonRecovering
	case l.lag.lagging:
		return ReasonCatchingUp
	default:
		return ""
	}
}
