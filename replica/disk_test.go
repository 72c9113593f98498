package replica

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// newKeyScenario returns a compacted log with one key that all replicas have synced, and a function that deletes the
// key and keeps writing until the tombstone has long expired.
func newKeyScenario(t *testing.T) (s *simulation, deleteKey func()) {
	s = newSimulation(t, 1, 3, true)
	s.createTopic(metadata.ConsistencyQuorum, 3, true)
	s.converge()
	m := s.models[ids.QueueLog]
	put := func(value string) {
		_, err := m.append(m.leader(), m.term(m.leader()), []simRecord{{key: "key", value: value}}, nil)
		s.must(err)
	}
	put("value")
	s.converge()
	return s, func() {
		put("")
		for range 100 {
			m.write()
			s.runFor(200 * time.Millisecond)
		}
	}
}

func TestTombstonesAreKeptForAnAbsentFollower(t *testing.T) {
	s, deleteKey := newKeyScenario(t)
	s.isolateOnly(3)
	deleteKey()
	s.heal()
	s.converge()
	s.require(s.node(3).process.manager.Stats().Resets == 0, "PurgeFloor: the follower had to discard its log")
}

func TestFollowerThatLostAPurgedTombstoneIsReset(t *testing.T) {
	s, deleteKey := newKeyScenario(t)
	n := s.node(3)
	outdated := n.disk.ProcessKillImage()
	deleteKey()
	n.process.kill()
	n.disk = outdated
	n.start(loseUnsynced)
	s.converge()
	s.require(n.process.manager.Stats().Resets > 0, "the follower was not reset")
}

func TestLeaderWithAFailedSyncAcknowledgesNothing(t *testing.T) {
	s := newSimulation(t, 1, 3, true)
	m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
	s.converge()
	term, end := m.term(m.leader()), m.write()
	result := outcome(term.Await, end, Committed)
	term.r.OnDurable(0, syscall.EIO)
	s.runUntil("both followers to store the records", time.Second, func() bool {
		return term.r.shard.countFollowers(func(l *link) bool { return term.r.matchOf(l) == end }) == 2
	})
	s.wantError(*result, ErrStopped)
	s.require(term.ReadLimit() == 0, "the leader committed records that it has not synced")
}

func TestCommitNeedsOneFollowerThatCanWrite(t *testing.T) {
	s, m := newManualScenario(t)
	full := vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpWrite }, Err: syscall.ENOSPC}
	s.node(2).process.fs.Add(full)
	m.writeCommitted()
	s.node(3).process.fs.Add(full)
	result := outcome(m.term(m.leader()).Await, m.write(), Committed)
	s.runFor(5 * time.Second)
	s.wantError(*result, errPending)
	s.node(2).process.fs.Clear()
	s.runFor(5 * time.Second)
	s.wantError(*result, nil)
}

// exhaustDisks fills the brokers' disks, including the reserve.
func (s *simulation) exhaustDisks(brokers ...ids.BrokerID) {
	for _, b := range brokers {
		p := s.node(b).process
		p.fs.Add(vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpWrite }, Err: syscall.ENOSPC})
		p.manager.SetHealth(DiskFailing)
	}
}

func (s *simulation) freeDisks() {
	for _, n := range s.nodes {
		n.process.fs.Clear()
		n.process.manager.SetHealth(Healthy)
	}
}

