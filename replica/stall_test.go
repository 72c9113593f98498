package replica

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/metadata"
)

func TestLeaderWhoseRecordsAreDroppedGivesWayAndBacksOff(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	m.writeCommitted()
	s.dropRecordsFrom(1)
	failures := 0
	for end := s.now + 5*time.Minute; s.now < end; s.runFor(time.Second) {
		if m.leader().broker != 1 {
			continue
		}
		failures++
		if m.term(m.leader()) != nil {
			m.write() // the successor must not wait for these records
		}
		s.runUntil("a successor", 10*time.Second, func() bool {
			return m.leader().broker != 1 && m.term(m.leader()) != nil
		})
		m.writeCommitted()
	}
	s.require(failures <= 4, "the leadership keeps returning to the faulty node")
	s.heal()
	s.converge()
}

func TestLeadershipReturnsAlthoughTheEndOfTheFailbackDelayIsNotDelivered(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	preferred := s.node(1).process.manager
	preferred.SetHealth(DiskFailing)
	preferred.DelayFailback()
	s.runUntil("a successor", 5*time.Second, func() bool { return m.leader().broker != 1 })
	preferred.SetHealth(Healthy)
	s.runUntil("the last tick", time.Minute, func() bool { return preferred.FailbackDelay() == TickInterval })
	s.network.cut[route{1, m.leader().broker}] = true
	s.runFor(3 * TickInterval) // too short for the failure detector
	clear(s.network.cut)
	s.runUntil("the failback", 5*time.Second, func() bool { return m.leader().broker == 1 })
}

func TestLeaderWaitsForALargeMessageUntilItsConnectionIsLost(t *testing.T) {
	s, m, term := newScenario(t, metadata.ConsistencyQuorum, true)
	m.writeCommitted()
	leader := m.leader().manager
	s.dropRecordsFrom(1)
	m.write()
	for _, follower := range []ids.BrokerID{2, 3} {
		leader.peer(follower).carry(leader.now.Load(), 1<<20) // as if the write were that large
	}
	s.runFor(15 * time.Second)
	s.require(term.Ended() == nil, "the leader gave way while a slow link could still deliver")

	for _, follower := range []ids.BrokerID{2, 3} {
		leader.SetPeer(follower, false)
		leader.SetConnections(follower, 1)
		leader.SetPeer(follower, true)
	}
	s.runUntil("a successor", time.Second, func() bool { return m.leader().broker != 1 })
}

func TestLeaderStaysIfItsRecordsReachOneFollower(t *testing.T) {
	s, m, term := newScenario(t, metadata.ConsistencyQuorum, true)
	s.network.narrow[route{1, 2}] = true
	m.writeCommitted()
	s.runFor(20 * time.Second)
	s.require(term.Ended() == nil, "the leader gave way")
}

func TestLeasedLeaderThatOnlyTheControllerReachesGivesWay(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyLeader, true)
	m.writeCommitted()
	s.isolate(1, 2, 3)
	m.write()
	s.runUntil("a successor", 5*time.Second, func() bool { return m.leader().broker != 1 })
	m.writeCommitted()
	s.heal()
	s.converge()
}

func TestMoveIsReportedWhileItIsStalled(t *testing.T) {
	s := newSimulation(t, 1, 4, false)
	m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
	m.writeCommitted()
	stalled := func() bool { return m.leader().manager.Status()[0].MoveStalled }
	s.isolate(1, 4)
	m.reassign(1, 2, 4)
	s.runFor(5 * time.Second)
	s.require(!stalled(), "the move was reported too early")
	s.runUntil("the report", 10*time.Second, stalled)
	s.heal()
	s.converge()
	s.require(!stalled(), "the finished move is still reported")
}

func TestCancelledMoveIsNoLongerReportedAsStalled(t *testing.T) {
	for _, replicas := range []int{1, 3} {
		s := newSimulation(t, 1, 4, false)
		m := s.createTopic(metadata.ConsistencyQuorum, replicas, true)
		m.writeCommitted()
		stalled := func() bool { return m.leader().manager.Status()[0].MoveStalled }
		original := m.partition().Replicas
		s.isolate(1, 4)
		m.reassign(append(slices.Clone(original), 4)...)
		s.runUntil("the report", 15*time.Second, stalled)
		s.runFor(5 * time.Second) // the stall lasts, and nothing else happens on the shard
		m.reassign(original...)
		s.runFor(time.Second)
		s.require(!m.partition().Moving(), "the move was not cancelled")
		s.require(!stalled(), "the health check still fails because of the cancelled move")
	}
}

