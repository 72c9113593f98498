package replica

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/metadata"
)

// newRepairScenario returns a log of several segments that three replicas have synced.
func newRepairScenario(t *testing.T) (*simulation, *logModel) {
	s := newSimulation(t, 1, 3, true)
	m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
	s.converge()
	for range 18 {
		m.write()
	}
	s.converge()
	for _, n := range s.nodes {
		s.must(n.process.shared.Journal.WriteMarks())
	}
	return s, m
}

// damage flips a bit in the i-th batch of broker b. A negative i counts from the end.
func (m *logModel) damage(b ids.BrokerID, i int) storedBatch {
	p := m.sim.node(b).process
	batches := p.storedBatches(m.id)
	x := batches[(i+len(batches))%len(batches)]
	p.flip(x.file, x.pos+x.size-1, 1)
	return x
}

func (s *simulation) restart(b ids.BrokerID, fate diskFate) {
	s.node(b).process.kill()
	s.node(b).start(fate)
}

// wantHealed requires that the cluster converges, and that it repaired its replicas without rebuilding one.
func (s *simulation) wantHealed() {
	s.scrubUntilClean()
	s.converge()
	s.require(s.counts["discard"] == 0, "a replica was rebuilt")
}

func TestDamageOnEveryReplicaIsRepairedWithoutAFailover(t *testing.T) {
	for _, first := range []int{1, -3} { // a sealed and the active segment
		s, m := newRepairScenario(t)
		term := m.term(m.leader())
		for i, b := range s.brokers() {
			m.damage(b, first+i)
		}
		s.scrub()
		m.writeCommitted()
		s.wantHealed()
		s.wantError(term.Ended(), nil)
	}
}

func TestReplicasThatCannotOpenRepairEachOther(t *testing.T) {
	s, m := newRepairScenario(t)
	for i, b := range s.brokers() {
		m.damage(b, i-3)
		s.restart(b, keepDisk)
	}
	s.wantHealed()
	m.writeCommitted()
}

func TestDamagedLeaderFillsAWipedFollower(t *testing.T) {
	s, m := newRepairScenario(t)
	m.damage(1, 2)
	s.restart(1, keepDisk)
	s.restart(2, wipeDisk)
	s.runUntil("the copy", time.Minute, m.converged)
	s.wantHealed()
}

func TestRepairWaitsForTheOnlyGoodCopy(t *testing.T) {
	s, m := newRepairScenario(t)
	x := m.damage(1, 2)
	m.damage(2, 2)
	s.isolateOnly(3)
	s.scrub()
	s.runFor(20 * time.Second)
	_, _, err := s.node(2).process.logs[m.id].Read(x.base, x.next, 1, true, nil)
	s.require(errcode.Of(err) == errcode.StorageFailed, fmt.Sprint("the error is not retriable: ", err))
	clear(s.network.cut)
	s.wantHealed()
}

// salvage runs the offline repair on broker b.
func (m *logModel) salvage(b ids.BrokerID) {
	s, n := m.sim, m.sim.node(b)
	n.process.kill()
	report, err := log.Inspect(n.disk, "data", log.InspectOptions{VerifyAll: true}, nil)
	s.must(err)
	plan, err := log.PlanSalvage(n.disk, &report.Shards[0], m.partition().Epoch)
	s.must(err)
	j, err := journal.Open(n.disk, "data/journal", journal.Options{})
	s.must(err)
	s.must(errors.Join(plan.Apply(j, func(string) error { return nil }), j.Close()))
	n.start(keepDisk)
}

func TestLossOfAllCopiesIsReportedAndCostsOnlyThoseRecords(t *testing.T) {
	s, m := newRepairScenario(t)
	var lost storedBatch
	for _, b := range s.brokers() {
		lost = m.damage(b, 2)
	}
	m.damage(2, 4)
	s.scrub()
	s.runFor(10 * time.Second)
	m.writeCommitted()
	_, _, err := s.node(2).process.logs[m.id].Read(lost.base, lost.next, 1, true, nil)
	s.require(errcode.Of(err) == errcode.CorruptBatch, fmt.Sprint("the loss is not reported: ", err))

	m.salvage(3)
	s.scrubUntilClean()
	s.runUntil("the repairs", time.Minute, func() bool { return !s.damaged && m.converged() })
	s.require(s.counts["discard"] == 0, "a replica was rebuilt")
	for _, n := range s.nodes {
		got := len(m.read(n.process.logs[m.id], 0))
		s.require(got == int(m.end()-(lost.next-lost.base)), fmt.Sprint("wrong number of records: ", got))
	}
}

