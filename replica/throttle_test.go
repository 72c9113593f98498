package replica

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func TestThrottleLimitsLearners(t *testing.T) {
	const rate = 100
	for _, cmd := range []metadata.Command{
		metadata.ThrottleMoves{BytesPerSecond: new(int64(rate))},
		metadata.ThrottleMoves{CopiesPaused: new(true)},
		metadata.ThrottleNode{Broker: 1, SendRate: new(int64(rate))},
		metadata.ThrottleNode{Broker: 4, ReceiveRate: new(int64(rate))},
	} {
		s := newSimulation(t, 1, 4, false)
		m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
		s.must(s.execute(cmd).Err)
		s.converge()
		for range 30 {
			m.writeCommitted()
		}
		m.reassign(1, 2, 4)
		s.runFor(5 * time.Second)
		leader := m.leader().manager
		s.require(leader.CopiedBytes() <= int64(5*rate+leader.opts.TransferBytes), "the copy exceeded the throttle")
		s.require(!slices.Contains(m.partition().Replicas, 4), "the learner joined without the records")
		m.writeCommitted()
		s.execute(metadata.ThrottleMoves{CopiesPaused: new(false)})
		s.runUntil("the move", 2*time.Minute, func() bool { return !m.partition().Moving() })
	}
}

func TestThrottleLimitsAReplacedReplicaUntilCommitsNeedIt(t *testing.T) {
	for _, level := range []metadata.Consistency{metadata.ConsistencyLeader, metadata.ConsistencyQuorum} {
		s, m, _ := newScenario(t, level, true)
		s.must(s.execute(metadata.ThrottleMoves{BytesPerSecond: new(int64(10))}).Err)
		for range 50 {
			m.writeCommitted()
		}
		s.replaceDisk(3)
		m.writeCommitted()
		s.runFor(10 * time.Second)
		s.require(s.node(3).process.replica(m.id).position.End < m.end()/2, "the copy exceeded the throttle")
		s.node(2).process.kill()
		m.writeCommitted()
	}
}

func TestThrottledCopyCannotSaveUpItsAllowance(t *testing.T) {
	const rate = 200
	s := newSimulation(t, 1, 4, false)
	m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
	m.setRetention("-1")
	for range 40 {
		m.writeCommitted()
	}
	s.must(s.execute(metadata.ThrottleMoves{BytesPerSecond: new(int64(rate))}).Err)
	s.runFor(time.Minute)
	m.reassign(1, 2, 4)
	s.runFor(10 * time.Second)
	copied := m.leader().manager.CopiedBytes()
	s.require(copied > 5*rate && copied < 15*rate, fmt.Sprint(copied, " bytes were copied in 10 s at ", rate, " B/s"))
}

func TestNewThrottleDoesNotChargeForEarlierCopies(t *testing.T) {
	s := newSimulation(t, 1, 4, false)
	m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
	m.setRetention("-1")
	for range 100 {
		m.writeCommitted()
	}
	leader := m.leader().manager
	s.require(leader.CopiedBytes() == 0, "ordinary replication counts as a copy")
	m.reassign(1, 2, 4)
	s.runUntil("half of the copy", time.Second, func() bool { return leader.CopiedBytes() > 5000 })
	s.must(s.execute(metadata.ThrottleMoves{BytesPerSecond: new(int64(500))}).Err)
	m.leader().applyImage(s.image)
	before := leader.CopiedBytes()
	s.runUntil("the copy to continue", time.Second, func() bool { return leader.CopiedBytes() > before })
}

// newRefillScenario returns a shard whose broker 3 has a new disk, and needs minutes to copy the log at the throttle.
func newRefillScenario(t *testing.T, level metadata.Consistency, replicas int) (*simulation, *logModel) {
	s := newSimulation(t, 1, replicas, false)
	m := s.createTopic(level, replicas, true)
	m.setRetention("-1")
	s.must(s.execute(metadata.ThrottleMoves{BytesPerSecond: new(int64(10))}).Err)
	for range 50 {
		m.writeCommitted()
	}
	s.converge()
	s.replaceDisk(3)
	s.runFor(5 * time.Second)
	s.require(!m.isRefilled(), "the copy exceeded the throttle")
	return s, m
}

