package replica

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

const (
	modeG = metadata.GenerationStart
	modeM = modeG | metadata.MajorityAck
)

// startWithFeatures sets the features of a cluster that has no topics yet.
func (s *simulation) startWithFeatures(f metadata.Features) {
	b := metadata.NewBuilder(s.image)
	b.SetMetadataVersion(metadata.MetadataLatest)
	b.SetFeatures(f)
	s.image = b.Build(s.image.Version() + 1)
}

// finalizeNextFeature finalizes one of the pending features whose prerequisites are finalized, if there is one.
func (s *simulation) finalizeNextFeature() {
	for _, bit := range s.rnd.Perm(len(metadata.AllFeatures.Names())) {
		f := metadata.Features(1 << bit)
		if !s.image.Features().Has(f) && s.execute(metadata.FinalizeFeature{Feature: f}).Err == nil {
			s.counts["finalized"]++
			return
		}
	}
}

// newModeScenario returns a serving Quorum stream or cache, which the controller does not fail over by itself.
func newModeScenario(t testing.TB, f metadata.Features, cache bool) (s *simulation, m *logModel) {
	s = newSimulation(t, 1, 3, false)
	s.startWithFeatures(f)
	s.monitorPaused = true
	if cache {
		m = s.createCache(3)
	} else {
		m = s.createTopic(metadata.ConsistencyQuorum, 3, false)
	}
	s.runUntil("a term", time.Minute, func() bool { return m.term(m.leader()) != nil })
	return s, m
}

func TestFeaturesDetermineWhatOutlastsTheLease(t *testing.T) {
	for _, c := range []struct {
		features             metadata.Features
		cache, writes, reads bool
	}{
		{features: 0},
		{features: modeG},
		{features: modeM, writes: true},
		{features: modeM | metadata.LeaseFreeReads, writes: true, reads: true},
		{features: modeM, cache: true},
		{features: modeM | metadata.LeaseFreeReads, cache: true, reads: true},
		{features: modeM | metadata.FencedCaches, cache: true, writes: true},
		{features: metadata.AllFeatures, cache: true, writes: true, reads: true},
	} {
		t.Run(fmt.Sprint(c.features, "/cache=", c.cache), func(t *testing.T) {
			s, m := newModeScenario(t, c.features, c.cache)
			m.writeCommitted()
			before := m.term(m.leader())
			s.isolate(1, ids.NoBroker)
			s.runFor(2 * simTiming.Expiry)
			s.require((before.Ended() == nil) == c.reads, "the term must end exactly if its readers need the lease")

			term := before.r.Term()
			read := outcome(term.Confirm, 0, Committed)
			res, err := m.append(m.leader(), term, m.newBatch(nil), nil)
			write := outcome(term.Await, res.Next, Committed)
			s.runFor(time.Second)
			if err = cmp.Or(err, *write); (err == nil) != c.writes || (*read == nil) != c.reads {
				t.Errorf("write: %v; read: %v", err, *read)
			}
			s.require(!errors.Is(errors.Join(err, *read), errPending), "a request neither succeeded nor failed")
			s.heal()
			m.writeCommitted()
		})
	}
}

func TestReportedCommitWaitsForTheController(t *testing.T) {
	s, m := newModeScenario(t, 0, false)
	s.isolate(1, ids.NoBroker)
	result := outcome(m.term(m.leader()).Await, m.write(), Committed)
	s.runFor(300 * time.Millisecond)
	s.wantError(*result, errPending)
	s.heal()
	s.wantError(*result, nil)
}

func TestReportedCommitDoesNotWaitForAnUnreachableFollower(t *testing.T) {
	s, m := newModeScenario(t, 0, false)
	s.isolateOnly(3)
	result := outcome(m.term(m.leader()).Await, m.write(), Committed)
	s.runFor(TickInterval)
	s.wantError(*result, nil)
	s.require(slices.Equal(m.partition().Withdrawn(), []ids.BrokerID{3}), "the report must omit only broker 3")
}

func TestReportedCommitChecksTheLeaseAgain(t *testing.T) {
	s, m := newModeScenario(t, 0, false)
	version := m.partition().Version
	result := outcome(m.term(m.leader()).Await, m.write(), Committed)
	s.runUntil("the report", time.Second, func() bool { return m.partition().Version > version })
	m.leader().leaseEnd = s.now
	m.leader().applyImage(s.image)
	m.leader().manager.Tick()
	s.require(*result != nil && !errors.Is(*result, errPending), "the write must fail with an unknown outcome")
}

