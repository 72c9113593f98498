package replica

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/diskreserve"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// elections drives a Quorum shard with three replicas by hand, while the clock stands still. All start with one
// committed record, and broker 1 leads.
type elections struct{ *logModel }

func newElections(t testing.TB, commitOnSync bool) elections {
	s := newSimulation(t, 1, 3, commitOnSync)
	s.monitorPaused = true
	e := elections{s.createTopic(metadata.ConsistencyQuorum, 3, true)}
	s.runUntil("a term", time.Minute, func() bool { return e.term(e.leader()) != nil })
	e.writeOne()
	s.runUntil("three copies", time.Minute, func() bool {
		return min(e.on(1).storedEnd(), e.on(2).storedEnd(), e.on(3).storedEnd(), e.end()) == 1
	})
	s.runFor(2 * TickInterval)
	return e
}

// newEmptyElections is like newElections, but for any features and level, and without a record. Node 4 is a spare.
func newEmptyElections(t testing.TB, f metadata.Features, level metadata.Consistency) elections {
	s := newSimulation(t, 1, 4, false)
	s.startWithFeatures(f)
	s.monitorPaused = true
	e := elections{s.createTopic(level, 3, true)}
	s.converge()
	return e
}

// queue returns the elections for the shard's other log.
func (e elections) queue() elections { return elections{e.sim.models[ids.QueueLog]} }

func (e elections) on(b ids.BrokerID) *Replica { return e.sim.node(b).process.replica(e.id) }

func (e elections) serving() bool { return e.leader().replica(e.id).shard.phase == serving }

func (e elections) writeOne() {
	_, err := e.append(e.leader(), e.term(e.leader()), []simRecord{{key: "k", value: fmt.Sprint(len(e.written))}}, nil)
	e.sim.must(err)
}

// commitOne writes a record, and runs the clock until every replica has committed it.
func (e elections) commitOne() {
	e.writeOne()
	e.sim.converge()
}

// appoint starts a term with the leader and the standings in c. Its fence has not begun.
func (e elections) appoint(c metadata.PartitionChange) {
	p := e.partition()
	c.Topic, c.Version, c.NewTerm = e.id.Topic, p.Version, true
	if c.Replicas == nil {
		c.Replicas = p.Replicas
	}
	e.alter(c)
}

// alter commits changes in the leader's name.
func (e elections) alter(changes ...metadata.PartitionChange) {
	e.sim.must(e.sim.execute(metadata.AlterPartitions{Broker: e.partition().Leader, Changes: changes}).Items[0].Err)
	e.spreadImage()
}

// storeProposals commits the leader's pending proposals, and returns their number.
func (e elections) storeProposals() int {
	changes := e.leader().manager.Proposals().Changes
	if len(changes) > 0 {
		e.alter(changes...)
	}
	return len(changes)
}

// spreadImage applies the latest metadata on the nodes that the controller can reach.
func (e elections) spreadImage() {
	for _, n := range e.sim.nodes {
		if e.sim.network.connects(ids.NoBroker, n.broker) {
			n.process.applyImage(e.sim.image)
		}
	}
}

// take removes the pending messages of a route, so that the test can drop, delay or repeat them.
func (e elections) take(from, to ids.BrokerID) []Message { return e.sim.node(from).process.pull(to) }

func (e elections) give(from, to ids.BrokerID, msgs ...Message) {
	for _, msg := range msgs {
		e.sim.node(to).process.receive(from, &msg)
	}
}

// reconnect gives a node that has just started its connections, and the others its registration.
func (e elections) reconnect() {
	e.spreadImage()
	for _, n := range e.sim.nodes {
		n.process.ping()
	}
}

// elect starts a term of leader, and completes its fence with one other replica.
func (e elections) elect(leader, voter ids.BrokerID) {
	e.appoint(metadata.PartitionChange{Leader: leader})
	e.fenceWith(voter)
}

