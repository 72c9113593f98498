package replica

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/diskreserve"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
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

func (e elections) on(b ids.BrokerID) *Replica { return e.sim.node(b).process.replica(e.id) }

func (e elections) serving() bool { return e.leader().replica(e.id).shard.phase == serving }

func (e elections) writeOne() {
	_, err := e.append(e.leader(), e.term(e.leader()), []simRecord{{key: "k", value: fmt.Sprint(len(e.written))}}, nil)
	e.sim.must(err)
}

// elect starts a term of leader, and completes its fence with one other replica.
func (e elections) elect(leader, voter ids.BrokerID) {
	s, change := e.sim, e.proposal(leader)
	change.Changes[0].NewTerm = true
	s.must(s.execute(change).Items[0].Err)
	for _, n := range s.nodes {
		n.process.applyImage(s.image)
	}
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

func TestUncommittedTailDoesNotStopANewLeaderOnFullDisks(t *testing.T) {
	for _, leader := range []ids.BrokerID{2, 3} {
		s, m := newManualScenario(t)
		fill := func(b ids.BrokerID) {
			p := s.node(b).process
			reserve, err := diskreserve.Open(diskreserve.Options{
				FS: p.fs, Dir: "reserve", Logger: zap.NewNop(),
				// Only the part of the reserve that a start releases is free.
				Space: func() (vfs.Space, error) { return vfs.Space{TotalBytes: 256, FreeBytes: 8, FreeInodes: 8}, nil },
			})
			s.must(err)
			p.shared.Reserve = reserve
			p.manager.SetHealth(DiskFailing)
		}
		m.failOver(2)
		m.writeCommitted()
		s.runFor(time.Second)
		fill(1)
		fill(3)
		end := m.write()
		fill(2)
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