func TestCommittedRecordsAreServedIfNoReplicaCanStoreTheUncommittedTail(t *testing.T) {
	for _, leader := range []ids.BrokerID{1, 2} {
		for _, fate := range []diskFate{keepDisk, loseUnsynced} {
			s, m := newManualScenario(t)
			committed := m.end()
			s.exhaustDisks(2, 3)
			end := m.write()
			s.exhaustDisks(1)
			s.runFor(time.Second)
			for _, n := range s.nodes {
				// The commit offset must be durable. Without it, any of the records may have been committed.
				j := n.process.shared.Journal
				s.must(errors.Join(n.process.logs[m.id].Sync(), j.WriteMarks(), j.SetCommit(m.id, committed)))
				n.process.kill()
			}
			for _, n := range s.nodes {
				n.start(fate)
			}
			s.exhaustDisks(1, 2, 3)
			change := m.proposal(leader)
			change.Changes[0].NewTerm, change.Changes[0].Recovering = true, m.partition().Recovering()
			s.must(s.execute(change).Items[0].Err)
			s.runUntil("a term", 10*time.Second, func() bool { return m.term(m.leader()) != nil })
			s.require(m.term(m.leader()).ReadLimit() == committed, "the term has the wrong high watermark")

			s.freeDisks()
			s.runUntil("the commit of the tail", 5*time.Second, func() bool { return m.end() == end })
		}
	}
}

func TestLeaderOnFullDisksDoesNotServeIfItMayHideACommit(t *testing.T) {
	s, m := newManualScenario(t)
	s.exhaustDisks(3)
	m.writeCommitted()
	s.node(1).process.kill() // before broker 2 learns of the commit
	m.failOver(2)
	s.runFor(5 * time.Second)
	s.require(m.term(m.leader()) == nil, "a term started below a committed offset")
	s.require(m.leader().replica(m.id).shard.reason() == ReasonDiskFailing, "the status does not name the cause")
	s.freeDisks()
	m.writeCommitted()
}

func TestCommittedRecordsAreServedIfOneFollowerIsFullAndTheOtherIsDown(t *testing.T) {
	s, m := newManualScenario(t)
	s.exhaustDisks(3)
	m.writeCommitted()
	s.runFor(time.Second) // broker 2 learns of the commit
	s.node(1).process.kill()
	m.failOver(2)
	s.runUntil("a term", 5*time.Second, func() bool { return m.term(m.leader()) != nil })
}

func TestOpenTransactionDoesNotStopANewLeaderOnFullDisks(t *testing.T) {
	s, m := newManualScenario(t)
	start, by := m.end(), &recordbatch.Producer{ID: 100}
	_, err := m.append(m.leader(), m.term(m.leader()), []simRecord{{key: "k", transaction: by.ID}}, by)
	s.must(err)
	s.converge()
	s.exhaustDisks(2, 3)
	m.write()
	s.exhaustDisks(1)
	s.runFor(time.Second)
	change := m.proposal(1)
	change.Changes[0].NewTerm = true
	s.must(s.execute(change).Items[0].Err)
	m.leader().applyImage(s.image)
	s.runUntil("a term", 5*time.Second, func() bool { return m.term(m.leader()) != nil })
	s.require(m.term(m.leader()).Bounds().LastStable == start, "the term has the wrong last stable offset")
}

func TestCommittedRecordsSurviveAPowerLossOnAllNodes(t *testing.T) {
	s := newSimulation(t, 1, 3, true)
	s.createTopic(metadata.ConsistencyQuorum, 3, true)
	s.createTopic(metadata.ConsistencyLeader, 3, false)
	for range 3 {
		for _, m := range s.models {
			m.writeCommitted()
			m.write()
		}
		for _, n := range s.nodes {
			n.process.kill()
		}
		for _, n := range s.nodes {
			n.start(loseUnsynced)
		}
		s.converge()
	}
}

// directories returns the names of the directories that the topic has on broker b.
func (m *logModel) directories(b ids.BrokerID) (names []string) {
	entries, err := m.sim.node(b).disk.ReadDir("data/shards/" + m.id.Topic.String())
	m.sim.must(err)
	for _, e := range entries {
		names = append(names, e.Name)
	}
	return names
}

// removeReplica takes b out of the replica set. Only b applies the change.
func (m *logModel) removeReplica(b ids.BrokerID) {
	s, rest := m.sim, metadata.Subtract(m.partition().Replicas, []ids.BrokerID{b})
	m.reassign(rest...)
	change := m.proposal(m.partition().Leader)
	change.Changes[0].Replicas = rest
	s.must(s.execute(change).Items[0].Err)
	s.node(b).process.applyImage(s.image)
}

