package replica

import (
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/metadata"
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
