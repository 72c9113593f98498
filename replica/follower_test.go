package replica

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/metadata"
)

// deleteAll commits a record with broker 2, and deletes the leader's whole log.
func (e elections) deleteAll() {
	e.writeOne()
	e.replicate(2)
	e.deletable = e.on(e.leader().broker).position.End
	e.sim.must(e.term(e.leader()).AdvanceStart(e.deletable))
}

// newPendingTruncation returns a shard whose follower, broker 1, has accepted a truncation from broker 2.
func newPendingTruncation(t *testing.T) (_ elections, truncation Message) {
	e := newElections(t, false)
	e.writeOne()
	e.elect(2, 3)
	e.exchange(1)
	truncation = e.wantSent(2, 1, MsgTruncate)[0]
	e.give(2, 1, truncation)
	return e, truncation
}

func TestFollowerDescribesItsLogsToANewLeaderWithoutAProbe(t *testing.T) {
	e := newElections(t, false)
	e.appoint(metadata.PartitionChange{Leader: 2, Lagging: []ids.BrokerID{3}})
	state := e.wantSent(3, 2, MsgState)[0]
	e.sim.require(state.Epoch == e.partition().Epoch && state.Logs[ids.RecordLog].End == 1, "the state is wrong")
}

func TestFollowerSendsNoRecordsInResponseToAProbe(t *testing.T) {
	e := newElections(t, false)
	e.appoint(metadata.PartitionChange{Leader: 2})
	e.give(2, 3, e.wantSent(2, 3, MsgProbe)...)
	e.wantSent(3, 2, MsgState)
}

func TestFollowerReportsItsHealthDuringAChangeWithoutAcknowledgingThat(t *testing.T) {
	e, truncation := newPendingTruncation(t)
	e.sim.node(1).process.manager.SetHealth(Draining)
	state := e.wantSent(1, 2, MsgState)[0]
	e.sim.require(state.Health == Draining && state.Seq < truncation.Seq, "the state during the truncation is wrong")
	e.work(1)
	state = e.wantSent(1, 2, MsgState)[0]
	e.sim.require(state.Seq == truncation.Seq && state.Logs[ids.RecordLog].End == 1, "the state after it is wrong")
}

func TestFollowerRespondsToANewLeaderOnlyAfterTheChangeOfAnEarlierOne(t *testing.T) {
	e, _ := newPendingTruncation(t)
	e.appoint(metadata.PartitionChange{Leader: 3})
	e.wantSent(1, 3)
	e.work(1)
	e.sim.require(e.wantSent(1, 3, MsgState)[0].Logs[ids.RecordLog].End == 1, "the state is from before the truncation")
}

func TestFollowerIgnoresAFetchUntilItsLogsAreOpen(t *testing.T) {
	e := newElections(t, false)
	e.writeOne()
	e.appoint(metadata.PartitionChange{Leader: 2})
	e.exchange(1)
	e.exchange(3)
	fetch := e.wantSent(2, 1, MsgFetch)
	e.sim.restart(1, keepDisk)
	e.reconnect()
	e.give(2, 1, fetch...)
	e.wantSent(1, 2, MsgState) // its log looks empty, so it would tell the leader to truncate
	e.work(1)
	e.give(2, 1, fetch...)
	e.wantSent(1, 2, MsgState, MsgAppend)
}

func TestFollowerIgnoresAChangeUntilItsLogsAreOpen(t *testing.T) {
	e := newEmptyElections(t, metadata.AllFeatures, metadata.ConsistencyQuorum)
	e.deleteAll()
	reset := e.wantSent(1, 3, MsgReset) // for an empty log
	e.give(1, 3, reset...)
	e.writeOne()
	e.replicate(3)
	e.sim.restart(3, keepDisk)
	e.give(1, 3, reset...)
	e.work(3)
	e.sim.require(e.on(3).position.End == 2, "a repeated reset has deleted an acknowledged record")
}