// markRecovering stores b's request for a rebuild. Only b applies the change.
func (m *logModel) markRecovering(b ids.BrokerID) {
	s := m.sim
	s.must(s.execute(metadata.ReportLostReplicas{Broker: b, Shards: []ids.ShardID{m.id}}).Items[0].Err)
	s.node(b).process.applyImage(s.image)
}

// announceNextEpoch tells b, before its metadata does, that the leader has entered the next epoch.
func (m *logModel) announceNextEpoch(b ids.BrokerID) {
	p, leader := m.sim.node(b).process, m.partition().Leader
	p.receive(leader, &Message{Type: MsgProbe, Shard: m.id, Epoch: p.replica(m.id).shard.epoch + 1, Leader: leader})
}

// announced returns the MsgState that follower b has for its leader, which must be its only pending message.
func (m *logModel) announced(b ids.BrokerID) Message {
	m.sim.t.Helper()
	p := m.sim.node(b).process
	messages := p.pull(p.replica(m.id).shard.leader)
	m.sim.require(len(messages) == 1 && messages[0].Type == MsgState, "the follower does not announce its state")
	return messages[0]
}

// duringAppend replicates a new record to b, and calls f with the message while b is writing the record.
func (e elections) duringAppend(b ids.BrokerID, f func(*Message)) {
	s, p, called := e.sim, e.sim.node(b).process, false
	e.writeOne()
	for _, msg := range e.leader().pull(b) {
		p.disk.SetHook(func(op vfstest.Op) {
			if op.Kind == vfstest.OpWrite && strings.HasSuffix(op.Path, ".log") && !called {
				called = true
				f(&msg)
			}
		})
		p.receive(e.leader().broker, &msg)
		msg.Transfer.Release()
	}
	p.disk.SetHook(nil)
	s.require(called, "the follower wrote nothing")
}

// newLearnerScenario returns a shard with the given number of replicas, and the process of a learner that has all
// records. The learner does not become a member, because the leader's proposals are lost.
func newLearnerScenario(t *testing.T, replicas int) (*simulation, *logModel, *simProcess) {
	s := newSimulation(t, 1, replicas+1, false)
	s.monitorPaused = true
	m, learner := s.createTopic(metadata.ConsistencyLeader, replicas, true), s.nodes[replicas].process
	m.writeCommitted()
	m.leader().proposing = true
	m.reassign(s.brokers()...)
	s.runFor(2 * time.Second)
	s.require(learner.replica(m.id).highWatermark == m.end(), "the learner has not copied the log")
	s.require(len(m.partition().Replicas) == replicas, "the learner has become a member")
	return s, m, learner
}

func TestDuplicateOfAnAppendInProgressIsIgnored(t *testing.T) {
	e := newElections(t, false)
	p := e.sim.node(2).process
	e.duringAppend(2, func(msg *Message) {
		p.receive(1, msg)
		e.sim.require(!p.manager.RunJob(), "a job overlaps the append")
	})
	state := e.announced(2)
	e.sim.require(state.Logs[ids.RecordLog].End == 2 && state.Health == Healthy, "the record was not stored once")
}

func TestRemovedReplicaIsDeletedOnlyAfterItsAppend(t *testing.T) {
	e := newElections(t, false)
	s, p := e.sim, e.sim.node(3).process
	e.duringAppend(3, func(*Message) {
		e.removeReplica(3)
		s.require(!p.manager.RunJob(), "a job overlaps the append")
	})
	p.manager.RunJob()
	s.require(len(e.directories(3)) == 0, "the files remain")
}

func TestRemovedReplicaIsDeletedInsteadOfTruncated(t *testing.T) {
	e, _ := newPendingTruncation(t)
	e.removeReplica(1)
	e.sim.node(1).process.manager.RunJob()
	e.sim.require(len(e.directories(1)) == 0, "the files remain")
}