// fenceWith completes the leader's fence with one other replica.
func (e elections) fenceWith(voter ids.BrokerID) {
	s, leader := e.sim, e.partition().Leader
	sh := e.on(leader).shard
	sh.lead.fencing = restartTicks // the third replica has not responded in time
	for i := 0; sh.phase == fencing; i++ {
		s.require(i < 20, "Liveness: the fence did not finish")
		switch {
		case sh.disk.write != nil:
			e.work(leader)
		case e.on(voter).shard.disk.write != nil:
			e.work(voter)
		default:
			e.exchange(voter)
		}
	}
}

// tick advances only the leader's timers.
func (e elections) tick(n ticks) {
	for range n {
		e.leader().manager.Tick()
	}
}

// exchange delivers the leader's pending messages to a follower, and then the responses.
func (e elections) exchange(follower ids.BrokerID) {
	a, b := e.leader(), e.sim.node(follower).process
	for range 2 {
		for _, msg := range a.pull(b.broker) {
			b.receive(a.broker, &msg)
			msg.Transfer.Release()
		}
		a, b = b, a
	}
	e.check()
}

// work runs one disk job, such as a truncation or the write of a marker.
func (e elections) work(b ids.BrokerID) {
	e.sim.node(b).process.manager.RunJob()
	e.check()
}

// replicate runs the leader and one follower until they have nothing left to do.
func (e elections) replicate(follower ids.BrokerID) {
	for range 8 {
		e.work(e.leader().broker)
		e.exchange(follower)
		e.work(follower)
	}
}

func (e elections) check() {
	if e.sim.models == nil {
		return // the test loses records on purpose
	}
	for _, n := range e.sim.nodes {
		e.checkReplica(n.process)
	}
	e.checkCluster()
}

// newFigure8 returns a state in which an inherited record is committed on brokers 1 and 3 with only a marker. Broker 2
// has another record at that offset, from a later epoch. Compare figure 8 of the Raft paper.
//
// An empty log needs no marker, which is the only way for broker 2 to write without outranking broker 1 for good.
func newFigure8(t *testing.T) elections {
	s := newSimulation(t, 1, 3, false)
	s.monitorPaused = true
	e := elections{s.createTopic(metadata.ConsistencyQuorum, 3, true)}
	s.converge()
	s.must(errors.Join(s.node(2).process.Open(e.id), s.node(3).process.Open(e.id)))
	e.writeOne()
	e.elect(2, 3)
	e.writeOne()
	e.elect(1, 3)
	e.replicate(3)
	s.require(e.end() == 1 && e.on(1).position.End == 1, "the inherited record did not commit by itself")
	return e
}

func TestMarkerOutranksALaterRecord(t *testing.T) {
	e := newFigure8(t)
	e.elect(2, 3)
	e.replicate(3)
	e.sim.require(e.serving(), "the new leader does not serve")
}

func TestTruncationKeepsTheRankOfACommittedMarker(t *testing.T) {
	e := newFigure8(t)
	e.writeOne()
	e.elect(1, 2)
	e.work(1) // replaces the committed marker with one after the new record
	e.elect(3, 2)
	e.exchange(1)
	e.exchange(1)
	e.work(1)
	e.sim.require(e.on(1).position.End == 1, "broker 1 was not truncated")
	e.elect(2, 1)
	e.replicate(1)
	e.sim.require(e.serving(), "the new leader does not serve")
}

func TestNewLeaderTruncatesToAShorterLogOfHigherRank(t *testing.T) {
	e := newElections(t, false)
	e.writeOne()
	e.elect(2, 3)
	e.replicate(3)
	e.elect(1, 3)
	e.sim.require(e.on(1).position.End == 1, "the leader kept a record from before the marker")
}