func TestResetThatIsPendingDoesNotUseTheMessagesMemory(t *testing.T) {
	e := newEmptyElections(t, metadata.AllFeatures, metadata.ConsistencyQuorum)
	e.deleteAll()
	reset := e.wantSent(1, 3, MsgReset)[0]
	e.give(1, 3, reset)
	clear(reset.Reset.Producers) // the connection reuses its buffer
	e.work(3)
	e.sim.require(e.on(3).position == e.on(1).position, "the reset failed")
}

func TestFollowerThatCannotOpenItsLogReportsAFailingDiskAndRecovers(t *testing.T) {
	causes := map[MessageType]func(elections){MsgAppend: elections.writeOne, MsgReset: elections.deleteAll}
	for change, prepare := range causes {
		e := newEmptyElections(t, metadata.AllFeatures, metadata.ConsistencyQuorum)
		fs := e.sim.node(3).process.fs
		prepare(e)
		fs.Add(vfstest.Rule{Err: syscall.EMFILE})
		e.give(1, 3, e.wantSent(1, 3, change)...)
		e.work(3)
		state := e.wantSent(3, 1, MsgState)[0]
		e.sim.require(state.Health == DiskFailing && state.Logs[ids.RecordLog].End == 0, "the state hides the failure")
		fs.Clear()
		e.sim.converge()
	}
}

func TestOnlyTheLeadersConfirmationOfALostHeadCausesARebuild(t *testing.T) {
	for name, c := range map[string]struct {
		message MessageType
		repeats bool // the message has the follower's LostHead
		want    Health
	}{
		"a probe that repeats it":                      {MsgProbe, true, Lost},
		"an ordinary probe":                            {MsgProbe, false, Healthy},
		"a fetch of a leader that has lost it as well": {MsgFetch, true, Healthy},
	} {
		t.Run(name, func(t *testing.T) {
			s, m := newRepairScenario(t)
			e, n := elections{m}, s.node(2)
			s.models = nil
			oldest := n.process.storedBatches(m.id)[0].file
			s.rollBack(n, func() { s.must(n.disk.Remove(oldest)) })
			e.work(2)
			msg := e.on(1).shard.message(c.message, ids.RecordLog)
			if c.repeats {
				msg.Logs[ids.RecordLog].LostHead = e.on(2).log.Bounds().Start
			}
			e.give(1, 2, msg)
			if got := e.on(2).shard.stateMessage().Health; got != c.want {
				t.Errorf("health = %d, want %d", got, c.want)
			}
		})
	}
}

func TestFollowerThatCannotOpenALogDescribesHowFarItsLogsWent(t *testing.T) {
	e := newEmptyElections(t, metadata.AllFeatures, metadata.ConsistencyQuorum)
	s, queue, n := e.sim, e.queue(), e.sim.node(3)
	for range 20 { // two segments
		queue.writeOne()
	}
	e.commitOne()
	s.must(n.process.logs[queue.id].Sync())
	s.must(n.process.shared.Journal.WriteMarks())
	s.models, s.damaged = nil, true
	batches := n.process.storedBatches(queue.id)
	s.rollBack(n, func() { s.must(n.disk.Remove(batches[len(batches)-1].file)) })
	sh := e.on(3).shard
	e.work(3)
	n.process.manager.update(e.id, func(sh *shard) { sh.measureLoss(); sh.markDamaged() }) // the repair gives up

	state := sh.stateMessage()
	s.require(state.Health == Lost, "the replica does not report its loss")
	s.require(state.Logs[ids.RecordLog].Position == e.on(1).position, "the state lacks the log that is open")
	lost := state.Logs[ids.QueueLog]
	s.require(lost.End > 0 && lost.End < 20 && lost.Commit == 20, fmt.Sprintf("the damaged log is %+v", lost))

	s.must(s.execute(metadata.ReportLostReplicas{Broker: 3, Shards: []ids.ShardID{e.id}}).Items[0].Err)
	e.spreadImage()
	n.process.manager.Discard(e.id)
	s.require(sh.stateMessage().Health == Unavailable, "the replica describes logs that it has closed")
}

func TestFollowerKeepsRecordsThatItCommittedAsTheLeader(t *testing.T) {
	e := newDivergence(t, metadata.ConsistencyQuorum)
	s, before := e.sim, e.on(1).position
	s.heal()
	s.require(e.on(1).position == before && e.on(1).conflict, "the follower did not halt with its records")
	s.require(s.node(1).process.manager.Stats().Conflicts == 1, "the conflict was not counted once")
}