func TestFeaturesDetermineWhetherAHandoverUsesAnOffset(t *testing.T) {
	for features, want := range map[metadata.Features]ids.Offset{0: 0, modeG: 1, modeSparse: 1, metadata.AllFeatures: 0} {
		s, m := newModeScenario(t, features, false)
		m.writeCommitted()
		end := m.end()
		m.reassign(2, 1, 3)
		s.converge()
		if got := m.end() - end; got != want {
			t.Errorf("with features %q, a handover used %d offsets, want %d", features, got, want)
		}
	}
}

func TestFinalizingFeaturesDoesNotEndTheTerm(t *testing.T) {
	s, m := newModeScenario(t, 0, true)
	term := m.term(m.leader())
	for s.image.Features() != metadata.AllFeatures {
		result := outcome(term.Await, m.write(), Committed)
		s.finalizeNextFeature()
		s.converge()
		s.wantError(cmp.Or(*result, term.Ended()), nil)
	}
	s.require(m.topic().UsesQuorum(m.partition()), "the shard still reports")
}

func TestLeaseDoesNotConfirmReadsWhileAHandoverMaySucceed(t *testing.T) {
	s, m := newModeScenario(t, metadata.AllFeatures, true)
	s.converge()
	term := m.term(m.leader())
	s.isolateOnly(1)
	term.r.shard.readsOnLease = true
	s.wantError(*outcome(term.Confirm, 0, Committed), nil)
	term.r.shard.lead.proposal.handover = true
	s.wantError(*outcome(term.Confirm, 0, Committed), errPending)
}

// newReportElections returns an idle shard with one record, whose commits wait for reports.
func newReportElections(t *testing.T) elections {
	e := newEmptyElections(t, modeG, metadata.ConsistencyQuorum)
	e.commitOne()
	return e
}

func TestLeaderReportsOnceEvenIfAllFollowersHaveTheRecords(t *testing.T) {
	e := newReportElections(t)
	e.writeOne()
	e.sim.require(e.storeProposals() == 0, "the leader reported before a majority had the record")
	e.exchange(2)
	e.exchange(3)
	e.sim.require(e.storeProposals() == 1 && e.on(1).highWatermark == 2, "no report has committed the record")
	e.sim.require(e.storeProposals() == 0, "the leader reported again")
}

func TestReportedCommitRequiresAMajorityThatMayLead(t *testing.T) {
	for want, withdrawn := range map[ids.Offset][]ids.BrokerID{2: {3}, 1: {2, 3}} {
		e := newReportElections(t)
		e.writeOne()
		e.exchange(2)
		e.exchange(3)
		change := e.leader().manager.Proposals().Changes[0]
		change.Withdrawn = withdrawn // as if another change had overtaken the report
		e.alter(change)
		if got := e.on(1).highWatermark; got != want {
			t.Errorf("with %v withdrawn, the high watermark is %d, want %d", withdrawn, got, want)
		}
	}
}

func TestReportWithdrawsTheFollowersThatMustNotLead(t *testing.T) {
	disconnect := func(e elections, wait ticks, brokers ...ids.BrokerID) {
		for _, b := range brokers {
			e.leader().manager.SetPeer(b, false)
		}
		e.tick(wait)
	}
	// These leave broker 3 withdrawn, but with all committed records.
	restartTerm := func(e elections) {
		e.appoint(metadata.PartitionChange{Leader: 1, Withdrawn: []ids.BrokerID{3}})
		e.exchange(2)
		e.exchange(3)
	}
	catchUp := func(e elections) {
		restartTerm(e)
		e.replicate(2)
		e.storeProposals()
		e.replicate(3)
	}
	for name, c := range map[string]struct {
		script func(elections)
		want   []ids.BrokerID
	}{
		"lacks a record that a majority has": {func(e elections) { e.writeOne(); e.exchange(2) }, []ids.BrokerID{3}},
		"briefly absent from an idle shard":  {func(e elections) { disconnect(e, 1, 3) }, nil},
		"lagging":                            {func(e elections) { disconnect(e, 2*graceTicks, 3) }, []ids.BrokerID{3}},
		"lagging like all others":            {func(e elections) { disconnect(e, 2*graceTicks, 2, 3) }, nil},
		"lacks inherited records":            {restartTerm, []ids.BrokerID{3}},
		"has caught up":                      {catchUp, nil},
		"lacks a deletion": {func(e elections) {
			catchUp(e)
			e.deletable = 1
			e.sim.must(e.term(e.leader()).AdvanceStart(1))
		}, []ids.BrokerID{3}},
	} {
		t.Run(name, func(t *testing.T) {
			e := newReportElections(t)
			c.script(e)
			e.storeProposals()
			if got := e.partition().Withdrawn(); !slices.Equal(got, c.want) {
				t.Errorf("withdrawn = %v, want %v", got, c.want)
			}
		})
	}
}

// modeSparse has every feature except dense offsets.
const modeSparse = metadata.AllFeatures &^ metadata.DenseOffsets