func TestReplicaThatIsRemovedWhileItLoadsIsDeleted(t *testing.T) {
	e := newElections(t, false)
	s := e.sim
	s.restart(3, keepDisk)
	p, lastLog := s.node(3).process, simDir(e.id.WithKind(ids.QueueLog))
	p.fs.Add(vfstest.Rule{Match: func(op vfstest.Op) bool {
		if op.Path == lastLog && p.replica(e.id) != nil {
			e.removeReplica(3)
		}
		return false
	}})
	p.manager.RunJob()
	s.require(p.replica(e.id) == nil && p.logs[e.id] != nil, "the replica was not removed after its log had opened")
	p.manager.RunJob()
	s.require(len(e.directories(3)) == 0, "the files remain")
}

// Such a write could create the journal entry of the deleted log again.
func TestPendingWritesOfADeletedTopicAreDropped(t *testing.T) {
	for name, prepare := range map[string]func(elections){
		"marker": func(e elections) { e.elect(1, 2); e.exchange(2) },
		"start offset": func(e elections) {
			e.sim.must(e.planExpiry().Issue(expireAll))
			e.writeOne()
			e.exchange(2)
		},
	} {
		for _, deleted := range []bool{false, true} {
			e := newElections(t, false)
			prepare(e)
			p := e.sim.node(2).process
			before := p.shared.Journal.Get(e.id)
			if deleted {
				e.deleteTopic(p)
			}
			p.manager.RunJob()
			after := p.shared.Journal.Get(e.id)
			if written := after.Marker != before.Marker || after.Start != before.Start; written == deleted {
				t.Errorf("%s, topic deleted %t: written %t", name, deleted, written)
			}
		}
	}
}

func TestFailedJobIsRetriedAfterABackoff(t *testing.T) {
	for name, c := range map[string]struct {
		start func(elections) // makes the job due on broker 3
		fails vfstest.OpKind
	}{
		"open":   {func(e elections) { e.sim.restart(3, keepDisk) }, vfstest.OpOpen},
		"delete": {func(e elections) { e.removeReplica(3) }, vfstest.OpRemoveAll},
		"remove the files from before a rebuild": {func(e elections) {
			e.sim.restart(3, keepDisk)
			n := e.sim.node(3)
			e.sim.must(n.disk.MkdirAll(simDir(e.id)+".discarded", 0o700))
			n.process.manager.RunJob()
		}, vfstest.OpRemoveAll},
	} {
		t.Run(name, func(t *testing.T) {
			e := newElections(t, false)
			c.start(e)
			s, p := e.sim, e.sim.node(3).process
			p.fs.Add(vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == c.fails }, Err: syscall.EMFILE})
			s.require(p.manager.RunJob() && len(p.fs.Fired()) > 0, "the job did not fail")
			p.fs.Clear()
			for range backoffTicks {
				s.require(!p.manager.RunJob(), "the job was repeated during the backoff")
				p.manager.Tick()
			}
			s.require(p.manager.RunJob(), "the job was not repeated")
		})
	}
}

func TestUnreplicatedLogIsOpenedOnDemandUnlessItIsTiered(t *testing.T) {
	for _, tiered := range []bool{false, true} {
		s := newSimulation(t, 1, 1, false)
		m := s.createTopic(metadata.ConsistencyLeader, 1, true)
		m.writeCommitted()
		if tiered {
			m.startTiering()
		}
		s.restart(1, keepDisk)
		s.runFor(time.Second)
		if open := m.leader().logs[m.id] != nil; open != tiered {
			t.Errorf("tiered %t: open %t", tiered, open)
		}
	}
}

func TestFilesFromBeforeARebuildAreKeptUntilItIsComplete(t *testing.T) {
	s, m := newRebuildScenario(t)
	s.runFor(time.Second)
	s.require(slices.Contains(m.directories(2), "0.discarded"), "the old files are gone before the copy is complete")
	s.heal()
	s.converge()
	s.require(slices.Equal(m.directories(2), []string{"0"}), fmt.Sprint("the directories are ", m.directories(2)))
}

