package replica

import (
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/invariant"
)

func (s *shard) majority() int { return len(s.assignment.Replicas)/2 + 1 }

// countFollowers returns the number of other members of the replica set that satisfy ok.
func (s *shard) countFollowers(ok func(*link) bool) (n int) {
	for _, l := range s.links {
		if l.member && ok(l) {
			n++
		}
	}
	return n
}

// reachedBy returns the highest value that n members of the replica set have reached, one of them the leader.
// Replica sets are small, so it uses a quadratic search that does not allocate.
func (s *shard) reachedBy(n int, own ids.Offset, value func(*link) ids.Offset) (best ids.Offset) {
	if n <= 1 {
		return own
	}
	for _, l := range s.links {
		if v := value(l); v > best && 1+s.countFollowers(func(o *link) bool { return value(o) >= v }) >= n {
			best = v
		}
	}
	return min(best, own)
}

// agreed returns the highest value that survives any failover. On a Quorum shard, that is the value reached by a
// majority. On a Leader shard, it is the value reached by every follower that the controller might promote. A shard
// that reports requires both.
func (s *shard) agreed(own ids.Offset, value func(*link) ids.Offset) ids.Offset {
	if s.rule.needsMajority() {
		own = s.reachedBy(s.majority(), own, value)
	}
	if s.rule == commitMajority {
		return own
	}
	for _, l := range s.links {
		if l.required() {
			own = min(own, value(l))
		}
	}
	return own
}

// required reports whether a commit waits for the follower, under any rule but commitMajority.
func (l *link) required() bool {
	switch {
	case !l.member:
		return false
	case !l.recorded.withdrawn:
		return true // the controller may promote it, so it must have every committed record
	case l.pinned:
		return true // a proposal that reinstates it may take effect at any moment
	case l.shard.rule == commitReported:
		return false // the next report reinstates it, if it has the records in that report
	default:
		// It is about to be reinstated. That requires the high watermark, which it could never reach on a busy shard.
		return !l.shouldWithdraw() && l.replicating()
	}
}

func (r *Replica) matchOf(l *link) ids.Offset { return l.logs[r.kind].match }

// maybeCommit advances the leader's high watermark and purge floor.
func (r *Replica) maybeCommit() {
	s := r.shard
	if r.stopped {
		return
	}
	mark := s.agreed(r.ownCountedEnd(), r.matchOf)
	if s.rule == commitReported {
		mark = min(mark, s.lead.reported[r.kind])
	}
	// An inherited record can be overwritten even if a majority has it, until a marker or record of this term follows
	// it there. See figure 8 of the Raft paper.
	if mark >= s.lead.termStart[r.kind] && (s.rule != commitReported || s.mayCommitReported()) {
		r.highWatermark, s.lead.markerPending[r.kind] = max(r.highWatermark, mark), false
	}
	if invariant.Check(r.highWatermark <= r.position.End, "high watermark <= log end offset") != nil {
		r.stop()
	}
	floor := r.highWatermark
	for _, l := range s.links {
		floor = min(floor, r.matchOf(l))
	}
	r.raisePurgeFloor(floor)
}

// reached returns the highest Waiter.Until that is satisfied at level.
func (r *Replica) reached(level Level) ids.Offset {
	switch s := r.shard; level {
	case Committed:
		return r.readLimit()
	case Stable:
		return r.lastStable()
	case Local:
		return max(r.storedEnd(), r.readLimit())
	case Deleted:
		return s.agreed(r.start, func(l *link) ids.Offset { return l.logs[r.kind].state.Start })
	case levelConfirmed:
		return s.confirmedSeq()
	default:
		return s.reachedBy(int(level), r.readLimit(), r.matchOf)
	}
}

// confirmedSeq returns the number of the last message that was sent while this node certainly was the leader.
func (s *shard) confirmedSeq() ids.Offset {
	switch {
	case !s.leaseOnly():
		return s.reachedBy(s.majority(), Never, func(l *link) ids.Offset { return ids.Offset(l.acked) })
	case s.m.leaseValid(): // the shard switched to the lease during a round
		return Never
	default:
		return 0
	}
}
