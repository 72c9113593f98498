package replica

import (
	"errors"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/metadata"
)

// newScenario returns a healthy simulation of three nodes with one shard, and the term of its leader, broker 1.
func newScenario(t *testing.T, level metadata.Consistency, byKafka bool) (*simulation, *logModel, *Term) {
	s := newSimulation(t, 1, 3, false)
	m := s.createTopic(level, 3, byKafka)
	s.converge()
	return s, m, m.term(m.leader())
}

var errPending = errors.New("still waiting")

// outcome registers a waiter and returns its result, which is errPending until it is notified.
func outcome(register func(*Waiter) (bool, error), until ids.Offset, level Level) *error {
	result := errPending
	w := &Waiter{Until: until, Level: level, Notify: func(err error) { result = err }}
	if waiting, err := register(w); !waiting {
		result = err
	}
	return &result
}

// write appends a batch on the leader and returns its end offset.
func (m *logModel) write() ids.Offset {
	res, err := m.append(m.leader(), m.term(m.leader()), m.newBatch(nil), nil)
	m.sim.must(err)
	return res.Next
}

func (s *simulation) wantError(got, want error) {
	if !errors.Is(got, want) {
		s.t.Helper()
		s.fail("got %v, want %v", got, want)
	}
}

func TestIdleShardsAreCheap(t *testing.T) {
	testutil.SlowWithRace(t)
	const shards = 2000
	s := newSimulation(t, 1, 3, false)
	s.converge()
	heapBytes := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	before := heapBytes()
	s.must(s.execute(metadata.CreateTopics{Topics: []metadata.NewTopic{{
		ID: ids.TopicID{1}, Tenant: "t", Namespace: "n", Name: "wide", Durable: true, KafkaSemantics: true,
		Partitions: shards, ReplicationFactor: 3,
	}}}).Items[0].Err)
	for _, n := range s.nodes {
		for n.process.applyImage(s.image); n.process.manager.RunJob(); {
		}
	}
	s.converge()
	perReplica := (heapBytes() - before) / (3 * shards)
	t.Logf("%d bytes per replica", perReplica)
	s.require(perReplica < 4<<10, "an idle replica uses more than 4 KiB")
	for _, n := range s.nodes {
		s.require(len(n.process.logs) == 0, "an empty log was opened")
		for _, st := range n.process.manager.Status() {
			s.require(st.Reason == "", "a shard does not serve")
		}
	}
}

func TestShardWithADeadFollowerBecomesIdle(t *testing.T) {
	s, m, term := newScenario(t, metadata.ConsistencyQuorum, true)
	s.node(3).process.kill()
	end := m.write()
	s.runFor(10 * time.Second)
	manager := m.leader().manager
	s.require(manager.ticking.len() == 0 && s.now-s.network.lastSend > 5*time.Second, "the shard is not idle")
	want := []FollowerStatus{{Broker: 2}, {Broker: 3, Lag: int64(end), Reason: ReasonUnreachable}}
	if got := manager.Status()[0].Followers; !slices.Equal(got, want) || term.InSync() != 2 {
		t.Errorf("followers %+v with %d in sync, want %+v with 2", got, term.InSync(), want)
	}
}

func TestAppendsArePipelinedUpToTheWindow(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	m.writeCommitted()
	s.converge()
	manager, sent := m.leader().manager, 0
	for range 50 {
		m.write()
		for _, msg := range manager.Pull(2, Live, 0, nil) {
			sent += msg.payloadBytes()
			msg.Transfer.Release()
		}
	}
	if sent/manager.opts.TransferBytes != windowTransfers {
		t.Errorf("sent %d unacknowledged bytes, want %d transfers", sent, windowTransfers)
	}
	s.converge() // the pulled messages were lost
}

func TestLaggingFollowersDoNotStarveOthersOnTheCatchUpLane(t *testing.T) {
	s, live, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	manager := live.leader().manager
	var behind []*logModel
	for range 5 {
		behind = append(behind, s.createTopic(metadata.ConsistencyQuorum, 3, true))
	}
	s.converge()
	for _, m := range behind {
		manager.shard(m.id).link(2).lag.lagging = true
		for range 20 {
			m.write()
		}
	}
	live.write() // the follower must create the log
	if msgs := manager.Pull(2, CatchUp, 0, nil); len(msgs) != 2 || msgs[0].Shard != live.id {
		t.Errorf("pulled %d messages, want that of the live shard and one other", len(msgs))
	}
}

func TestFollowerKeepsConflictingCommittedRecordsUnlessRecovering(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyLeader, true)
	end := m.write()
	s.converge()
	s.models = nil         // the leader loses its disk, the controller does not notice, and no follower is reachable
	s.monitorPaused = true // a leader that is marked as unreachable would give way
	s.isolateOnly(1)
	s.node(1).process.kill()
	s.node(1).disk = vfstest.NewMem()
	s.node(1).start(keepDisk)
	s.runFor(10 * time.Second)
	s.heal()
	follower := s.node(2).process.replica(m.id)
	reason := func() Reason { return m.leader().manager.Status()[0].Followers[0].Reason }
	s.require(follower.position.End == end && reason() == ReasonDiverged, "the follower did not halt")

	s.must(s.execute(metadata.ReportLostReplicas{Broker: 2, Shards: []ids.ShardID{m.id}}).Items[0].Err)
	s.runFor(5 * time.Second)
	s.require(follower.position.End == 0 && reason() == "", "the recovering follower was not reset")
}

func TestDamagedLeaderIsRebuilt(t *testing.T) {
	for _, level := range []metadata.Consistency{metadata.ConsistencyLeader, metadata.ConsistencyQuorum} {
		s, m, _ := newScenario(t, level, true)
		m.write()
		m.leader().manager.MarkDamaged(m.id)
		s.converge()
		s.require(s.counts["discard"] > 0, "the damaged log was kept")
	}
}

func TestLateDamageReportDoesNotReplaceALeasedLeader(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyLeader, true)
	res := s.execute(metadata.ReportLostReplicas{Broker: 1, Shards: []ids.ShardID{m.id}})
	s.require(res.Items[0].Err != nil && m.partition().Leader == 1, "the shard has two leaders")
}

func TestLeaderStreamFailsOverOnlyWhenIdle(t *testing.T) {
	for idle, failsOver := range map[time.Duration]bool{200 * time.Millisecond: false, 3 * time.Second: true} {
		s, m, _ := newScenario(t, metadata.ConsistencyLeader, false)
		m.write()
		s.runFor(idle)
		m.leader().kill()
		s.runFor(10 * time.Second)
		if leader := m.partition().Leader; (leader != 1) != failsOver {
			t.Errorf("idle for %v: the leader is %d", idle, leader)
		}
	}
}
