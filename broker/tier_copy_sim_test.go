package broker

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer/peertest"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/tier"
)

// snapshot returns a cluster with a copy of the metadata and the disks, which shares the store. It is not started.
func (s *tierSim) snapshot() *tierSim {
	c := &testCluster{
		stubMetadata: newStubMetadata(), t: s.t, mode: s.mode, network: peertest.NewNetwork(s.t),
		nodes: map[ids.BrokerID]*testNode{}, id: s.id,
	}
	c.img = s.Image()
	for b, n := range s.nodes {
		mem := n.mem.ProcessKillImage()
		c.nodes[b] = &testNode{mem: mem, disk: vfstest.NewFault(mem)}
	}
	snapshot := &tierSim{
		testCluster: c, store: s.store, rnd: s.rnd, processes: map[ids.BrokerID]*tierProcess{},
		values: slices.Clone(s.values), history: "copy",
	}
	snapshot.isCopy.Store(true)
	snapshot.hookNodes()
	return snapshot
}

// readable returns the offsets that the leader serves. It fails the test if one has a record of another history.
func (s *tierSim) readable() (offsets []ids.Offset) {
	s.t.Helper()
	_, shard := s.leader()
	for off := shard.Bounds().Start; int(off) < len(s.values); off++ {
		chunks, _, _ := shard.Read(s.t.Context(), off, 1, true, nil)
		if values := chunkValues(s.t, chunks, off); len(values) > 0 {
			if values[0] != s.values[off] {
				s.t.Errorf("offset %d has %.12q, want %.12q", off, values[0], s.values[off])
			}
			offsets = append(offsets, off)
		}
	}
	return offsets
}

// checkReadableFrom checks that all records from the given offset on are served, and that no earlier one is wrong.
func (s *tierSim) checkReadableFrom(from ids.Offset) {
	s.t.Helper()
	offsets := slices.DeleteFunc(s.readable(), func(off ids.Offset) bool { return off < from })
	if len(offsets) != len(s.values)-int(from) {
		s.t.Errorf("of the offsets from %d to %d, the %q history serves %v", from, len(s.values)-1, s.history, offsets)
	}
}

// uploadMore writes two segments, and waits until they are only in the store.
func (s *tierSim) uploadMore() {
	s.t.Helper()
	s.writeLarge(7)
	s.await("the trim", func() bool {
		_, shard := s.leader()
		return int(shard.Bounds().LocalStart) >= len(s.values)-3
	})
}

// takeOver calls TakeOver until it succeeds or fails.
func (s *tierSim) takeOver() error {
	service := s.nodes[1].b.Tier()
	o, err := service.Ownership(s.t.Context())
	for found := o.FoundID(); err == nil && o.Obstacle != nil; time.Sleep(time.Second) {
		o, err = service.TakeOver(s.t.Context(), found)
	}
	return err
}

// restartWithoutManifest makes the cluster rebuild its manifest from the objects, including those of other histories.
func (s *tierSim) restartWithoutManifest() {
	s.crashAll(false)
	for name := range s.store.Objects() {
		if strings.HasSuffix(name, ".manifest") {
			s.store.Set(name, nil)
		}
	}
	s.startAll()
	time.Sleep(40 * time.Second)
}

// copyScenario is what happens after a snapshot.
type copyScenario string

const (
	besideAtOnce     copyScenario = "beside at once" // before the original's next claim
	besideIdle       copyScenario = "beside an idle original"
	besideBusy       copyScenario = "beside a busy original"
	besideRestarting copyScenario = "beside a restarting original"
	inPlace          copyScenario = "in place"
)

// runBeside runs a copy that does all it can to the store, while the original must lose nothing.
func runBeside(original, snapshot *tierSim, scenario copyScenario) {
	t := original.t
	if scenario == besideBusy || scenario == besideRestarting {
		original.uploadMore()
	}
	if scenario == besideRestarting {
		original.crashAll(false)
	}
	if scenario != besideAtOnce {
		snapshot.startAll()
	}
	snapshot.writeLarge(7)
	time.Sleep(30 * time.Second)
	if scenario == besideRestarting {
		original.startAll()
	}
	if err := snapshot.takeOver(); !errors.Is(err, tier.ErrOwnerRunning) {
		t.Errorf("a takeover beside the original returned %v", err)
	}
	snapshot.checkReadableFrom(7)

	snapshot.setConfigs("retention.bytes=1")
	snapshot.deleteRecords(12)
	if scenario != besideIdle {
		original.uploadMore()
	}
	time.Sleep(15 * time.Second)
	snapshot.checkReadableFrom(12)
	snapshot.execute(metadata.DeleteTopics{Topics: []metadata.TopicRef{{ID: snapshot.id.Topic}}})
	time.Sleep(15 * time.Second)
	original.checkReadableFrom(7)
}

// runInPlace replaces the original with the copy, and then the copy with the original.
func runInPlace(original, snapshot *tierSim) {
	original.uploadMore()
	original.checker.Store(nil)
	original.crashAll(false)
	snapshot.startAll()
	snapshot.setConfigs("retention.bytes=-1")
	snapshot.writeLarge(4)
	time.Sleep(30 * time.Second)
	snapshot.checkReadableFrom(7)
	for _, histories := range [][2]*tierSim{{snapshot, original}, {original, snapshot}} {
		owner, former := histories[0], histories[1]
		owner.isCopy.Store(false)
		former.isCopy.Store(true)
		owner.must(owner.takeOver())
		owner.uploadMore()
		owner.restartWithoutManifest()
		owner.checkReadableFrom(7)

		former.startAll()
		former.writeLarge(4)
		time.Sleep(30 * time.Second)
		former.checkReadableFrom(7)
		owner.crashAll(false)
	}
}

func TestSimCopyOfATieredClusterHarmsNoOtherHistory(t *testing.T) {
	testutil.SlowWithRace(t)
	run := func(t *testing.T, step int64, scenario copyScenario) (steps int64) {
		runCluster(t, log.SyncNone, quorumStream, func(_ *testing.T, c *testCluster) {
			var snapshot *tierSim
			s := newTierSim(c, takeSnapshot, step)
			s.onSnapshot = func(taken *tierSim) {
				if snapshot = taken; scenario == besideAtOnce {
					time.Sleep(time.Second)
					snapshot.startAll()
				}
			}
			s.runFaultySteps()
			steps = s.faultySteps
			s.setConfigs("retention.bytes=-1")
			time.Sleep(6 * time.Second) // the original goes on, even if it is idle
			switch {
			case snapshot == nil:
			case scenario == inPlace:
				runInPlace(s, snapshot)
			default:
				runBeside(s, snapshot, scenario)
			}
		})
		return steps
	}
	steps := run(t, 0, "")
	for _, seed := range testutil.SimSeeds(t, 12, 1) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		for _, scenario := range []copyScenario{besideAtOnce, besideIdle, besideBusy, besideRestarting, inPlace} {
			step := 1 + rnd.Int64N(steps)
			t.Run(fmt.Sprint(scenario, "/", step), func(t *testing.T) { run(t, step, scenario) })
		}
	}
}