func TestPrefixOfTheLeadersLogDoesNotOutrankALongerOne(t *testing.T) {
	e := newElections(t, false)
	e.writeOne()
	e.replicate(2) // commits the record without broker 3
	e.elect(1, 2)
	for _, msg := range e.leader().pull(3) { // a probe, which carries the marker
		e.sim.node(3).process.receive(1, &msg)
	}
	e.work(3)
	e.sim.require(e.on(3).wantMarker.End == 2 && e.on(3).position.End == 1, "broker 3 is not behind the marker")
	e.elect(3, 2)
	e.sim.require(e.on(3).position.End == 2, "the leader lacks a committed record")
}

func TestLeaderWithOnlyCommittedRecordsWaitsForItsMarker(t *testing.T) {
	e := newElections(t, false)
	e.elect(2, 3)
	e.exchange(3)
	e.work(3)
	e.exchange(3)
	e.sim.require(e.on(2).highWatermark == 1 && !e.serving(), "the leader serves without its own marker")
	e.work(2)
	e.sim.require(e.serving(), "the leader does not serve although a majority has the marker")
}

func TestMarkersSurviveAPowerFailureIfCommitsAreSynced(t *testing.T) {
	for seed := range uint64(20) {
		e := newElections(t, true)
		s := e.sim
		e.elect(2, 3)
		e.replicate(3)
		if seed%2 == 0 { // broker 2 replaces the committed marker while its new record is not synced
			e.writeOne()
			e.elect(2, 1)
			e.work(2)
		}
		s.rnd = rand.New(rand.NewPCG(seed, 0))
		s.node(2).process.kill()
		s.node(2).start(loseUnsynced)
		for s.node(2).process.manager.RunJob() {
			e.check()
		}
	}
}

func TestLeaderChangesWhileNoRecordCanBeWritten(t *testing.T) {
	s, m := newManualScenario(t)
	s.exhaustDisks(1, 2, 3)
	m.failOver(2)
	s.runUntil("a term", time.Second, func() bool { return m.term(m.leader()) != nil })
}

// leaveOnlyTheReserve fills b's disk, except for the part of the reserve that a start releases.
func (s *simulation) leaveOnlyTheReserve(b ids.BrokerID) {
	p := s.node(b).process
	reserve, err := diskreserve.Open(diskreserve.Options{
		FS: p.fs, Dir: "reserve", Logger: zap.NewNop(),
		Space: func() (vfs.Space, error) { return vfs.Space{TotalBytes: 256, FreeBytes: 8, FreeInodes: 8}, nil },
	})
	s.must(err)
	p.shared.Reserve = reserve
	p.manager.SetHealth(DiskFailing)
}

func TestUncommittedTailDoesNotStopANewLeaderOnFullDisks(t *testing.T) {
	for _, leader := range []ids.BrokerID{2, 3} {
		s, m := newManualScenario(t)
		m.failOver(2)
		m.writeCommitted()
		s.runFor(time.Second)
		s.leaveOnlyTheReserve(1)
		s.leaveOnlyTheReserve(3)
		end := m.write()
		s.leaveOnlyTheReserve(2)
		s.runFor(time.Second)
		s.require(m.end() < end, "an ordinary record used the reserve")

		change := m.proposal(leader)
		change.Changes[0].NewTerm = true
		s.must(s.execute(change).Items[0].Err)
		s.runUntil("a commit", 5*time.Second, func() bool { return m.end() == end && m.term(m.leader()) != nil })
	}
}

func TestMarkerThatCommitsATransactionIsSynced(t *testing.T) {
	e := newElections(t, false)
	s, p := e.sim, e.leader()
	_, err := e.append(p, e.term(p), []simRecord{{key: "k", transaction: 100}}, &recordbatch.Producer{ID: 100})
	s.must(err)
	e.elect(1, 2)
	e.work(1)
	for range 10 {
		view, err := journal.Load(p.disk.CrashImage(s.rnd), "data/journal")
		s.must(err)
		s.require(view.Get(e.id).Marker.End == 2, "a power failure would lose the marker")
	}
}