func TestFilesFromBeforeARebuildOutlastTheRemovalByAbandon(t *testing.T) {
	s, m := newRebuildScenario(t)
	s.models = nil // they would report the loss
	s.node(1).process.kill()
	s.isolate(2, 1, 3, ids.NoBroker)
	s.runFor(10 * time.Second)
	s.must(s.execute(metadata.AbandonShard{Topic: m.id.Topic}).Err)
	p := s.node(2).process
	p.applyImage(s.image)
	p.manager.RunJob()
	dirs := m.directories(2)
	s.require(len(dirs) == 1 && strings.HasPrefix(dirs[0], "0.lost-"), fmt.Sprint("the directories are ", dirs))
}

func TestDiscardOfAReplicaWithAMissingLogSetsItsOtherLogAside(t *testing.T) {
	s, m := newRepairScenario(t)
	queue := s.models[ids.QueueLog]
	queue.writeCommitted()
	s.converge()
	s.models, s.monitorPaused = nil, true
	s.isolate(3, ids.NoBroker) // the test delivers the requests and their results
	m.loseLog(3)
	s.runFor(time.Second)
	missing := []metadata.MissingLog{{Shard: m.id, Epoch: m.partition().Epoch}}
	s.must(s.execute(metadata.ReportMissingLogs{Broker: 3, Logs: missing}).Items[0].Err)
	p := s.node(3).process
	p.manager.MarkDamaged(queue.id)
	s.runUntil("the leader's report", 10*time.Second, func() bool { return !m.partition().RemembersDirectory(3) })
	m.markRecovering(3)
	p.manager.ConfirmMissing(m.id)
	p.manager.Discard(m.id)
	s.isolateOnly(3) // so that the rebuild does not finish
	s.runFor(3 * time.Second)
	s.require(log.HasSetAside(p.LogOptions(queue.id)), "the other log was deleted")
}

func TestOfflineShardLeavesTheWorkersIdle(t *testing.T) {
	s, _, _, _ := newLossScenario(t)
	s.require(!s.node(3).process.manager.RunJob(), "the shard has a job")
}

// A leader that lacks space to start its term passes the leadership on in turn, because its successor may lack it too.
// Any other leader with a failing disk chooses the preferred replica.
func TestSuccessorOfALeaderWithAFailingDisk(t *testing.T) {
	failFetch := func(cause error) func(elections) {
		return func(e elections) {
			e.writeOne()
			e.replicate(3)
			e.sim.node(2).process.fs.Add(vfstest.Rule{
				Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpWrite }, Err: cause,
			})
			e.leader().pull(2) // the record is lost on its way to broker 2
			e.sim.must(e.sim.execute(e.proposal(2)).Items[0].Err)
			for _, n := range e.sim.nodes {
				n.process.applyImage(e.sim.image)
			}
		}
	}
	for name, c := range map[string]struct {
		fail func(elections) // makes broker 2 a leader with a failing disk
		want ids.BrokerID
	}{
		"full during the fence":   {failFetch(syscall.ENOSPC), 3},
		"broken during the fence": {failFetch(syscall.EIO), 1},
		"full during the term": {func(e elections) {
			e.failOver(2)
			e.writeCommitted()
			e.sim.runFor(time.Second)
			beforeAdvanceStart(e.on(2), func() error { return syscall.ENOSPC })
			e.sim.wantError(e.planExpiry().Issue(expireAll), syscall.ENOSPC)
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			e := newElections(t, false)
			c.fail(e)
			e.sim.runUntil("a handover", time.Second, func() bool { return e.partition().Leader != 2 })
			if got := e.partition().Leader; got != c.want {
				t.Errorf("the successor is broker %d, want %d", got, c.want)
			}
		})
	}
}