func TestFullLeaderKeepsAMovingShardUntilAllMembersHaveResponded(t *testing.T) {
	s := newSimulation(t, 1, 6, false)
	m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
	m.writeCommitted()
	s.converge()
	s.exhaustDisks(2, 3)
	m.write()
	s.runFor(100 * time.Millisecond)
	s.exhaustDisks(1)
	s.runFor(3 * time.Second)
	target := []ids.BrokerID{4, 5, 6}
	m.reassign(target...)
	s.runUntil("the first step", 5*time.Second, func() bool { return len(m.partition().Replicas) > 3 })
	for _, b := range []ids.BrokerID{2, 3} {
		s.node(b).process.pausedUntil = s.now + 500*time.Millisecond
	}
	s.runUntil("the move", 20*time.Second, func() bool { return slices.Equal(m.partition().Replicas, target) })
	m.writeCommitted()
}

func TestNewLeaderMovesOffFullDisksThatCannotStoreItsInheritedRecords(t *testing.T) {
	for _, target := range [][]ids.BrokerID{{4, 5, 6}, {4, 5, 3}, {4, 2, 3}} {
		s := newSimulation(t, 1, 6, false)
		m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
		m.writeCommitted()
		s.converge()
		s.exhaustDisks(2, 3)
		end := m.write()
		s.exhaustDisks(1)
		s.runFor(time.Second)
		change := m.proposal(1)
		change.Changes[0].NewTerm = true
		s.must(s.execute(change).Items[0].Err)
		s.runFor(3 * time.Second)
		m.reassign(target...)
		if !slices.Contains(target, 5) {
			s.runFor(20 * time.Second)
			s.require(len(m.partition().Replicas) == 4, "a majority of the new set may lack a committed record")
			s.freeDisks()
		}
		s.runUntil("the move", 20*time.Second, func() bool { return slices.Equal(m.partition().Replicas, target) })
		s.runUntil("the commit of the tail", 5*time.Second, func() bool { return m.end() == end })
	}
}

func TestMoveOffFullDisksKeepsWhatTheQueueLogHasCommitted(t *testing.T) {
	s := newSimulation(t, 1, 4, false)
	m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
	queue := s.models[ids.QueueLog]
	m.writeCommitted()
	s.converge()
	exhaust := func(b ids.BrokerID, kind ids.LogKind) {
		s.node(b).process.fs.Add(vfstest.Rule{Err: syscall.ENOSPC, Match: func(op vfstest.Op) bool {
			return op.Kind == vfstest.OpWrite && strings.HasPrefix(op.Path, simDir(m.id.WithKind(kind))+"/")
		}})
	}
	exhaust(2, ids.RecordLog)
	exhaust(4, ids.QueueLog)
	s.exhaustDisks(3)
	m.write()
	change := m.proposal(1)
	change.Changes[0].NewTerm = true
	s.must(s.execute(change).Items[0].Err)
	s.runFor(3 * time.Second)
	queue.writeCommitted() // on brokers 1 and 2
	m.reassign(1, 3, 4)
	s.runFor(10 * time.Second)
	s.require(slices.Contains(m.partition().Replicas, 2), "only the leader has a committed record")
}

func TestReplicaMovesOffFullDisks(t *testing.T) {
	for _, level := range []metadata.Consistency{metadata.ConsistencyQuorum, metadata.ConsistencyLeader} {
		for _, target := range [][]ids.BrokerID{{1, 2, 4}, {4, 2, 3}, {2, 3, 4}, {4, 1, 2}} {
			s := newSimulation(t, 1, 4, false)
			m := s.createTopic(level, 3, true)
			m.writeCommitted()
			s.converge()
			for _, b := range []ids.BrokerID{3, 2, 1} {
				if b == 1 {
					m.write() // the followers can never store these records
				}
				s.exhaustDisks(b)
				s.runFor(100 * time.Millisecond)
			}
			s.runFor(3 * time.Second)
			m.reassign(target...)
			s.runUntil("the move", 20*time.Second, func() bool { return slices.Equal(m.partition().Replicas, target) })
			s.freeDisks()
			s.converge()
		}
	}
}

// loseMessages advances the leader's clock by d. All that it sends is lost, but its connections stay up.
func (e elections) loseMessages(d time.Duration) {
	leader := e.leader()
	for range toTicks(d) {
		for _, b := range e.sim.brokers() {
			leader.pull(b)
		}
		leader.manager.Tick()
	}
}

