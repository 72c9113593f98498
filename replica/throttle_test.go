package replica

import (
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/cluster"
)

func TestThrottleLimitsOnlyLearners(t *testing.T) {
	const rate = 100
	for _, cmd := range []cluster.Command{
		cluster.ThrottleMoves{BytesPerSecond: new(int64(rate))},
		cluster.ThrottleMoves{CopiesPaused: new(true)},
		cluster.ThrottleNode{Broker: 1, SendRate: new(int64(rate))},
		cluster.ThrottleNode{Broker: 4, ReceiveRate: new(int64(rate))},
	} {
		s := newSimulation(t, 1, 4, false)
		s.must(s.execute(cluster.FinalizeMetadataVersion{Version: cluster.MetadataLatest}).Err)
		m := s.createTopic(cluster.ConsistencyQuorum, 3, true)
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
		s.execute(cluster.ThrottleMoves{CopiesPaused: new(false)})
		s.runUntil("the move", 2*time.Minute, func() bool { return !m.partition().Moving() })
	}
}