func TestFollowerAnnouncesItsHealthAtOnce(t *testing.T) {
	failAppend := func(e elections, p *simProcess) {
		e.sim.exhaustDisks(p.broker)
		p.manager.SetHealth(Healthy) // the node has not noticed yet
		e.writeOne()
		deliver(e.leader(), p)
	}
	for name, c := range map[string]struct {
		change func(elections, *simProcess)
		want   Health
	}{
		"damage":        {func(e elections, p *simProcess) { p.manager.MarkDamaged(e.id) }, Lost},
		"failed sync":   {func(e elections, p *simProcess) { p.replica(e.id).OnDurable(0, syscall.EIO) }, DiskFailing},
		"failed append": {failAppend, DiskFailing},
		"end of the backoff": {func(e elections, p *simProcess) {
			failAppend(e, p)
			e.announced(p.broker)
			for range backoffTicks {
				p.manager.Tick()
			}
		}, Healthy},
	} {
		t.Run(name, func(t *testing.T) {
			e := newElections(t, false)
			p := e.sim.node(2).process
			p.expireLease() // it then rejects consumers at any health, so only the health changes
			e.announced(2)
			c.change(e, p)
			if got := e.announced(2).Health; got != c.want {
				t.Errorf("health %d, want %d", got, c.want)
			}
		})
	}
}

func TestClosedReplicaIsUnavailable(t *testing.T) {
	e := newElections(t, false)
	e.sim.must(e.on(2).Close(true))
	e.sim.require(e.announced(2).Health == Unavailable, "the replica counts as available")
}

func TestReplicaWithoutFilesIsUnavailable(t *testing.T) {
	s, m := newRepairScenario(t)
	s.isolate(3, ids.NoBroker) // so that it does not start over
	m.loseLog(3)
	s.runFor(time.Second)
	s.require(s.node(3).process.replica(m.id).shard.health() == Unavailable, "the replica counts as available")
}

func TestLeaderWhoseAppendFailsHandsOverAndFollowsAsHealthy(t *testing.T) {
	e := newElections(t, false)
	s, p := e.sim, e.leader()
	p.fs.Add(vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpWrite }, Nth: 1, Err: syscall.EIO})
	_, err := e.append(p, e.term(p), e.newBatch(nil), nil)
	s.wantError(err, log.ErrNothingWritten)
	s.runUntil("a successor", time.Second, func() bool { return e.leader() != p && e.term(e.leader()) != nil })
	s.runFor(time.Second)
	s.require(e.term(e.leader()).InSync() == 3, "the former leader does not count as in sync")
	s.require(e.on(1).shard.health() == Healthy, "the former leader reports a failing disk")
}

func TestDamagedLearnerIsDeletedWithoutARequest(t *testing.T) {
	s, m, p := newLearnerScenario(t, 2)
	p.manager.MarkDamaged(m.id)
	s.require(len(p.manager.Proposals().Lost) == 0, "the learner asks for a rebuild")
	p.manager.RunJob()
	s.require(len(m.directories(p.broker)) == 0, fmt.Sprint("the directories are ", m.directories(p.broker)))
	s.runFor(2 * time.Second)
	s.require(p.replica(m.id).position.End == m.end(), "the learner has not copied the log again")
}

// The broker lists its faults before it reports them, so a report can arrive after the replica's files were deleted.
func TestLateDamageReportDoesNotStopAFormerReplicaFromReturning(t *testing.T) {
	s, m := newManualScenario(t)
	m.reassign(1, 2)
	s.converge()
	s.node(3).process.manager.MarkDamaged(m.id)
	m.reassign(1, 2, 3)
	s.runUntil("the end of the move", 10*time.Second, func() bool { return len(m.partition().Replicas) == 3 })
	s.converge()
}

// In the new epoch, the learner may be a member that commits wait for.
func TestDamagedLearnerWithOutdatedMetadataKeepsItsLog(t *testing.T) {
	s, m, p := newLearnerScenario(t, 1)
	m.announceNextEpoch(p.broker)
	p.manager.MarkDamaged(m.id)
	p.manager.RunJob()
	s.require(slices.Equal(m.directories(p.broker), []string{"0"}), "the log was discarded")
	s.require(len(p.manager.Proposals().Lost) == 0, "a rebuild was requested for an unreplicated shard")
}

