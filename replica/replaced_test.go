package replica

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// replaceDisk restarts broker b on an empty disk. putBack restarts it on the previous one.
func (s *simulation) replaceDisk(b ids.BrokerID) (putBack func()) {
	n := s.node(b)
	n.process.kill()
	disk, directory, incarnation := n.disk, n.directory, n.incarnation
	n.directory = 1000 * int(incarnation) // never repeats an ID, even after putBack
	n.start(wipeDisk)
	return func() {
		n.process.kill()
		n.disk, n.directory, n.incarnation = disk, directory, incarnation
		n.start(keepDisk)
	}
}

func (m *logModel) awaitsDirectory() bool { return m.topic().AwaitsDirectory(m.partition()) }

func (m *logModel) requireOfflineFor(brokers ...ids.BrokerID) {
	m.sim.t.Helper()
	m.sim.runFor(20 * time.Second)
	m.sim.require(m.awaitsDirectory() && m.term(m.leader()) == nil, "the shard is not offline")
	got := m.partition().AwaitedBrokers()
	m.sim.require(slices.Equal(got, brokers), fmt.Sprint("the shard awaits the directories of ", got))
}

// newLossScenario replaces the disks of brokers 2 and 1, which have records that broker 3 lacks.
func newLossScenario(t *testing.T) (s *simulation, m *logModel, putBack1, putBack2 func()) {
	s, m, _ = newScenario(t, metadata.ConsistencyQuorum, true)
	m.writeCommitted()
	s.converge()
	s.isolateOnly(3)
	m.writeCommitted()
	s.runFor(20 * time.Second) // the commit offsets reach the journals
	s.isolate(1, 2)
	putBack2 = s.replaceDisk(2)
	s.runFor(200 * time.Millisecond)
	putBack1 = s.replaceDisk(1)
	clear(s.network.cut)
	m.requireOfflineFor(1)
	return s, m, putBack1, putBack2
}

func TestDisksReplacedAfterEachCopyKeepTheShardOnline(t *testing.T) {
	for _, level := range []metadata.Consistency{metadata.ConsistencyLeader, metadata.ConsistencyQuorum} {
		s, m, _ := newScenario(t, level, true)
		for _, b := range s.brokers() {
			m.writeCommitted()
			s.replaceDisk(b)
			s.require(s.image.PendingCopies(b) == 1, "the empty replica counts as caught up")
			s.runUntil("the copy", time.Minute, func() bool {
				s.require(s.image.Offline(m.topic(), m.partition()) == metadata.Online, "the shard is offline")
				return s.image.PendingCopies(b) == 0
			})
		}
		s.converge()
	}
}

func TestOnlyTheCompleteDirectoryBringsAShardBack(t *testing.T) {
	s, m, putBack1, putBack2 := newLossScenario(t)
	s.require(s.image.PendingCopies(1)+s.image.PendingCopies(2) == 0, "an offline shard counts as being copied")
	putBack2()
	m.requireOfflineFor(1)
	s.replaceDisk(3)
	m.requireOfflineFor(1)
	putBack1()
	m.writeCommitted()
	s.converge()
}

func TestAbandonContinuesFromTheFurthestLog(t *testing.T) {
	s, m, _, putBack2 := newLossScenario(t)
	putBack2() // it has every record, but the controller cannot know that
	s.must(s.execute(metadata.AbandonShard{Topic: m.id.Topic}).Err)
	m.writeCommitted()
	s.converge()
}

func TestDirectoryThatReturnsAfterAbandonIsSetAside(t *testing.T) {
	for _, trimmed := range []bool{false, true} { // a leader that has deleted the offsets finds no conflict
		s, m, putBack1, _ := newLossScenario(t)
		s.models = nil // they would report the loss
		s.must(s.execute(metadata.AbandonShard{Topic: m.id.Topic}).Err)
		s.runFor(time.Minute)
		for i := 0; trimmed && i < 20; i++ {
			end := m.write()
			s.runFor(time.Second)
			s.must(m.term(m.leader()).AdvanceStart(end))
		}
		s.runFor(time.Minute)
		putBack1()
		s.runUntil("the copy", time.Minute, func() bool { return s.image.PendingCopies(1) == 0 })

		disk, topicDir := s.node(1).disk, "data/shards/"+m.id.Topic.String()
		dirs, err := disk.ReadDir(topicDir)
		s.must(err)
		s.require(len(dirs) == 2 && strings.HasPrefix(dirs[1].Name, "0.lost-"), fmt.Sprint("the directories are ", dirs))
		files, err := disk.ReadDir(topicDir + "/" + dirs[1].Name)
		s.require(err == nil && len(files) > 0, "the old files were deleted")
	}
}

func TestLeaderRefillsBothReplacedFollowers(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	m.writeCommitted()
	s.replaceDisk(2)
	s.replaceDisk(3)
	m.writeCommitted()
	s.converge()
}

func TestPowerFailureOfAllNodesNeedsNoOperator(t *testing.T) {
	for replaced := range 3 {
		s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
		m.writeCommitted()
		s.runFor(20 * time.Second) // the records are synced
		s.dropRecordsFrom(1)
		for _, b := range s.brokers()[1 : 1+replaced] {
			s.replaceDisk(b)
		}
		s.runFor(time.Second)
		for _, n := range s.nodes {
			n.process.kill()
		}
		clear(s.network.narrow)
		for _, n := range s.nodes {
			n.start(loseUnsynced)
		}
		m.writeCommitted()
		s.converge()
	}
}

// Disks are replaced at any moment. The operator only ever puts back the directories that an offline shard names.
func TestSimReplacedDisksLoseNoRecord(t *testing.T) {
	for _, seed := range testutil.SimSeeds(t, 40, 4) {
		t.Log("seed", seed)
		nodes := 3 + 2*int(seed%2)
		s := newSimulation(t, seed, nodes, false)
		m := s.createTopic(metadata.ConsistencyQuorum, nodes, true)
		putBack := map[ids.BrokerID]func(){}
		for range 100 {
			switch b, action := pick(s, s.brokers()), s.rnd.IntN(10); {
			case action < 3 && m.partition().IsReplaced(b):
				s.replaceDisk(b)
			case action < 3:
				putBack[b] = s.replaceDisk(b)
			case action == 3:
				s.partition(b)
			case action == 4:
				s.node(b).process.kill()
				s.node(b).start(keepDisk)
			case action == 5:
				m.leader().manager.SetHealth(Draining)
				p := m.leader()
				s.after(time.Second, p, func() { p.manager.SetHealth(Healthy) })
			case m.term(m.leader()) != nil:
				m.produce(m.leader(), m.term(m.leader()))
			default:
				for _, b := range m.partition().AwaitedBrokers() {
					putBack[b]()
				}
				s.require(!m.awaitsDirectory(), "the named directories did not bring the shard back")
			}
			s.runFor(s.upTo(pick(s, []time.Duration{20 * time.Millisecond, time.Second})))
		}
		for _, b := range m.partition().AwaitedBrokers() {
			putBack[b]()
		}
		s.heal()
		s.converge()
	}
}