func TestRebuiltReplicaKeepsTheOnlyGoodCopy(t *testing.T) {
	s, m := newRepairScenario(t)
	m.damage(1, 2) // unnoticed so far
	m.damage(3, 2)
	p := s.node(2).process
	p.manager.MarkDamaged(m.id)
	s.runUntil("the discard", 10*time.Second, func() bool { return log.HasSetAside(p.LogOptions(m.id)) })
	s.scrubUntilClean()
	s.converge()
	s.require(!log.HasSetAside(p.LogOptions(m.id)), "the old files were not removed")
}

func TestLeaderGivesWayIfAnUnreplicatedRecordIsDamaged(t *testing.T) {
	s, m := newRepairScenario(t)
	s.monitorPaused = true
	s.isolateOnly(1)
	for range 50 { // more than the tail cache holds
		m.write()
	}
	s.must(m.leader().logs[m.id].Sync())
	m.damage(1, -50)
	clear(s.network.cut)
	s.monitorPaused = false
	s.scrubUntilClean()
	s.converge()
	m.writeCommitted()
}

// loseLog restarts broker b without the files of the log. Its journal remains.
func (m *logModel) loseLog(b ids.BrokerID) {
	n := m.sim.node(b)
	m.sim.damaged = true
	n.process.kill()
	m.sim.must(errors.Join(n.disk.RemoveAll(simDir(m.id)), n.disk.MkdirAll(simDir(m.id), 0o700)))
	n.start(keepDisk)
}

func TestOneIntactReplicaRestoresTwoLostLogs(t *testing.T) {
	for intact := range ids.BrokerID(3) {
		for _, wiped := range []bool{false, true} {
			s, m := newRepairScenario(t)
			models := s.models
			s.models = nil // they require a majority of the copies
			s.restart(intact+1, keepDisk)
			m.loseLog((intact+1)%3 + 1)
			if b := (intact+2)%3 + 1; wiped {
				s.restart(b, wipeDisk)
			} else {
				m.loseLog(b)
			}
			if s.runFor(10 * time.Second); m.awaitsDirectory() { // the controller cannot know that the third is complete
				s.must(s.execute(metadata.AbandonShard{Topic: m.id.Topic}).Err)
			}
			s.runUntil("the copies", time.Minute, m.converged)
			s.models = models
			m.writeCommitted()
		}
	}
}

