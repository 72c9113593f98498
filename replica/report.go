package replica

// This file has the conditions for Quorum shards that report before they acknowledge; see docs/design/quorum-modes.md.
// A report is an ordinary proposal. It withdraws the followers that lack records which a majority has.

// majorityEnds returns the ends of the records that a majority has stored, or that are committed.
func (s *shard) majorityEnds() (ends offsets) {
	for k, r := range s.logs {
		ends[k] = r.highWatermark
		if end := s.reachedBy(s.majority(), r.storedEnd(), r.matchOf); end >= s.lead.termStart[k] {
			ends[k] = max(ends[k], end)
		}
	}
	return ends
}

// wantsToReport reports whether a majority has records that no stored report covers.
func (s *shard) wantsToReport() bool {
	if s.rule != commitReported || s.phase <= fencing {
		return false
	}
	for k, end := range s.majorityEnds() {
		if end > max(s.lead.reported[k], s.logs[k].highWatermark) {
			return true
		}
	}
	return false
}

// mayCommitReported reports whether the stored report names a majority and the lease is still valid.
func (s *shard) mayCommitReported() bool {
	named := 1 + s.countFollowers(func(l *link) bool { return !l.recorded.withdrawn })
	return named >= s.majority() && s.m.leaseValid()
}

// omitFromReport reports whether the next report should withdraw the follower. A follower that delays nothing stays
// promotable, so that a leader that loses contact with all followers still has a successor.
func (l *link) omitFromReport() bool {
	s := l.shard
	ends := s.majorityEnds()
	if l.has(ends) && l.has(s.lead.termStart) && l.hasDeletions() {
		return false
	}
	for k, end := range ends {
		if end > max(l.logs[k].match, s.logs[k].highWatermark) {
			return true
		}
	}
	return l.recorded.withdrawn || l.lag.lagging && s.hasMajority()
}