func (e elections) gaveWay() bool { return e.leader().manager.FailbackDelay() > 0 }

// setFollowerHealth changes the health of follower b, and tells the leader.
func (e elections) setFollowerHealth(b ids.BrokerID, h Health) {
	e.sim.node(b).process.manager.SetHealth(h)
	e.give(b, e.partition().Leader, e.take(b, e.partition().Leader)...)
}

// Without this leader, the shard needs both followers.
func TestCutOffLeaderGivesWayOnlyIfTheFollowersCanServeWithoutIt(t *testing.T) {
	for name, fault := range map[string]func(elections){
		"both can":       nil,
		"one is failing": func(e elections) { e.setFollowerHealth(3, Draining) },
		"one is stopping": func(e elections) {
			e.sim.must(e.sim.execute(metadata.StopNode{Broker: 3, Incarnation: e.sim.node(3).incarnation}).Err)
			e.spreadImage()
		},
		"one is recovering": func(e elections) {
			e.markRecovering(3)
			e.spreadImage()
			e.exchange(2)
			e.exchange(3)
		},
		"one is down, and a learner is up": func(e elections) {
			e.reassign(1, 2, 3, 4)
			e.spreadImage()
			e.leader().manager.SetPeer(3, false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			e := newEmptyElections(t, metadata.AllFeatures, metadata.ConsistencyQuorum)
			e.commitOne()
			e.writeOne()
			if fault != nil {
				fault(e)
			}
			e.writeOne()
			e.loseMessages(4 * time.Second)
			e.sim.require(!e.gaveWay(), "a short delay causes a change of leader")
			e.loseMessages(2 * time.Second)
			e.sim.require(fault != nil || e.gaveWay(), "writes stay blocked, although the followers could serve")
			e.sim.require(fault == nil || !e.gaveWay(),
				"the leader gave way to followers that cannot serve without it")
		})
	}
}

func TestLeaderWhoseProbesAreLostGivesWay(t *testing.T) {
	for name, start := range map[string]func(elections){
		"in its fence": func(e elections) { e.appoint(metadata.PartitionChange{Leader: 2}) },
		"after a reconnection": func(e elections) {
			e.leader().manager.SetPeer(2, true)
			e.leader().manager.SetPeer(3, true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			e := newElections(t, false)
			start(e)
			e.tick(toTicks(6 * time.Second))
			e.sim.require(!e.gaveWay(), "a shard that only waits for its turn on the connection changes its leader")
			e.loseMessages(6 * time.Second)
			e.sim.require(e.gaveWay(), "the shard keeps a leader that reaches no follower")
		})
	}
}

func TestLeaderIsNotBlamedForRecordsThatItHasNotSent(t *testing.T) {
	for _, sent := range []bool{false, true} {
		e := newElections(t, false)
		_, err := e.term(e.leader()).Confirm(&Waiter{Notify: func(error) {}})
		e.sim.must(err)
		e.wantSent(1, 2, MsgProbe) // no response arrives
		e.wantSent(1, 3, MsgProbe)
		e.writeOne()
		if sent {
			e.loseMessages(6 * time.Second)
			e.sim.require(e.gaveWay(), "the shard keeps a leader whose records reach no follower")
		} else {
			e.tick(toTicks(6 * time.Second))
			e.sim.require(!e.gaveWay(), "a shard that only waits for its turn on the connection changes its leader")
		}
	}
}

func TestLeaderStaysIfItsFollowersLackNoRecord(t *testing.T) {
	e := newElections(t, false)
	e.writeOne()
	e.exchange(2)
	e.exchange(3)
	e.loseMessages(8 * time.Second) // they carry only the high watermark
	e.sim.require(!e.gaveWay(), "the leader gave way, although no write was waiting")
}

func TestLeaderIsNotBlamedForTheTimeInWhichItsFollowersDisksFailed(t *testing.T) {
	e := newElections(t, false)
	e.writeOne()
	for _, h := range []Health{DiskFailing, Healthy} {
		e.setFollowerHealth(2, h)
		e.setFollowerHealth(3, h)
		e.loseMessages(4 * time.Second)
	}
	e.sim.require(!e.gaveWay(), "the leader gave way before its followers had had time to receive the records")
}

