package replica

import (
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/metadata"
)

func TestLinkChangesLanesOnlyAfterItsMessagesAreAcknowledged(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	leader, follower := m.leader(), s.node(2).process
	pull := func(lane Lane) []Message { return leader.manager.Pull(2, lane, 0, nil) }
	m.write()
	s.require(len(pull(Live)) == 0, "the records for which the follower must create its log are on the live lane")
	first := pull(CatchUp)
	s.require(len(first) == 1, "the first records were not sent")
	m.write()
	s.require(len(leader.pull(2)) == 0, "a message may overtake the first one, or keeps the link on its lane")
	follower.receive(1, &first[0])
	first[0].Transfer.Release()
	deliver(follower, leader)
	second := pull(Live)
	s.require(len(second) == 1 && second[0].Type == MsgAppend, "cached records are not on the live lane")
	second[0].Transfer.Release()
	s.converge()
}

func TestDroppedProbeDoesNotDelayTheChangeOfLanes(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	leader, follower := m.leader(), s.node(2).process
	for _, up := range []bool{false, true} {
		leader.manager.SetPeer(2, up)
		follower.manager.SetPeer(1, up)
	}
	s.require(len(leader.pull(2)) == 1, "no probe was sent") // and dropped, as by a follower without the metadata
	end := m.write()
	for range 3 { // without a tick, so nothing is retried
		deliver(follower, leader)
		deliver(leader, follower)
	}
	s.require(follower.replica(m.id).position.End == end, "the first records wait for a retry")
}

func TestUnavailableFollowerIsProbedOnlyByRetries(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	leader, follower := m.leader(), s.node(2).process
	for _, up := range []bool{false, true} {
		leader.manager.SetPeer(2, up)
		follower.manager.SetPeer(1, up)
	}
	s.require(len(leader.pull(2)) == 1, "no probe was sent")
	state := follower.pull(1)[0] // crosses the probe
	state.Health = Unavailable
	leader.receive(2, &state)
	s.require(len(leader.pull(2)) == 0, "a second probe is in flight")
}

func TestLiveLaneDoesNoIOWhileAFollowerCatchesUp(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	m.writeCommitted()
	s.isolate(1, 2)
	for range 100 { // much more than the tail cache holds
		m.writeCommitted()
	}
	s.runFor(2 * time.Second)
	clear(s.network.cut)
	leader, follower := m.leader(), s.node(2).process
	leader.manager.SetPeer(2, true)
	follower.manager.SetPeer(1, true)
	leader.manager.shard(m.id).link(2).lag = lagTracker{} // leaves the decision to the tail cache
	reads := make([]int64, Lanes)
	for range 200 {
		for lane := range Lanes {
			before := leader.fs.Calls()
			messages := leader.manager.Pull(2, lane, 0, nil)
			reads[lane] += leader.fs.Calls() - before
			for i := range messages {
				follower.receive(1, &messages[i])
				messages[i].Transfer.Release()
			}
		}
		follower.manager.RunJob() // retention may have made a reset necessary
		deliver(follower, leader)
	}
	if reads[Live] > 0 || reads[CatchUp] == 0 || follower.replica(m.id).position.End != m.end() {
		t.Errorf("file operations by lane: %v; the follower is at %v", reads, follower.replica(m.id).position)
	}
}

// The log's lock is held during a write. This test deadlocks if the shard needs that lock meanwhile.
func TestShardRespondsDuringAWriteWithAnOpenTransaction(t *testing.T) {
	s, m, term := newScenario(t, metadata.ConsistencyQuorum, true)
	follower := s.node(2).process
	for follower.logs[m.id] == nil || len(follower.logs[m.id].OpenTransactions()) == 0 {
		m.transact(m.leader(), term)
		s.runFor(time.Second)
	}
	var during []vfstest.OpKind
	follower.disk.SetHook(func(op vfstest.Op) {
		if sh := follower.manager.shard(m.id); sh.disk.write != nil {
			follower.manager.SetPeer(1, true)
			during = append(during, op.Kind)
		}
	})
	m.write()
	s.runUntil("the write", time.Second, func() bool { return slices.Contains(during, vfstest.OpWrite) })
}

func deliver(from, to *simProcess) {
	for _, msg := range from.pull(to.broker) {
		to.receive(from.broker, &msg)
		msg.Transfer.Release()
		for to.manager.RunJob() {
			continue
		}
	}
}

func TestEachShardSendsOnOneConnectionAfterTheirNumberChanges(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	const shards = 8
	for range shards - 1 {
		s.createTopic(metadata.ConsistencyQuorum, 3, true)
	}
	s.converge()
	manager := m.leader().manager
	for _, n := range []int{MaxConnections, 3, 1} {
		manager.SetPeer(2, true) // leaves probes in the previous queues
		manager.SetPeer(2, false)
		manager.SetConnections(2, n)
		manager.SetPeer(2, true)
		probes := 0
		for conn := range n {
			for _, msg := range manager.Pull(2, Live, conn, nil) {
				probes++
				if want := hashShard(msg.Shard).connection(int32(n)); conn != want {
					t.Errorf("%v uses connection %d of %d, want %d", msg.Shard, conn, n, want)
				}
			}
		}
		if probes != shards {
			t.Errorf("%d probes on %d connections, want %d", probes, n, shards)
		}
	}
}

func TestPartitionsOfOneLeaderUseAllConnections(t *testing.T) {
	const connections, each = 8, 8
	for nodes := int32(1); nodes <= 16; nodes++ {
		var counts [connections]int
		for i := range int32(connections * each) {
			counts[hashShard(ids.ShardID{Topic: ids.TopicID{1}, Partition: i * nodes}).connection(connections)]++
		}
		if slices.Min(counts[:]) < each/2 || slices.Max(counts[:]) > each*2 {
			t.Errorf("%d nodes: %v", nodes, counts)
		}
	}
}

// wantOnLane requires that the leader's next message for a follower has the given type and lane.
func (e elections) wantOnLane(follower ids.BrokerID, lane Lane, want MessageType, risk string) {
	e.sim.t.Helper()
	got := e.leader().manager.Pull(follower, lane, 0, nil)
	e.sim.require(len(got) > 0 && got[0].Type == want, risk)
}

func TestFollowerThatTrailsGetsEvenCachedRecordsOnTheCatchUpLane(t *testing.T) {
	e := newElections(t, false)
	e.sim.converge()
	e.writeOne()
	e.wantOnLane(2, Live, MsgAppend, "a commit waits behind other shards' catch-up")
	e.tick(toTicks(800 * time.Millisecond))
	e.take(1, 2)
	e.sim.require(len(e.leader().manager.Pull(3, Live, 0, nil)) == 0,
		"a slow follower may delay other shards' commits")
	e.wantOnLane(3, CatchUp, MsgAppend, "the slow follower gets no records")

	e.leader().manager.SetPeer(3, true)
	e.wantOnLane(3, Live, MsgProbe, "the probe after a reconnection waits behind other shards' catch-up")
}

func TestDivergedFollowerIsTruncatedOnTheCatchUpLane(t *testing.T) {
	e := newElections(t, false)
	e.writeOne()
	e.elect(2, 3)
	e.exchange(1)
	e.sim.require(len(e.leader().manager.Pull(1, Live, 0, nil)) == 0, "disk reads may delay other shards' commits")
	e.wantOnLane(1, CatchUp, MsgTruncate, "the follower is not truncated")
}
