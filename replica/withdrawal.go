package replica

// This file decides when the leader of a Quorum shard withdraws a follower whose node is down, so that a later fence
// need not wait for it. See "Withdrawing a follower" in the package comment for why that is safe.

// absentFromQuorum reports whether the metadata should list the follower of a Quorum shard as withdrawn.
func (l *link) absentFromQuorum(st standing) bool {
	s := l.shard
	switch {
	case !l.member:
		return false
	case !l.recorded.withdrawn:
		return !l.heard && l.mayWithdraw()
	case !l.heard:
		return true
	}
	// Reinstating a follower is always safe. But one that has lost records would add nothing to a fence until it has
	// copied them, so it stays withdrawn for as long as commits do not need it.
	steady := func(o *link) bool { return o.replicating() && !o.lag.lagging && !o.lag.trailing() && !o.excluded() }
	return st.recovering && st.lagging && 1+s.countFollowers(steady) >= s.majority()
}

// mayWithdraw reports whether the follower's node is down, and a majority without it has every commit.
func (l *link) mayWithdraw() bool {
	s := l.shard
	img := s.m.image.Load()
	// The follower cannot count again without the controller, so a brief partition or pause must not withdraw it.
	if node, _ := img.Node(l.broker); node.Live || !l.lag.lagging {
		return false
	}
	// Only an established leader's high watermark is certain to cover the commits of earlier leaders.
	if !s.established() {
		return false
	}
	for _, r := range s.logs {
		if r.start < r.wantStart {
			return false // this node is part of that majority, so it must have the deletions too
		}
	}
	complete := func(o *link) bool {
		// The previous directory of a provisional replica may return without the records.
		return o.stored(s.highWatermarks()) && o.hasDeletions() && !o.excluded() && !o.provisional
	}
	return 1+s.countFollowers(complete) >= s.majority()
}

// excluded reports whether a fence may rely on no commit depending on the follower. That lasts from the proposal of its
// withdrawal until the metadata shows that it is reinstated.
func (l *link) excluded() bool {
	return l.shard.rule == commitMajority && (l.recorded.withdrawn || l.withdrawing)
}

// barredFromLeading reports whether the follower's withdrawal keeps it from leading. Under commitMajority it does not,
// because the fence finds the records that it lacks.
func (l *link) barredFromLeading() bool { return l.shard.rule.needsLease() && l.recorded.withdrawn }