func TestLeaderWaitsForABusySlowLinkOnlyForAMinute(t *testing.T) {
	e := newElections(t, false)
	e.writeOne()
	leader := e.leader().manager
	for range 65 {
		for _, follower := range []ids.BrokerID{2, 3} {
			leader.peer(follower).carry(leader.now.Load(), 1<<20) // for other shards
		}
		e.loseMessages(time.Second)
		if e.gaveWay() {
			return
		}
	}
	t.Error("the traffic of other shards keeps a leader whose records never arrive")
}

func TestLeasedLeaderThatMostBrokersCannotReachStaysWhileAFollowerDoes(t *testing.T) {
	s := newSimulation(t, 1, 7, false)
	m := s.createTopic(metadata.ConsistencyLeader, 3, true)
	m.writeCommitted()
	s.isolate(1, 4, 5, 6, 7)
	s.runFor(5 * time.Second)
	self, _ := s.image.Node(1)
	s.require(self.Unreachable, "the leader is not marked as unreachable")
	s.require(s.node(1).process.manager.FailbackDelay() == 0,
		"the leader gave way, although it replicates its records")
}

// Broker 1 has the longest log, but its records do not reach the new leader, broker 2.
func TestNewLeaderIgnoresAStalledSourceOnlyIfNoCommittedRecordCanBeLost(t *testing.T) {
	// restart starts b again, on the given image of its disk, and opens its log.
	restart := func(e elections, b ids.BrokerID, disk *vfstest.Mem) {
		n := e.sim.node(b)
		e.sim.rollBack(n, func() { n.disk = disk })
		e.reconnect()
		n.process.runJobs()
	}
	commitOn3 := func(e elections) {
		e.writeOne()
		e.replicate(3)
	}
	for name, c := range map[string]struct {
		prepare func(elections)
		wantEnd ids.Offset // 0 if the leader must wait
	}{
		"only uncommitted records are missing": {func(elections) {}, 1},
		"broker 3 has the committed ones":      {commitOn3, 2},
		"the leader has the committed ones": {func(e elections) {
			e.writeOne()
			e.replicate(2)
		}, 2},
		"broker 3 is silent": {func(e elections) { e.sim.node(2).process.manager.SetPeer(3, false) }, 0},
		"broker 3 has lost the committed ones unnoticed": {func(e elections) {
			before := e.sim.node(3).disk.ProcessKillImage()
			commitOn3(e)
			restart(e, 3, before)
		}, 0},
		"the leader has just started": {func(e elections) { restart(e, 2, e.sim.node(2).disk.ProcessKillImage()) }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			e := newElections(t, false)
			e.sim.models = nil
			c.prepare(e)
			e.writeOne()
			e.appoint(metadata.PartitionChange{Leader: 2})
			e.exchange(1)
			for range 80 {
				e.replicate(3)
				e.take(2, 1)
				e.tick(1)
			}
			if c.wantEnd == 0 {
				e.sim.require(e.fencing(), "the leader started without records that may be committed")
			} else {
				e.sim.require(e.serving() && e.on(2).position.End == c.wantEnd,
					"the leader waits for uncommitted records")
			}
		})
	}
}

// A recovering leader cannot tell whether it has lost the records that only the source has.
func TestRecoveringLeaderKeepsWaitingForAStalledSourceThatIsDeclaredDown(t *testing.T) {
	for _, recovering := range [][]ids.BrokerID{nil, {2}} {
		e := newProposalScenario(t, metadata.AllFeatures, metadata.ConsistencyLeader, 2)
		s := e.sim
		s.models = nil
		s.dropRecordsFrom(1)
		e.writeOne()
		e.appoint(metadata.PartitionChange{Leader: 2, Withdrawn: []ids.BrokerID{1}, Recovering: recovering})
		s.expire(1)
		s.runFor(10 * time.Second)
		if recovering == nil {
			s.require(e.serving(), "an intact leader waits for uncommitted records")
			continue
		}
		s.require(e.fencing(), "the leader started without records that may be committed")
		s.heal()
		s.runUntil("the missing record", 10*time.Second, func() bool { return e.on(2).position.End == 2 })
	}
}

func TestPausedMoveIsNotReportedAsStalled(t *testing.T) {
	s := newSimulation(t, 1, 4, false)
	m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
	m.writeCommitted()
	s.must(s.execute(metadata.ThrottleMoves{CopiesPaused: new(true)}).Err)
	m.reassign(1, 2, 4)
	s.runFor(20 * time.Second)
	s.require(m.partition().Moving() && !m.leader().manager.Status()[0].MoveStalled, "a pause fails the health check")
}

