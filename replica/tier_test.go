package replica

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// newEpochHistory returns a log of eight records. Each two of them were written in one of the given epochs, and an
// epoch without records lies between any two of those.
func newEpochHistory(t *testing.T) (_ elections, _ *Term, epochs []metadata.EpochStart) {
	e, _ := newSingleReplica(t, false)
	e.sim.models = nil
	for i := range ids.Offset(4) {
		e.appoint(metadata.PartitionChange{Leader: 1})
		e.appoint(metadata.PartitionChange{Leader: 1})
		epochs = append(epochs, metadata.EpochStart{Epoch: e.partition().Epoch, Offset: 2 * i})
		e.sim.appendPlain(e.awaitTerm(), 1)
		e.sim.appendPlain(e.awaitTerm(), 1)
	}
	return e, e.awaitTerm(), epochs
}

// A consumer compares these results with the epoch of the last record that it has read. If they differ, it concludes
// that the log was truncated, and rewinds or fails (KIP-320). So they must not depend on where the records are stored.
func TestEpochLookupsDoNotDependOnWhereTheRecordsAre(t *testing.T) {
	for _, c := range []struct{ start, localStart, uploadedEnd ids.Offset }{
		{0, 0, 4}, {0, 4, 4}, {1, 3, 5}, {3, 6, 6}, {3, 8, 8}, {2, 2, 2},
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			_, untiered, _ := newEpochHistory(t)
			e, term, epochs := newEpochHistory(t)
			e.sim.must(untiered.AdvanceStart(c.start))
			tier := metadata.Tier{Start: c.start, End: c.uploadedEnd}
			if c.start < c.uploadedEnd {
				tier.Epochs = epochs[c.start/2 : (c.uploadedEnd+1)/2]
			}
			e.setTier(tier)
			e.sim.must(term.AdvanceStart(c.localStart))
			for offset := range ids.Offset(10) {
				if got, want := term.EpochAt(offset), untiered.EpochAt(offset); got != want {
					t.Errorf("offset %d has epoch %d, but %d without tiering", offset, got, want)
				}
			}
			for asked := ids.NoEpoch; asked <= e.partition().Epoch+1; asked++ {
				epoch, end := term.EndOfEpoch(asked)
				if wantEpoch, wantEnd := untiered.EndOfEpoch(asked); epoch != wantEpoch || end != wantEnd {
					t.Errorf("the lookup of epoch %d finds epoch %d ending at %d, but %d ending at %d without tiering",
						asked, epoch, end, wantEpoch, wantEnd)
				}
			}
		})
	}
}

func TestInMemoryShardHasNoEpochHistory(t *testing.T) {
	s, m, r := newInMemoryScenario(t)
	epoch, end := r.Term().EndOfEpoch(m.partition().Epoch)
	s.require(epoch == ids.NoEpoch && end == ids.NoOffset && r.Term().EpochAt(0) == ids.NoEpoch,
		"a consumer would validate its position against an epoch that the shard does not record")
}

// newUploadScenario returns a tiered shard with three committed records, of which the first two are uploaded.
func newUploadScenario(t *testing.T) (elections, TieredLog) {
	e := newElections(t, false)
	e.queue().writeOne()
	e.writeOne()
	e.commitOne()
	e.sim.models = nil
	e.setTier(metadata.Tier{End: 2})
	l, tiered := e.term(e.leader()).Tiered()
	e.sim.require(tiered, "the leader's record log is not tiered")
	return e, l
}

func (e elections) wantLocalStart(want ids.Offset) {
	e.sim.t.Helper()
	e.sim.runFor(2 * time.Second)
	for _, n := range e.sim.nodes {
		got := n.process.logs[e.id].Bounds().Start
		e.sim.require(got == want, fmt.Sprintf("broker %d keeps the records from %d on, want %d", n.broker, got, want))
	}
}

func TestOnlyTheLeadersRecordLogIsTiered(t *testing.T) {
	e, _ := newUploadScenario(t)
	_, tiered := e.following(2).Tiered()
	e.sim.require(!tiered, "a follower would upload and trim")
	queue := e.queueTerm()
	_, tiered = queue.Tiered()
	e.sim.require(!tiered && queue.Tier() == nil, "the queue log would share the objects of the record log")
	e.setTier(metadata.Tier{})
	e.sim.wantError(queue.AdvanceStart(1), nil) // it does not wait for the uploads of the record log
}

func TestTrimDeletesOnlyUploadedRecords(t *testing.T) {
	e, l := newUploadScenario(t)
	e.sim.wantError(l.Trim(3), ErrNotUploaded)
	e.wantLocalStart(0)
	e.sim.must(l.Trim(2))
	e.wantLocalStart(2)
}

