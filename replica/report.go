package replica

// This file has the conditions for commitReported; see docs/design/quorum-modes.md. A record commits in four steps:
//
//  1. A majority stores it (majorityEnds).
//  2. The leader sends a report. That is an ordinary proposal, which withdraws the followers that lack the record
//     (omitFromReport). It carries no offsets; the leader remembers which records it covers.
//  3. The new assignment arrives (resolveProposals). Only followers with the record are now promotable.
//  4. The leader checks its lease and advances the high watermark (reportPermitsCommit).
//
// Committing before step 3 would let the controller promote a follower that lacks the record.

// majorityEnds returns the ends of the records that a majority has stored, or that are committed.
func (s *shard) majorityEnds() (ends offsets) {
	for k, r := range s.logs {
		ends[k] = r.highWatermark
		// Below inheritedEnd, a majority does not make a record safe; see maybeCommit.
		if end := s.reachedBy(s.majority(), r.storedEnd(), r.matchOf); end >= s.lead.inheritedEnd[k] {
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

// reportPermitsCommit checks the conditions that commitReported adds to every commit.
func (s *shard) reportPermitsCommit() bool {
	if s.rule != commitReported {
		return true
	}
	// Only a replica that is not withdrawn can lead. If those were fewer than a majority, the failure of a minority
	// could leave the record without a possible leader.
	eligible := 1 + s.countFollowers(func(l *link) bool { return !l.recorded.withdrawn })
	// The append checked the lease too, but the report can take any amount of time.
	return eligible >= s.majority() && s.m.leaseValid()
}

// omitFromReport reports whether the follower should be withdrawn after the next report.
func (l *link) omitFromReport() bool {
	s := l.shard
	ends := s.majorityEnds()
	if l.has(ends) && l.has(s.lead.inheritedEnd) && l.hasDeletions() {
		// It has all that this or an earlier leader can have committed, so it may become or stay promotable.
		return false
	}
	for k, end := range ends {
		if end > max(l.logs[k].match, s.logs[k].highWatermark) {
			return true // it would delay the commit of records that a majority has
		}
	}
	// It delays no commit, but is not known to be complete either, so it cannot be reinstated. If it is promotable and
	// lagging, it is withdrawn only while a majority responds. A leader that loses all followers thus keeps a
	// successor.
	dispensable := l.lag.lagging && s.hasMajority()
	return l.recorded.withdrawn || dispensable
}