func (m *logModel) isRefilled() bool {
	return m.sim.node(3).process.replica(m.id).position.End == m.end()
}

func TestReplacedReplicaIsThrottledOnlyWhileWritesCanDoWithoutIt(t *testing.T) {
	const leader, quorum = metadata.ConsistencyLeader, metadata.ConsistencyQuorum
	for _, c := range []struct {
		level     metadata.Consistency
		replicas  int
		minInSync string
		stop2     bool
		throttled bool
	}{
		{leader, 3, "1", true, true},
		{leader, 3, "2", true, false},
		{quorum, 3, "1", true, false},
		{quorum, 3, "2", false, true},
		{quorum, 3, "3", false, false},
		{quorum, 5, "1", true, true},
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			s, m := newRefillScenario(t, c.level, c.replicas)
			s.must(s.execute(metadata.SetTopicConfigs{Topics: []metadata.TopicConfigChange{{
				Topic:   metadata.TopicRef{ID: m.id.Topic},
				Changes: []kafkaconfig.ConfigChange{{Name: "min.insync.replicas", Value: c.minInSync}},
			}}}).Items[0].Err)
			if c.stop2 {
				s.node(2).process.kill()
			}
			s.runFor(10 * time.Second)
			s.require(c.throttled || m.isRefilled(), "writes wait for a throttled copy")
			s.require(!c.throttled || !m.isRefilled(), "a copy that no write needs exceeded the throttle")
		})
	}
}

func TestReplacedReplicasDoNotThrottleEachOtherIfWritesNeedOne(t *testing.T) {
	s, m := newRefillScenario(t, metadata.ConsistencyQuorum, 5)
	s.models = nil // they require a majority of the copies
	s.replaceDisk(4)
	s.runFor(5 * time.Second)
	s.node(5).process.kill()
	s.runUntil("a third complete replica", 5*time.Second, func() bool {
		return m.isRefilled() || s.node(4).process.replica(m.id).position.End == m.end()
	})
}

func TestPausingTheMovesDoesNotStopTheCopyToAReplacedReplica(t *testing.T) {
	s, m := newRefillScenario(t, metadata.ConsistencyQuorum, 3)
	s.must(s.execute(metadata.ThrottleMoves{BytesPerSecond: new(int64(1 << 20)), CopiesPaused: new(true)}).Err)
	s.runUntil("the third copy", 5*time.Second, m.isRefilled)
}

func TestFollowerThatWasMerelyAbsentIsNotThrottled(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	s.must(s.execute(metadata.ThrottleMoves{BytesPerSecond: new(int64(10))}).Err)
	s.isolateOnly(3)
	for range 20 {
		m.writeCommitted()
	}
	s.runFor(5 * time.Second)
	clear(s.network.cut)
	s.runUntil("the catch-up", 5*time.Second, m.isRefilled)
}

func TestLiftingTheThrottleForgivesTheOverdraft(t *testing.T) {
	s, m := newRefillScenario(t, metadata.ConsistencyQuorum, 3)
	s.must(s.execute(metadata.ThrottleMoves{BytesPerSecond: new(int64(0))}).Err)
	s.runUntil("the unthrottled copy", 2*time.Second, m.isRefilled)
}

func TestReplacedReplicaThatIsInSyncIsNoLongerThrottled(t *testing.T) {
	s, m := newRefillScenario(t, metadata.ConsistencyQuorum, 3)
	m.leader().proposing = true // so that the metadata still lists it as replaced
	s.must(s.execute(metadata.ThrottleMoves{BytesPerSecond: new(int64(0))}).Err)
	s.runFor(5 * time.Second)
	s.must(s.execute(metadata.ThrottleMoves{BytesPerSecond: new(int64(10))}).Err)
	for range 20 {
		m.writeCommitted()
	}
	s.runUntil("the new records on the replaced replica", time.Second, m.isRefilled)
}