func TestNothingIsDeletedLocallyBeforeTheFirstUpload(t *testing.T) {
	e := newElections(t, false)
	e.editTopic(func(t *metadata.Topic) { t.TierGeneration = 1 })
	e.spreadImage()
	l, _ := e.term(e.leader()).Tiered()
	e.sim.wantError(l.Trim(1), ErrNotUploaded)
	e.sim.wantError(l.AdvanceStart(1), ErrNotUploaded)
	e.wantLocalStart(0)
}

func TestUploaderOfAnEarlierTierGenerationIsRejected(t *testing.T) {
	for name, edit := range map[string]func(*metadata.Topic){
		"switched off": func(t *metadata.Topic) { t.TierGeneration, t.Partitions[0].Tier = 0, nil },
		"switched off and on": func(t *metadata.Topic) {
			t.TierGeneration, t.Partitions[0].Tier = 2, &metadata.Tier{Generation: 2, Version: 1, End: 2}
		},
	} {
		t.Run(name, func(t *testing.T) {
			e, l := newUploadScenario(t)
			current, err := l.Current()
			e.sim.require(err == nil && current == e.partition().Tier, "the uploader does not see the stored tier")
			e.editTopic(edit)
			e.spreadImage()
			_, err = l.Current()
			e.sim.wantError(err, ErrNotTiered)
			e.sim.wantError(l.Trim(2), ErrNotTiered)
			e.wantLocalStart(0)
		})
	}
}

func TestUploaderOfAFormerLeaderIsRejected(t *testing.T) {
	e, l := newUploadScenario(t)
	e.sim.must(l.CheckWriter(false))
	e.elect(2, 3)
	_, err := l.Current()
	for _, err := range []error{err, l.Trim(2), l.CheckWriter(false)} {
		e.sim.wantNotLeader(err, 2, e.partition().Epoch)
	}
	e.wantLocalStart(0)
}

// The Tier's start becomes the log start offset, so a lower one would offer deleted records to the readers again.
func TestFirstTierBeginsAtTheLogStartOffset(t *testing.T) {
	e := newElections(t, false)
	e.commitOne()
	e.sim.must(e.term(e.leader()).AdvanceStart(1))
	e.editTopic(func(t *metadata.Topic) { t.TierGeneration = 1 })
	e.spreadImage()
	l, _ := e.term(e.leader()).Tiered()
	first, err := l.Current()
	e.sim.must(err)
	e.sim.require(first.Version == 0 && first.Start == 1 && first.End == 1, fmt.Sprintf("the first tier is %+v", first))
}

// The first Tier would start after the lost records, and all replicas would then delete them.
func TestFirstTierWaitsWhileAnotherReplicaMayHaveTheOldestRecords(t *testing.T) {
	markDamaged := func(m *logModel) {
		m.sim.runFor(time.Second)
		p := m.sim.node(3).process
		p.proposing = true // it awaits its rebuild
		p.manager.MarkDamaged(m.id)
	}
	for name, c := range map[string]struct {
		lostOn  []ids.BrokerID
		broker3 func(*logModel) // nil if it stays cut off
		want    error
	}{
		"nothing is lost":                 {nil, nil, nil},
		"broker 3 is silent":              {[]ids.BrokerID{1, 2}, nil, ErrNotReady},
		"broker 3 has lost them too":      {[]ids.BrokerID{1, 2, 3}, func(*logModel) {}, nil},
		"broker 3 is damaged, with them":  {[]ids.BrokerID{1, 2}, markDamaged, ErrNotReady},
		"broker 3 is damaged, lacks them": {[]ids.BrokerID{1, 2, 3}, markDamaged, nil},
	} {
		t.Run(name, func(t *testing.T) {
			s, m := newHeadScenario(t, 4)
			m.editTopic(func(t *metadata.Topic) { t.TierGeneration = 1 })
			m.loseOldestSegment(c.lostOn...)
			m.startNewTerm(1)
			if c.broker3 != nil {
				c.broker3(m)
				clear(s.network.cut)
			}
			s.runFor(10 * time.Second)
			l, _ := m.awaitTerm().Tiered()
			_, err := l.Current()
			s.wantError(err, c.want)
			s.require(l.OthersMayHaveHead() == (c.want != nil),
				"the uploader must wait exactly if the records may return")
		})
	}
}

