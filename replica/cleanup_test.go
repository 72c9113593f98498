package replica

import (
	"path"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
)

// newRetainedScenario returns a Quorum shard with several segments and unlimited retention.
func newRetainedScenario(t *testing.T) (*simulation, *logModel) {
	s, m := newManualScenario(t)
	m.setRetention("-1")
	for range 40 {
		m.write()
	}
	s.converge()
	return s, m
}

func TestOutdatedCleanupIsNotIssued(t *testing.T) {
	expireAll := log.Config{Delete: true}
	for name, change := range map[string]func(*logModel) log.Config{
		"limit raised":   func(m *logModel) log.Config { return simPolicy(m.sim.image, m.id) },
		"leader deposed": func(m *logModel) log.Config { m.failOver(2); return expireAll },
	} {
		t.Run(name, func(t *testing.T) {
			s, m := newRetainedScenario(t)
			plan, ok := m.leader().replica(m.id).PlanCleanup(expireAll, s.clock())
			s.require(ok, "nothing has expired")
			policy := change(m)
			s.node(1).process.applyImage(s.image)
			s.must(plan.Issue(policy))
			s.runFor(time.Second) // checks OnlyLeaderDeletes
		})
	}
}

func TestFollowerDeletesOnFullDisk(t *testing.T) {
	s, m := newRetainedScenario(t)
	follower := s.node(3).process
	s.must(follower.logs[m.id].Sync())
	follower.fs.Add(vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpWrite }, Err: syscall.ENOSPC})
	follower.manager.SetHealth(DiskFailing)
	m.writeCommitted() // every later message carries records that the follower cannot store
	before := follower.logs[m.id].Bounds().SizeBytes
	m.setRetention("")
	s.runUntil("free space", time.Minute, func() bool { return follower.logs[m.id].Bounds().SizeBytes < before })
}

func TestLostSegmentsDoNotSpread(t *testing.T) {
	s, m := newRetainedScenario(t)
	n := s.node(3)
	s.must(n.process.logs[m.id].Sync())
	s.must(n.process.shared.Journal.WriteMarks())
	n.process.kill()
	files, err := n.disk.ReadDir(simDir(m.id))
	s.must(err)
	for _, f := range files {
		if strings.HasPrefix(f.Name, strings.Repeat("0", 20)) {
			s.must(n.disk.Remove(path.Join(simDir(m.id), f.Name)))
		}
	}
	m.deletable = Never // the test checks the other replicas itself
	s.isolateOnly(3)    // or the leader would have the follower rebuilt
	for range 2 {
		n.process.kill()
		n.start(keepDisk)
		s.runFor(5 * time.Second)
	}
	s.require(n.process.logs[m.id].Bounds().Start > 0, "no segment was lost")
	clear(s.network.cut)
	m.failOver(3)
	m.writeCommitted()
	m.failOver(2)
	s.runFor(5 * time.Second)
	for _, other := range s.nodes[:2] {
		s.require(other.process.logs[m.id].Bounds().Start == 0, "an intact replica adopted the loss")
	}
}
