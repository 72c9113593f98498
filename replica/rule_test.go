package replica

import (
	"testing"
	"time"

	"github.com/felixlog/felix/metadata"
)

func TestOccasionalWritesRarelyChangeTheMetadata(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyLeader, false)
	before := m.partition().Version
	for range 18 {
		m.writeCommitted()
		s.runFor(2500 * time.Millisecond)
	}
	s.require(m.partition().Version <= before+2, "more than two metadata changes in a minute")
}

func TestLeaderStreamNeverWaitsLongForAFollower(t *testing.T) {
	s, m, term := newScenario(t, metadata.ConsistencyLeader, false)
	m.writeCommitted()
	s.converge() // the next write may not start a withdrawal
	s.isolateOnly(3)
	result := outcome(term.Await, m.write(), Committed)
	s.runFor(350 * time.Millisecond)
	s.wantError(*result, nil)
}

func TestBusyLeaderStreamWithdrawsItsFollowersWithinAMinute(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyLeader, false)
	m.writeCommitted()
	s.converge()
	for range 160 {
		m.write()
		s.runFor(500 * time.Millisecond)
	}
	s.require(len(m.partition().Withdrawn()) == 2, "commits still wait for the followers")
}