func TestRecordsThatLeaveTheDiskDuringAReadComeFromTheObjectStoreUnlessDeleted(t *testing.T) {
	for name, c := range map[string]struct {
		tier     *metadata.Tier
		uploaded bool
	}{
		"trimmed":                 {&metadata.Tier{Generation: 1, Version: 2, Start: 3, End: 4}, true},
		"deleted":                 {&metadata.Tier{Generation: 1, Version: 2, Start: 4, End: 4}, false},
		"deleted without tiering": {nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			s, m, term, _ := newTieredScenario(t)
			r := m.leader().replica(m.id)
			r.store = interruptedStore{r.store, func() {
				m.editTopic(func(t *metadata.Topic) {
					t.Partitions[0].Tier = c.tier
					if c.tier == nil {
						t.TierGeneration = 0
					}
				})
				m.leader().applyImage(s.image)
				s.must(term.AdvanceStart(4))
			}}
			if c.uploaded {
				s.wantRead(term.Reader(ReadOptions{}), 3, 3)
			} else {
				s.wantOutOfRange(term.Reader(ReadOptions{}), 3, 4, 6)
			}
		})
	}
}

func TestFollowerDoesNotServeFromTheObjectStore(t *testing.T) {
	e, l := newUploadScenario(t)
	e.sim.must(l.Trim(2))
	e.wantLocalStart(2)
	_, _, err := e.following(2).Reader(ReadOptions{}).Read(t.Context(), 0, 1<<20, true, nil)
	e.sim.wantError(err, ErrNotFollowing)
}

// A new leader may not know yet that the uploaded records are committed. It must then compare their epochs.
func TestNewLeaderKeepsItsLogUnlessItContradictsTheObjectStore(t *testing.T) {
	for name, c := range map[string]struct {
		epochOf func(written ids.LeaderEpoch) []metadata.EpochStart
		wantEnd ids.Offset
	}{
		"same epoch": {func(e ids.LeaderEpoch) []metadata.EpochStart {
			return []metadata.EpochStart{{Epoch: e}}
		}, 3},
		"unknown epoch": {func(ids.LeaderEpoch) []metadata.EpochStart { return nil }, 3},
		"later epoch": {func(e ids.LeaderEpoch) []metadata.EpochStart {
			return []metadata.EpochStart{{Epoch: e}, {Epoch: e + 1, Offset: 1}}
		}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			e := newElections(t, false)
			written := e.partition().Epoch
			e.writeOne()
			e.writeOne()
			e.give(1, 2, e.take(1, 2)...) // without a later message, broker 2 does not learn of a commit
			e.sim.models = nil
			e.appoint(metadata.PartitionChange{Leader: 3})
			e.appoint(metadata.PartitionChange{Leader: 2})
			e.setTier(metadata.Tier{End: 2, Epochs: c.epochOf(written)})
			e.exchange(3)
			e.tick(graceTicks)
			e.replicate(3)
			end := e.awaitTerm().Bounds().End
			e.sim.require(end == c.wantEnd, fmt.Sprint("the leader continues at offset ", end, ", want ", c.wantEnd))
			kept := e.preservedLogs(2) > 0
			e.sim.require(kept == (c.wantEnd == 2), "the files must be set aside exactly if the log is replaced")
		})
	}
}

func TestSingleReplicaContinuesAfterTheObjectStoreOnceItsDiskWorks(t *testing.T) {
	s := newSimulation(t, 1, 1, false)
	s.runFor(time.Second) // until the node has its lease
	e := elections{s.createTopic(metadata.ConsistencyLeader, 1, true)}
	s.models = nil
	p := e.leader()
	storage := p.watchStorage()
	storage.openErr = syscall.EMFILE
	e.setTier(metadata.Tier{End: 5})
	p.runJobs()
	s.require(!e.serving(), "the leader would reuse the offsets of uploaded records")
	storage.openErr = nil
	s.require(e.awaitTerm().Bounds().End == 5, "the leader does not continue after the uploaded records")

	e.setTier(metadata.Tier{End: 9})
	e.appoint(metadata.PartitionChange{Leader: 1})
	s.require(e.awaitTerm().Bounds().End == 9 && e.preservedLogs(1) == 0,
		"a log without records must be replaced without leaving its files to an operator")
}

func TestRestartedLeaderOfATieredShardComparesItsLogOnlyOnceThatIsOpen(t *testing.T) {
	e, _ := newSingleReplica(t, true)
	e.writeOne()
	e.commitOne()
	e.setTier(metadata.Tier{End: 1})
	e.sim.restart(1, keepDisk)
	e.sim.runFor(5 * time.Second)
	e.sim.require(e.awaitTerm().Bounds().End == 2, "the records that were not uploaded yet are lost")
}