func TestWhichDamagedReplicasAskForARebuild(t *testing.T) {
	for name, c := range map[string]struct {
		level             metadata.Consistency
		damaged           ids.BrokerID
		deleted, requests bool
	}{
		"follower":               {level: metadata.ConsistencyLeader, damaged: 3, requests: true},
		"topic deleted":          {level: metadata.ConsistencyLeader, damaged: 3, deleted: true},
		"leader with a majority": {level: metadata.ConsistencyQuorum, damaged: 1, requests: true},
		"leader with a lease":    {level: metadata.ConsistencyLeader, damaged: 1},
	} {
		t.Run(name, func(t *testing.T) {
			s, m, _ := newScenario(t, c.level, true)
			p := s.node(c.damaged).process
			p.manager.MarkDamaged(m.id)
			if c.deleted {
				m.deleteTopic(p)
			}
			if got := slices.Contains(p.manager.Proposals().Lost, m.id); got != c.requests {
				t.Errorf("asks for a rebuild: %t, want %t", got, c.requests)
			}
		})
	}
}

func TestDiscardDropsOnlyADamagedFollowerThatTheControllerKnowsAsRecovering(t *testing.T) {
	damage := func(e elections) { e.sim.node(2).process.manager.MarkDamaged(e.id) }
	report := func(e elections) { e.markRecovering(2) }
	learnOfNextEpoch := func(e elections) { e.announceNextEpoch(2) }
	lead := func(e elections) {
		e.editTopic(func(t *metadata.Topic) {
			p := &t.Partitions[0]
			p.Leader, p.Epoch, p.TermStart = 2, p.Epoch+1, p.Epoch+1
		})
		e.leader().applyImage(e.sim.image)
	}
	for name, c := range map[string]struct {
		steps []func(elections)
		want  string
	}{
		"damaged and recovering": {[]func(elections){damage, report}, "0.discarded"},
		"not damaged":            {[]func(elections){report}, "0"},
		"not recovering":         {[]func(elections){damage}, "0"},
		"outdated metadata":      {[]func(elections){damage, report, learnOfNextEpoch}, "0"},
		"leader":                 {[]func(elections){damage, report, lead}, "0"},
	} {
		t.Run(name, func(t *testing.T) {
			e := newElections(t, false)
			for _, step := range c.steps {
				step(e)
			}
			manager := e.sim.node(2).process.manager
			manager.Discard(e.id)
			manager.RunJob()
			if got := e.directories(2); !slices.Equal(got, []string{c.want}) {
				t.Errorf("the directories are %v, want %s", got, c.want)
			}
		})
	}
}

func TestRestartedLeaderKeepsTombstonesForAnAbsentFollower(t *testing.T) {
	s, deleteKey := newKeyScenario(t)
	m := s.models[ids.QueueLog]
	s.monitorPaused = true
	s.isolateOnly(3)
	s.restart(1, keepDisk)
	m.failOver(1)
	s.runUntil("a term", time.Minute, func() bool { return m.term(m.leader()) != nil })
	deleteKey()
	s.require(m.leader().logs[m.id].PurgedEnd() == 0, "PurgeFloor: a tombstone was purged that a follower lacks")
}

func TestLogThatIsCopiedAfterAPurgeIsNotReset(t *testing.T) {
	s, deleteKey := newKeyScenario(t)
	m := s.models[ids.QueueLog]
	deleteKey()
	s.restart(3, wipeDisk)
	s.require(m.leader().logs[m.id].PurgedEnd() > 0, "no tombstone was purged")
	leader, p := m.leader(), s.node(3).process
	leader.applyImage(s.image)
	leader.manager.SetPeer(3, true)
	p.manager.SetPeer(leader.broker, true)
	for range 100 { // in lockstep, so that the leader chooses each change from the follower's latest state
		deliver(leader, p)
		deliver(p, leader)
	}
	s.require(p.replica(m.id).position == leader.replica(m.id).position, "the copy is incomplete")
	s.require(p.manager.Stats().Resets == 0, "the follower had to start its copy again")
}