func TestCursorSurvivesATruncationButNotAReset(t *testing.T) {
	scan := func(e elections, c Cursor) error {
		return e.following(1).ScanFrom(t.Context(), &c, func([]byte) error { return nil })
	}
	e := newElections(t, false)
	cursor := e.term(e.leader()).CursorAt(1)
	e.writeOne()
	e.elect(2, 3)
	e.replicate(1)
	e.sim.require(e.on(1).position.End == 1, "broker 1 was not truncated")
	e.sim.wantError(scan(e, cursor), nil)

	e = newDivergence(t, metadata.ConsistencyQuorum)
	e.appoint(metadata.PartitionChange{Leader: 3, Recovering: []ids.BrokerID{1}})
	cursor = e.following(1).CursorAt(2)
	clear(e.sim.network.cut)
	e.sim.runUntil("the copy", time.Minute, func() bool { return e.on(1).position == e.on(3).position })
	e.sim.wantError(scan(e, cursor), ErrCursorLost)
}

func TestResetKeepsTheOldFilesOnlyIfTheyMayHaveLostRecords(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(elections) // restarts broker 3
		want    int
	}{
		"an ordinary follower": {prepare: func(e elections) { e.sim.restart(3, keepDisk) }},
		"a directory that has returned": {want: 1, prepare: func(e elections) {
			e.sim.copyDisk(3)()
		}},
		"a directory that has returned without records": {prepare: func(e elections) {
			e.deleteAll()
			e.replicate(3)
			e.sim.copyDisk(3)()
		}},
		"a new directory that has followed the leader": {prepare: func(e elections) {
			e.sim.replaceDisk(3)
			e.reconnect()
			e.replicate(2)
			e.replicate(3)
			e.sim.require(e.on(3).highWatermark == 1 && e.partition().IsReplaced(3), "broker 3 is not in its copy")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			e := newElections(t, false)
			e.sim.runFor(20 * time.Second) // the commit offset reaches the journals
			c.prepare(e)
			e.work(3)
			e.reconnect()
			e.replicate(2)
			e.deleteAll()
			e.replicate(3)
			e.sim.require(e.sim.node(3).process.manager.Stats().Resets == 1, "broker 3 was not reset")
			if got := e.preservedLogs(3); got != c.want {
				t.Errorf("%d logs were set aside, want %d", got, c.want)
			}
		})
	}
}

func TestResetKeepsTheFilesOfALeaderThatWasAbandoned(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyLeader, false)
	e := elections{m}
	s.isolate(1, 2, 3)
	e.writeOne()
	s.runFor(5 * time.Second)
	s.models = nil
	s.expire(1)
	s.must(s.execute(metadata.AbandonShard{Topic: m.id.Topic}).Err)
	for range 2 { // the new leader deletes its own record at that offset, so it finds no conflict
		s.runFor(5 * time.Second)
		e.deletable = e.write()
	}
	s.runFor(5 * time.Second)
	s.must(e.term(e.leader()).AdvanceStart(e.deletable))
	s.restart(1, keepDisk)
	e.reassign(1, 2, 3)
	s.heal()
	s.require(s.node(1).process.manager.Stats().Resets == 1, "broker 1 was not reset")
	s.require(e.preservedLogs(1) == 1, "the only copy of a committed record was deleted")
}

func TestNewLeaderSpendsItsReserveOnlyOnTheEndOfTheLog(t *testing.T) {
	for behind, want := range map[int]ids.Offset{1: 2, 10: 1} { // one transfer, or several
		e := newElections(t, false)
		for range behind {
			e.writeOne()
		}
		e.replicate(2)
		e.sim.leaveOnlyTheReserve(3)
		e.appoint(metadata.PartitionChange{Leader: 3})
		e.exchange(2)
		e.replicate(1)
		if got := e.on(3).position.End; got != want {
			t.Errorf("a leader that was %d records behind has reached offset %d, want %d", behind, got, want)
		}
	}
}
