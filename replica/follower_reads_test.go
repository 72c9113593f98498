package replica

import (
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func (m *logModel) following(b ids.BrokerID) *Term {
	t, err := m.sim.node(b).process.replica(m.id).Following()
	m.sim.must(err)
	return t
}

func TestCutOffFollowerRejectsConsumers(t *testing.T) {
	s, m := newManualScenario(t)
	r, leader := s.node(2).process.replica(m.id), m.term(m.leader())
	chosen := func(offset ids.Offset) bool {
		return leader.ReadReplica(offset, func(b ids.BrokerID) bool { return b == 2 }) == 2
	}
	s.require(chosen(m.end()) && !chosen(m.end()+1), "the leader ignores the follower's offsets")
	for _, from := range []ids.BrokerID{1, ids.NoBroker} { // the leader, and the controller
		term, err := r.FollowingInSync()
		s.must(err)
		fetch := outcome(term.Await, m.end()+1, Committed)
		s.isolate(2, from)
		s.runFor(20 * time.Second)
		s.wantError(*fetch, ErrNotFollowing)
		_, err = r.FollowingInSync()
		s.wantError(err, ErrNotFollowing)
		s.require(!chosen(0), "the leader still sends consumers to the follower")
		clear(s.network.cut)
		s.runUntil("the follower's return", 20*time.Second, func() bool { return chosen(0) })
	}
}

func TestPlannedHandoverWaitsForALoadingFollower(t *testing.T) {
	for name, target := range map[string][]ids.BrokerID{"failback": {2, 1, 3}, "move": {2, 3}} {
		t.Run(name, func(t *testing.T) {
			s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
			m.write()
			s.converge()
			term := m.following(2)
			term.SetLoading(true)
			s.runFor(time.Second)
			m.reassign(target...)
			s.runFor(20 * time.Second)
			s.require(m.partition().Leader == 1, "the leader did not wait")
			term.SetLoading(false)
			s.converge()
		})
	}
}

func TestCursorSurvivesAFailoverButNotADeletion(t *testing.T) {
	s, m := newManualScenario(t)
	var c Cursor
	batches := 0
	scan := func(term *Term) error {
		return term.ScanFrom(t.Context(), &c, func([]byte) error { batches++; return nil })
	}
	old := m.following(2)
	s.must(scan(old))
	s.wantError(scan(m.following(3)), ErrCursorLost)
	m.failOver(2)
	m.writeCommitted()
	s.wantError(scan(old), ErrNotFollowing)
	term := m.term(m.leader())
	s.must(scan(term))
	s.require(batches == 2 && c.Next == m.end(), "the cursor did not yield each batch once")

	m.writeCommitted()
	m.deletable = m.end()
	s.must(term.AdvanceStart(m.end()))
	s.wantError(scan(term), ErrCursorLost)
}

func TestCursorIsLostWhenAnUnreadTombstoneIsPurged(t *testing.T) {
	s, m := newManualScenario(t)
	term, ignore := m.following(2), func([]byte) error { return nil }
	c := term.CursorAt(m.end())
	m.write()
	s.converge()
	s.must(s.node(2).process.LogOptions(m.id).Shared.Journal.SetPurgedEnd(m.id, m.end()))
	s.wantError(term.ScanFrom(t.Context(), &c, ignore), ErrCursorLost)
	s.must(term.ScanFrom(t.Context(), new(Cursor), ignore))
}