func TestMarkerIsSyncedIfTheTopicLimitsUnsyncedRecords(t *testing.T) {
	e := newElections(t, false)
	s, p := e.sim, e.leader()
	e.on(1).SetSyncRecords(100)
	e.elect(1, 2)
	e.work(1)
	for range 10 {
		view, err := journal.Load(p.disk.CrashImage(s.rnd), "data/journal")
		s.must(err)
		s.require(view.Get(e.id).Marker.End == 1, "a power failure would lose the marker")
	}
}

func TestMarkerThatCannotBeStoredIsNotRetriedAtOnce(t *testing.T) {
	e := newElections(t, true)
	p := e.leader()
	e.writeOne() // must be synced before the marker
	e.elect(1, 2)
	p.fs.Add(vfstest.Rule{Err: syscall.EIO})
	e.work(1)
	e.sim.require(e.on(1).marker == log.Marker{}, "the marker counts as stored")
	e.sim.require(!p.manager.RunJob(), "the worker repeats the failed write without a pause")
}

func TestLeaderAnnouncesOnlyTheMarkerOfItsOwnTerm(t *testing.T) {
	e := newElections(t, false)
	e.elect(2, 3)
	want := [LogsPerShard]LogState{ids.RecordLog: {Position: e.on(2).position, Marker: e.partition().Epoch}}
	e.sim.require(e.take(2, 1)[0].Logs == want, "the probe lacks the term's marker")
	e.appoint(metadata.PartitionChange{Leader: 2})
	e.sim.require(e.take(2, 1)[0].Logs == [LogsPerShard]LogState{}, "the probe has the marker of an earlier term")
}

func TestRankUsesTheLaterOfTheRecordsAndTheMarkersEpoch(t *testing.T) {
	for _, c := range []struct{ record, marker, want ids.LeaderEpoch }{
		{record: 2, marker: 0, want: 2},
		{record: 2, marker: 3, want: 3},
		{record: ids.NoEpoch, marker: 0, want: ids.NoEpoch}, // 0 stands for no marker, and not for the first epoch
	} {
		if got := rank(Position{c.record, 5}, c.marker); got != (Position{c.want, 5}) {
			t.Errorf("rank with record epoch %d and marker %d = %v, want epoch %d", c.record, c.marker, got, c.want)
		}
	}
}

func TestTruncationStoresAMarkerOnceTheClusterUsesThem(t *testing.T) {
	finalize := func(e elections) {
		e.sim.must(e.sim.execute(metadata.FinalizeFeature{Feature: metadata.DenseOffsets}).Err)
	}
	follow := func(e elections) {
		e.elect(1, 3)
		e.exchange(2)
		e.exchange(2)
		e.work(2)
	}
	for name, c := range map[string]struct {
		truncate func(elections) // removes the last batch of broker 2
		stores   bool
	}{
		"before the feature": {truncate: follow},
		"only the leader's marker reveals the feature": {stores: true, truncate: func(e elections) {
			e.sim.isolate(2, ids.NoBroker)
			finalize(e)
			follow(e)
		}},
		"only the metadata reveals the feature": {stores: true, truncate: func(e elections) {
			finalize(e)
			e.elect(1, 3)
			e.replicate(3)
			e.elect(2, 3)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			e := newEmptyElections(t, modeSparse, metadata.ConsistencyQuorum)
			e.commitOne()
			kept := e.on(2).position
			e.elect(2, 3) // the generation start is the only batch of this epoch
			var want log.Marker
			if c.stores {
				want = markerAt(kept, e.partition().Epoch)
			}
			c.truncate(e)
			if r := e.on(2); r.position != kept || r.marker != want || r.log.Marker() != want {
				t.Errorf("got position %v and marker %v, want %v and %v", r.position, r.log.Marker(), kept, want)
			}
		})
	}
}
