package replica

import (
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// wantLag checks the lag that the shard's leader reports for broker b.
func (m *logModel) wantLag(t *testing.T, b ids.BrokerID, want ids.Offset) {
	t.Helper()
	for _, f := range m.leader().manager.Status()[0].Followers {
		if f.Broker == b {
			if f.Lag != int64(want) {
				t.Errorf("broker %d has a lag of %d in a log of %d, want %d", b, f.Lag, m.end(), want)
			}
			return
		}
	}
	t.Fatalf("broker %d is not a follower", b)
}

func TestLagOfAFailedLeaderCountsOnlyLaterRecords(t *testing.T) {
	s, m := newManualScenario(t)
	m.leader().kill()
	s.must(s.execute(m.proposal(2)).Items[0].Err)
	m.leader().applyImage(s.image)
	m.wantLag(t, 1, 0) // during the fence
	m.wantLag(t, 3, 0)
	s.runFor(5 * time.Second)
	m.wantLag(t, 1, 0)

	inherited := m.end()
	m.writeCommitted()
	m.wantLag(t, 1, m.end()-inherited)
}

func TestLagSurvivesANewEpochOfTheSameLeader(t *testing.T) {
	s := newSimulation(t, 1, 4, false)
	m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
	m.writeCommitted()
	s.converge()
	s.monitorPaused = true
	s.node(3).process.kill()
	stored, epoch := m.end(), m.partition().Epoch
	m.writeCommitted()

	m.reassign(1, 2, 3, 4)
	s.runFor(10 * time.Second)
	s.require(m.partition().Epoch > epoch && m.leader().broker == 1, "the leader has not continued in a new epoch")
	m.wantLag(t, 3, m.end()-stored)
}

func TestLagOfASilentLearnerIsTheWholeLog(t *testing.T) {
	s := newSimulation(t, 1, 4, false)
	m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
	m.writeCommitted()
	s.converge()
	s.monitorPaused = true
	s.isolateOnly(4)
	m.reassign(1, 2, 3, 4)
	s.runFor(time.Second)
	m.wantLag(t, 4, m.end())

	m.failOver(2)
	m.writeCommitted()
	m.wantLag(t, 4, m.end())
}
