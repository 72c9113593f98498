package replica

import (
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func TestMoveDoesNotWaitForAPreferredLeaderThatIsUnavailable(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	m.writeCommitted()
	s.runFor(time.Second)
	m.following(2).SetLoading(true)
	s.runFor(time.Second)
	m.reassign(2, 3)
	s.runFor(2 * time.Second)
	s.require(m.partition().Leader == 1, "the leader did not wait for an available node")
	s.isolate(2, ids.NoBroker) // it stays in sync
	s.runUntil("a handover to the other member", 10*time.Second, func() bool { return m.partition().Leader == 3 })
}