func TestOneIntactReplicaRestoresAnUnusableAndAWipedOne(t *testing.T) {
	for name, makeUnusable := range map[string]func(*logModel){
		"open":                           func(m *logModel) { m.sim.node(1).process.manager.MarkDamaged(m.id) },
		"damaged below the start offset": func(m *logModel) { m.damageAndOutdate(1) },
		"two segments missing": func(m *logModel) {
			for range 30 {
				m.write()
			}
			m.sim.runFor(time.Second)
			m.checkReplica(m.leader())
			p := m.sim.node(1).process
			m.sim.must(p.shared.Journal.WriteMarks())
			p.kill()
			var files []string
			for _, b := range p.storedBatches(m.id) {
				files = append(files, b.file)
			}
			files, m.sim.damaged = slices.Compact(files), true
			m.sim.must(errors.Join(p.disk.Remove(files[len(files)-1]), p.disk.Remove(files[len(files)-2])))
		},
		"not repairable": func(m *logModel) {
			// Without the index, recovery accepts a corrupt last epoch and rejects the next segment instead.
			p := m.sim.node(1).process
			p.kill()
			batches := p.storedBatches(m.id)
			last := batches[slices.IndexFunc(batches, func(b storedBatch) bool { return b.file != batches[0].file })-1]
			p.flip(last.file, last.pos+15, 4)
			m.sim.must(p.disk.Remove(strings.TrimSuffix(last.file, ".log") + ".index"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, m := newRepairScenario(t)
			models := s.models
			s.models = nil // they require a majority of the copies
			makeUnusable(m)
			s.restart(2, wipeDisk)
			s.restart(3, keepDisk)
			if s.node(1).process.dead {
				s.node(1).start(keepDisk)
			}
			s.runUntil("the copies", time.Minute, m.converged)
			s.models = models
			m.writeCommitted()
		})
	}
}

func TestDamagedReplicaWhoseRecordsWereDeletedCompletesAMajority(t *testing.T) {
	s, m := newRepairScenario(t)
	m.damageAndOutdate(1)
	s.node(2).process.kill()
	s.node(1).start(keepDisk)
	s.runFor(5 * time.Second)
	m.writeCommitted()
}

func TestReplicaThatMissedADeletionNeedsNoCopyOfTheDeletedRecords(t *testing.T) {
	s, m := newRepairScenario(t)
	p := s.node(1).process
	lost := m.damage(1, 1)
	p.kill()
	f, err := p.disk.OpenFile(lost.file, os.O_RDWR, 0)
	s.must(err)
	s.must(errors.Join(f.Truncate(lost.pos), f.Close())) // so that the log cannot be opened
	s.runUntil("a term", 10*time.Second, func() bool { return m.partition().Leader != 1 && m.term(m.leader()) != nil })
	m.deletable = m.end() - 1
	s.must(m.term(m.leader()).AdvanceStart(m.deletable))
	s.runFor(time.Second)
	_, err = s.node(3).process.logs[m.id].Maintain(t.Context())
	s.must(err)
	s.node(2).process.kill()
	s.node(1).start(keepDisk)
	s.runFor(5 * time.Second)
	m.writeCommitted()
}

// damageAndOutdate damages b's last batch and stops b. The other replicas then delete more than b has.
func (m *logModel) damageAndOutdate(b ids.BrokerID) {
	s := m.sim
	m.damage(b, -1)
	s.node(b).process.kill()
	s.runUntil("a term", 10*time.Second, func() bool { return m.partition().Leader != b && m.term(m.leader()) != nil })
	for range 30 {
		m.deletable = m.write()
	}
	s.runFor(time.Second)
	m.checkReplica(m.leader())
	s.must(m.term(m.leader()).AdvanceStart(m.deletable))
	s.runFor(time.Second)
	for _, n := range s.nodes {
		if n.broker != b {
			_, err := n.process.logs[m.id].Maintain(s.t.Context())
			s.must(err)
		}
	}
}

func TestLaggingReplicaDoesNotReplaceTwoLostLogs(t *testing.T) {
	s, m := newRepairScenario(t)
	s.isolateOnly(3)
	m.writeCommitted()
	for _, b := range []ids.BrokerID{1, 2} {
		s.must(s.node(b).process.logs[m.id].Sync())
		s.must(s.node(b).process.shared.Journal.WriteMarks())
	}
	s.models = nil
	m.loseLog(1)
	m.loseLog(2)
	clear(s.network.cut)
	s.runFor(time.Minute)
	s.require(s.node(3).process.replica(m.id).shard.phase <= fencing, "a leader started without a committed record")
}

func TestFollowersThatLostTheirOldestSegmentAreRebuiltInTurn(t *testing.T) {
	s, m := newRepairScenario(t)
	models, term := s.models, m.term(m.leader())
	s.models, s.damaged = nil, true // the models require a majority of the copies
	for _, n := range s.nodes[1:] {
		oldest := n.process.storedBatches(m.id)[0].file
		n.process.kill()
		s.must(n.disk.Remove(oldest))
		n.start(keepDisk)
	}
	s.runUntil("the copies", time.Minute, func() bool {
		s.require(len(m.partition().Recovering()) < 2, "both followers are rebuilt at once")
		return m.converged() && !slices.ContainsFunc(s.nodes, func(n *simNode) bool {
			return n.process.logs[m.id].Bounds().Start > 0
		})
	})
	s.wantError(term.Ended(), nil)
	s.models = models
	m.writeCommitted()
}

func TestDamagedLeaderGivesWayIfAllDisksAreFull(t *testing.T) {
	for _, opens := range []bool{true, false} {
		s, m := newRepairScenario(t)
		s.monitorPaused = true
		s.exhaustDisks(2, 3)
		s.runFor(time.Second)
		if opens {
			m.damage(1, 2)
			m.damage(2, 3)
		} else {
			m.damage(1, -3)
			s.restart(1, keepDisk)
		}
		s.exhaustDisks(1)
		s.scrub()
		s.runUntil("an intact leader", 20*time.Second, func() bool {
			return m.term(m.leader()) != nil && !m.leader().logs[m.id].Damaged()
		})
		s.freeDisks()
		s.wantHealed()
	}
}

func TestLossOfTheLeadersOldestSegmentDoesNotSpread(t *testing.T) {
	s, m := newRepairScenario(t)
	models, n := s.models, s.node(1)
	s.models, s.damaged = nil, true // the models require a majority of the copies
	oldest := n.process.storedBatches(m.id)[0].file
	n.process.kill()
	s.must(n.disk.Remove(oldest))
	n.start(keepDisk)
	s.restart(3, wipeDisk)
	s.runFor(time.Minute)
	for _, n := range s.nodes {
		s.require(n.process.logs[m.id].Bounds().Start == 0, "a replica lacks the oldest records")
	}
	s.models = models
	m.writeCommitted()
}

// denyRepair advances broker b by one tick. Each replica responds to its requests that it lacks the batch, and reports
// the given health.
func (m *logModel) denyRepair(b ids.BrokerID, health map[ids.BrokerID]Health) {
	p := m.sim.node(b).process
	p.manager.Tick()
	for p.manager.RunJob() {
		for _, n := range m.sim.nodes {
			for _, request := range p.pull(n.broker) {
				if request.Type != MsgRepairRequest {
					continue
				}
				r, from := n.process.replica(m.id), request.Transfer.From
				response := r.shard.message(MsgRepairResponse, m.id.Kind)
				response.Transfer, response.Commit = log.Transfer{From: from, End: from}, r.highWatermark
				response.Logs, response.Health = r.shard.logStates(), health[n.broker]
				p.receive(n.broker, &response)
			}
		}
	}
}

// newDeniedRepairScenario starts the repair of a batch on broker 2, which the test then drives with denyRepair.
func newDeniedRepairScenario(t *testing.T) (*simulation, *logModel, *Manager, storedBatch) {
	s, m := newRepairScenario(t)
	damaged, manager := m.damage(2, 2), s.node(2).process.manager
	s.scrub()
	manager.RepairDamage(m.id)
	return s, m, manager, damaged
}

func TestFailedRepairAsksForARebuildIfAnyReplicaIsHealthy(t *testing.T) {
	for _, healthy := range []ids.BrokerID{1, 3, ids.NoBroker} {
		s, m, manager, damaged := newDeniedRepairScenario(t)
		health := map[ids.BrokerID]Health{1: Unavailable, 3: Unavailable}
		health[healthy] = Healthy
		var (
			lost                  ids.Offset
			rebuild, unrepairable bool
		)
		for i := 0; !rebuild && !unrepairable; i++ {
			s.require(i < 100, "the repair reaches no conclusion")
			m.denyRepair(2, health)
			rebuild = len(manager.Proposals().Lost) > 0
			lost, unrepairable = manager.Unrepairable(m.id)
		}
		if want := healthy != ids.NoBroker; rebuild != want || unrepairable == want || unrepairable && lost != damaged.base {
			t.Errorf("healthy broker %d: rebuild %t, unrepairable %t at offset %d", healthy, rebuild, unrepairable, lost)
		}
	}
}

func TestDamageIsUnrepairableOnlyAfterManyRejectedRebuilds(t *testing.T) {
	s, m, manager, _ := newDeniedRepairScenario(t)
	requests := 0
	for i, unrepairable := 0, false; !unrepairable; i++ {
		s.require(i < 1000, "the damage never counts as unrepairable")
		m.denyRepair(2, nil)
		requests += len(manager.Proposals().Lost)
		_, unrepairable = manager.Unrepairable(m.id)
	}
	s.require(requests > maxRefusals, fmt.Sprint("the damage is unrepairable after ", requests, " requests"))
}

// The repair asks each replica a second time before it copies an accepted loss. That pass can fail too.
func TestRepairSurvivesAReplicaThatStopsOfferingAnAcceptedLoss(t *testing.T) {
	s, m := newRepairScenario(t)
	var lost storedBatch
	for _, b := range s.brokers() {
		lost = m.damage(b, 2)
	}
	s.isolate(2, 3) // so that only broker 1 learns of the loss
	m.salvage(3)
	s.scrub()
	s.models = nil // they would report the loss
	p := s.node(1).process
	r := p.replica(m.id)
	s.runUntil("the offer", time.Minute, func() bool { return r.repair != nil && r.repair.round.lossy })
	for range 100 {
		m.denyRepair(1, map[ids.BrokerID]Health{2: Unavailable, 3: Unavailable})
	}
	offset, unrepairable := p.manager.Unrepairable(m.id)
	s.require(unrepairable && offset == lost.base, "the loss is not reported")
}

func TestOpenLogWhoseFilesHaveVanishedIsRestored(t *testing.T) {
	s, m := newRepairScenario(t)
	p := s.node(2).process
	m.damage(2, 2)
	s.scrub()
	s.must(errors.Join(p.disk.RemoveAll(simDir(m.id)), p.disk.MkdirAll(simDir(m.id), 0o700)))
	s.runUntil("the repair", time.Minute, func() bool { return len(p.storedBatches(m.id)) > 0 })
}