func TestNewWritesAndTheCatchUpOfAMemberDoNotHideAStalledMove(t *testing.T) {
	s := newSimulation(t, 1, 4, false)
	m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
	m.writeCommitted()
	m.buildBacklog(3)
	s.setMaxLag(time.Second)
	m.leader().proposing = true // the move cannot take its next step
	m.reassign(1, 2, 4)
	for range 15 {
		m.writeCommitted()
		s.runFor(time.Second)
	}
	s.require(m.leader().manager.Status()[0].MoveStalled, "the health check passes while the move is stuck")
}

func TestNodeThatReachesNoPeerProposesInSmallBatches(t *testing.T) {
	const shards = 20
	for _, up := range []bool{true, false} {
		s := newSimulation(t, 1, 2, false)
		for range shards {
			s.createTopic(metadata.ConsistencyQuorum, 2, true)
		}
		models, manager := s.models, s.node(2).process.manager
		s.models = nil
		s.runFor(time.Second)
		manager.SetPeer(1, up)
		for _, m := range models {
			manager.MarkDamaged(m.id)
		}
		n := len(manager.Proposals().Lost)
		s.require(up || n > 0 && n < shards, "the proposals may be lost with this node's other large packets")
		s.require(!up || n == shards, "a connected node needs several metadata writes for its proposals")
	}
}

func TestFailbackDelayGrowsOnlyIfTheFaultRecursAfterAFailback(t *testing.T) {
	m := NewManager(ManagerOptions{})
	wait := func(d time.Duration) {
		for range toTicks(d) {
			m.Tick()
		}
	}
	wantDelay := func(when string, want time.Duration) {
		t.Helper()
		if got := m.FailbackDelay(); got != want {
			t.Fatalf("%s, the leadership stays away for %v, want %v", when, got, want)
		}
	}
	m.DelayFailback()
	wait(time.Second)
	m.DelayFailback()
	wantDelay("after two shards have given way for one fault", 5*time.Second)

	m.SetHealth(DiskFailing)
	wait(time.Minute)
	m.SetHealth(Healthy)
	wantDelay("when the node is healthy again", 5*time.Second)

	wait(14 * time.Minute)
	m.DelayFailback()
	wantDelay("after the fault has recurred", 20*time.Second)

	wait(16 * time.Minute)
	m.DelayFailback()
	wantDelay("after a quarter of an hour without a fault", 5*time.Second)
}

func TestNewLeaderDoesNotRelyOnAFollowerThatHasGoneSinceItResponded(t *testing.T) {
	s := newSimulation(t, 1, 5, false)
	s.monitorPaused = true
	e := elections{s.createTopic(metadata.ConsistencyQuorum, 5, true)}
	s.converge()
	e.commitOne()
	s.models = nil
	before := s.node(5).disk.ProcessKillImage()
	e.writeOne()
	e.replicate(4)
	e.replicate(5)
	s.rollBack(s.node(5), func() { s.node(5).disk = before })
	e.reconnect()
	s.node(5).process.runJobs()

	e.appoint(metadata.PartitionChange{Leader: 2})
	for _, b := range []ids.BrokerID{1, 3, 4, 5} {
		e.exchange(b)
	}
	e.leader().manager.SetPeer(4, false)
	for range 40 {
		e.take(2, 1)
		e.tick(1)
	}
	s.require(e.fencing(), "the leader started without a record that only brokers 1 and 4 still have")
}

func TestLeasedLeaderThatIsCutOffKeepsTheShardIfOnlyItHasAllRecords(t *testing.T) {
	s, m, term := newScenario(t, metadata.ConsistencyLeader, false)
	m.writeCommitted()
	s.require(len(m.partition().Withdrawn()) == 2, "the followers were not withdrawn")
	s.isolate(1, 2, 3)
	for range 10 {
		m.writeCommitted()
		s.runFor(500 * time.Millisecond)
	}
	s.wantError(term.Ended(), nil)
}

// A node that shuts down is marked as unreachable too.
func TestLeasedLeaderThatShutsDownWithoutFollowersDoesNotBlameItsNetwork(t *testing.T) {
	e := newEmptyElections(t, metadata.AllFeatures, metadata.ConsistencyLeader)
	e.commitOne()
	leader, term := e.leader(), e.awaitTerm()
	e.sim.must(e.sim.execute(metadata.StopNode{Broker: 1, Incarnation: leader.incarnation}).Err)
	e.spreadImage()
	leader.manager.SetPeer(2, false)
	leader.manager.SetPeer(3, false)
	e.sim.require(term.Ended() == nil, "the leader stopped serving in favour of followers that may be down")
}
