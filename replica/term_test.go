package replica

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

func TestLevelsWaitForTheirReplicas(t *testing.T) {
	s, m, term := newScenario(t, metadata.ConsistencyQuorum, true)
	s.node(2).process.pausedUntil = s.now + 100*time.Millisecond
	s.node(3).process.pausedUntil = s.now + 300*time.Millisecond
	end := m.write()
	s.wantError(*outcome(term.Await, end, Local), nil)
	committed, all := outcome(term.Await, end, Committed), outcome(term.Await, end, Copies(3))
	s.wantError(*committed, errPending)
	s.runFor(200 * time.Millisecond)
	s.wantError(*committed, nil)
	s.wantError(*all, errPending)
	s.runFor(200 * time.Millisecond)
	s.wantError(*all, nil)
}

func TestOnlySyncedRecordsCommitInOnCommitMode(t *testing.T) {
	s := newSimulation(t, 1, 1, true)
	m := s.createTopic(metadata.ConsistencyLeader, 1, true)
	s.converge()
	term, end := m.term(m.leader()), m.write()
	synced := outcome(term.Await, end, Committed)
	s.wantError(*synced, errPending)
	s.runFor(time.Second)
	s.wantError(*synced, nil)

	unsynced := outcome(term.Await, m.write(), Committed)
	term.r.OnDurable(end, syscall.EIO)
	s.wantError(*unsynced, ErrStopped)
	s.wantError(*outcome(term.Await, end+1, Committed), ErrStopped)
	s.wantError(*outcome(term.Await, end, Committed), nil)
	_, err := term.Append(log.AppendInput{})
	s.wantError(err, ErrStopped)
	s.runFor(time.Second)
	s.require(term.ReadLimit() == end, "a sync was believed after a failed one")
}

// An empty result would look like a gap left by compaction, and the reader would skip committed records.
func TestReadOfRecordsHiddenByAFailedSyncFails(t *testing.T) {
	s := newSimulation(t, 1, 1, false)
	m := s.createTopic(metadata.ConsistencyLeader, 1, true)
	s.converge()
	term := m.term(m.leader())
	end := m.write()
	s.require(term.ReadLimit() == end, "the records were not committed")
	term.r.OnDurable(0, syscall.EIO)
	s.require(term.ReadLimit() < end, "unsynced records are still visible")
	reader := term.Reader(ReadOptions{})
	_, _, err := reader.Read(t.Context(), end-1, 1<<20, true, nil)
	s.wantError(err, ErrStopped)
	_, _, err = reader.Read(t.Context(), term.ReadLimit(), 1<<20, true, nil)
	s.wantError(err, ErrStopped)
	_, _, err = reader.ReadCommitted(t.Context(), end-1, 1<<20, true, nil)
	s.wantError(err, ErrStopped)
	_, _, err = reader.Read(t.Context(), end, 1<<20, true, nil)
	s.wantError(err, nil)
}

func TestTermEndsWithoutAMajority(t *testing.T) {
	s, m, term := newScenario(t, metadata.ConsistencyQuorum, true)
	s.isolate(1, 2, 3, ids.NoBroker)
	write, read := outcome(term.Await, m.write(), Committed), outcome(term.Confirm, 0, 0)
	s.runUntil("the rejection of acks=1", 3*time.Second, func() bool { return term.CheckMajority() != nil })
	s.wantError(term.CheckMajority(), ErrNoMajority)
	s.runUntil("the end of the term", 3*time.Second, func() bool { return term.Ended() != nil })
	s.heal()
	s.converge()
	for _, err := range []error{*write, *read, *outcome(term.Await, 0, Local)} {
		s.wantError(err, term.Ended())
	}
}

func TestTermSurvivesAReplicaSetChange(t *testing.T) {
	s, m, term := newScenario(t, metadata.ConsistencyQuorum, true)
	for _, replicas := range [][]ids.BrokerID{{1}, {1, 2, 3}} {
		m.write()
		m.reassign(replicas...)
		s.converge()
		s.wantError(term.Ended(), nil)
		s.require(term.FirstEpoch() == 0 && term.Bounds().Epoch == m.partition().Epoch, "the term has the wrong epochs")
		s.require(s.node(3).process.Exists(m.id) == (len(replicas) == 3), "the files do not match the replica set")
	}
}

func TestLeaseLapseBetweenTicksStartsANewTerm(t *testing.T) {
	s, m, term := newScenario(t, metadata.ConsistencyLeader, true)
	p := m.leader()
	p.leaseEnd = s.now
	_, err := term.Append(log.AppendInput{})
	s.wantError(err, ErrLeaseExpired)
	s.wantError(*outcome(term.Confirm, 0, 0), ErrLeaseExpired)
	p.leaseEnd = s.now + time.Second
	p.manager.Tick()
	s.require(term.Ended() != nil && m.term(p) != nil, "no new term started")
}

func TestHandoverAcknowledgesWritesInFlight(t *testing.T) {
	s, m, term := newScenario(t, metadata.ConsistencyQuorum, true)
	old, end := m.leader().manager, m.write()
	inFlight := outcome(term.Await, end, Copies(3))
	old.SetHealth(Draining)
	_, err := term.Append(log.AppendInput{})
	s.wantError(err, ErrHandover)
	s.runUntil("the successor", 200*time.Millisecond, func() bool {
		return old.PendingHandovers() == 0 && m.term(m.leader()) != nil
	})
	s.wantError(*inFlight, nil)
	for level, want := range map[Level]error{
		Local: nil, Committed: nil, Copies(3): nil, Copies(4): term.Ended(), Deleted: term.Ended(), Stable: term.Ended(),
	} {
		s.wantError(*outcome(term.Await, end, level), want)
	}
	s.wantError(*outcome(term.Await, end+1, Committed), term.Ended())
	var notLeader *errcode.NotLeaderError
	s.require(errors.As(term.Ended(), &notLeader) && notLeader.Leader == 2, "the term does not name its successor")
}

func TestOnlyABriefPauseCountsAsAChangeOfLeader(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyLeader, true)
	s.runFor(10 * time.Second)
	p := m.leader()
	s.require(!p.manager.Status()[0].ChangingLeader, "a serving leader is changing")
	p.proposing = true // the controller never receives the proposal
	p.manager.SetHealth(Draining)
	st := p.manager.Status()[0]
	s.require(st.Reason == ReasonHandover && st.ChangingLeader, "the handover is not reported as routine")
	s.runFor(time.Duration(handoverTicks+1) * TickInterval)
	st = p.manager.Status()[0]
	s.require(st.Reason == "" || !st.ChangingLeader, "a stuck handover is reported as routine")
}

// A reader that sees a record below the high watermark must also find it below the last stable offset.
func TestLastStableEqualsHighWatermarkWithoutTransactions(t *testing.T) {
	const records = 5000
	s := newSimulation(t, 1, 1, false)
	m := s.createTopic(metadata.ConsistencyLeader, 1, true)
	s.converge()
	term := m.term(m.leader())
	var (
		reader sync.WaitGroup
		done   atomic.Bool
	)
	reader.Go(func() {
		for !done.Load() {
			if b := term.Bounds(); b.LastStable != b.HighWatermark {
				t.Errorf("last stable offset %d, high watermark %d", b.LastStable, b.HighWatermark)
				return
			}
		}
	})
	for range records {
		m.write()
	}
	done.Store(true)
	reader.Wait()
	s.require(term.ReadLimit() >= records, "the records were not committed")
}

// interruptedStore calls onRead before each read.
type interruptedStore struct {
	Store
	onRead func()
}

func (s interruptedStore) Read(from, limit ids.Offset, n int, whole bool, dst []log.Chunk) ([]log.Chunk, int, error) {
	s.onRead()
	return s.Store.Read(from, limit, n, whole, dst)
}

func TestReadFailsIfTheTermEndsMeanwhile(t *testing.T) {
	s, m, term := newScenario(t, metadata.ConsistencyQuorum, true)
	m.write()
	s.converge()
	term.r.store = interruptedStore{term.r.store, func() { m.leader().manager.SetHealth(Draining) }}
	chunks, n, err := term.Reader(ReadOptions{}).Read(t.Context(), 0, 1, true, nil)
	if err == nil || n != 0 || len(chunks) != 0 {
		t.Errorf("read %d bytes in %d chunks, %v", n, len(chunks), err)
	}
}

// newInput returns a batch of one record with a value of the given size.
func (s *simulation) newInput(opts recordbatch.BuilderOptions, valueBytes int) log.AppendInput {
	b := recordbatch.NewBuilder(nil, opts)
	b.Append(s.clock().UnixMilli(), []byte("key"), make([]byte, valueBytes))
	data, err := b.Build()
	s.must(err)
	h, err := recordbatch.ParseHeader(data)
	s.must(err)
	return log.AppendInput{Batch: data, Header: h}
}

// appendPlain appends one record without a producer. It neither calls Commit nor tells the model.
func (s *simulation) appendPlain(term *Term, valueBytes int) {
	_, err := term.Append(s.newInput(recordbatch.BuilderOptions{}, valueBytes))
	s.must(err)
}

// queueTerm returns the leader's term for the queue log of m's shard.
func (m *logModel) queueTerm() *Term {
	return newLogModel(m.sim, m.id.WithKind(ids.QueueLog)).term(m.leader())
}

func TestOnlyTheCurrentLeadersTermAppends(t *testing.T) {
	s, m := newManualScenario(t)
	old := m.term(m.leader())
	m.failOver(2)
	current := m.awaitTerm()
	s.runFor(time.Second)
	for name, term := range map[string]*Term{"ended": old, "follower's": m.following(3)} {
		_, err := term.Append(oneRecord(s))
		if notLeader, ok := errors.AsType[*errcode.NotLeaderError](err); !ok || notLeader.Leader != 2 {
			t.Errorf("%s term: got %v, want an error that names broker 2", name, err)
		}
		s.require(term.Bounds().End == m.end(), "the log has changed")
	}
	s.appendPlain(current, 1)
}

func TestQueueLogNeedsTheLeaseIfReadsDo(t *testing.T) {
	for features, want := range map[metadata.Features]error{modeM: ErrLeaseExpired, metadata.AllFeatures: nil} {
		s, m := newModeScenario(t, features, false)
		m.leader().expireLease()
		s.appendPlain(m.term(m.leader()), 1)
		_, err := m.queueTerm().Append(oneRecord(s))
		s.wantError(err, want)
	}
}

func TestRejectedAppendDoesNotWithdrawTheFollowers(t *testing.T) {
	for expected, accepted := range map[ids.Offset]bool{0: true, 1: false} {
		s, m, term := newScenario(t, metadata.ConsistencyLeader, false)
		in := oneRecord(s)
		in.Conditional, in.Expected = true, expected
		_, err := term.Append(in)
		withdraws := len(m.leader().manager.Proposals().Changes) > 0
		if (err == nil) != accepted || withdraws != accepted {
			t.Errorf("expecting offset %d: got %v, withdraws = %t", expected, err, withdraws)
		}
	}
}

func TestMirrorAndClientsNeverShareTheRecordLog(t *testing.T) {
	const readOnly, soonWritable = errcode.PolicyViolation, errcode.NotEnoughReplicas
	for state, c := range map[metadata.MirrorState]struct {
		mirror error
		client errcode.Kind // 0 if the client may write
	}{
		metadata.Mirroring:       {nil, readOnly},
		metadata.MirrorFailed:    {ErrNotMirroring, readOnly},
		metadata.MirrorPromoting: {nil, soonWritable},
		metadata.MirrorStopping:  {nil, soonWritable},
		metadata.MirrorStopped:   {mirror: ErrNotMirroring},
	} {
		t.Run(fmt.Sprint(state), func(t *testing.T) {
			s, m, term := newReadScenario(t, 1)
			m.editTopic(func(t *metadata.Topic) { t.Mirror = &metadata.MirroredTopic{Name: "m", State: state} })
			m.leader().applyImage(s.image)
			copied := oneRecord(s)
			copied.Origin = log.OriginMirror
			_, err := term.Append(copied)
			s.wantError(err, c.mirror)
			s.wantError(term.AdvanceMirroredStart(0), c.mirror)

			_, err = term.Append(oneRecord(s))
			for _, err := range []error{err, term.AdvanceStart(0)} {
				if (err == nil) != (state == metadata.MirrorStopped) || err != nil && errcode.Of(err) != c.client {
					t.Errorf("a client got %v, want the kind %v", err, c.client)
				}
			}
			s.require(term.Bounds().End <= 1, "both have written")
			s.appendPlain(m.queueTerm(), 1)
		})
	}
}

// A producer of this cluster may have the ID of one whose batches a mirror has copied.
func TestBatchIsNoDuplicateOfOneThatAMirrorHasCopied(t *testing.T) {
	s, m, records := newReadScenario(t, 1)
	isDuplicate := func(term *Term) bool {
		res, err := term.Append(s.newInput(recordbatch.BuilderOptions{Producer: &recordbatch.Producer{ID: 7}}, 1))
		s.must(err)
		return res.Duplicate
	}
	queue := m.queueTerm()
	s.require(!isDuplicate(records) && !isDuplicate(queue), "a first batch is a duplicate")
	m.editTopic(func(t *metadata.Topic) {
		t.Mirror = &metadata.MirroredTopic{State: metadata.MirrorStopped, Shards: []metadata.MirroredShard{{Stop: 1}}}
	})
	m.leader().applyImage(s.image)
	s.require(!isDuplicate(records), "a local batch was acknowledged without being stored")
	s.require(isDuplicate(records), "a local batch was stored twice")
	s.require(isDuplicate(queue), "the stop offset applies to the queue log")
}

func TestCommitSyncsOnlyIfRecordsWaitForThat(t *testing.T) {
	for _, c := range []struct {
		syncRecords                  int64
		now, atOnce, inTheBackground bool
	}{
		{now: true},
		{syncRecords: 1, now: true, atOnce: true, inTheBackground: true},
		{syncRecords: 1, inTheBackground: true},
	} {
		s, m, term := newReadScenario(t, 1)
		synced := func() bool { return term.r.log.Bounds().DurableEnd == 1 }
		term.r.SetSyncRecords(c.syncRecords)
		s.appendPlain(term, 1)
		term.Commit(c.now)
		s.require(synced() == c.atOnce, fmt.Sprintf("%+v: wrong result of Commit", c))
		m.leader().shared.Syncer.RunQueued()
		s.require(synced() == c.inTheBackground, fmt.Sprintf("%+v: wrong result of the syncer", c))
	}
}

func TestCancelledWaiterIsNotNotified(t *testing.T) {
	for _, level := range []Level{Committed, Copies(2)} {
		s, m := newManualScenario(t)
		term, end := m.term(m.leader()), m.write()
		var cancelled, kept Waiter
		var notified []*Waiter
		for _, w := range []*Waiter{&cancelled, &kept} {
			w.Until, w.Level = end, level
			w.Notify = func(err error) {
				s.must(err)
				notified = append(notified, w)
			}
			_, err := term.Await(w)
			s.must(err)
		}
		s.require(term.CancelWait(&cancelled), "a registered waiter could not be cancelled")
		m.roundTrips(2)
		s.require(len(notified) == 1 && notified[0] == &kept, "not exactly the other waiter was notified")
		s.require(!term.CancelWait(&kept), "a notified waiter was cancelled")
	}
}

func TestConfirmOnAnIdleShard(t *testing.T) {
	for level, probes := range map[metadata.Consistency]int{metadata.ConsistencyQuorum: 1, metadata.ConsistencyLeader: 0} {
		s, m, term := newScenario(t, level, true)
		leader, follower := m.leader(), s.node(2).process
		result := outcome(term.Confirm, 0, 0)
		s.require(errors.Is(*result, errPending) == (probes > 0), "only a Quorum shard waits for its followers")
		s.require(len(leader.pull(3)) == probes, "wrong number of probes")
		deliver(leader, follower)
		deliver(follower, leader)
		s.wantError(*result, nil)
	}
}

func TestLeaseConfirmsAQuorumReadOnlyWhileItRulesOutASuccessor(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*logModel)
		want   error
	}{
		"valid lease":   {func(*logModel) {}, nil},
		"expired lease": {func(m *logModel) { m.leader().expireLease() }, errPending},
		"damaged log":   {func(m *logModel) { m.leader().manager.MarkDamaged(m.id) }, errPending},
	} {
		t.Run(name, func(t *testing.T) {
			s, m := newModeScenario(t, metadata.AllFeatures, true)
			s.runFor(time.Second)
			term := m.term(m.leader())
			term.r.shard.readsOnLease = true
			m.setFollowers(false)
			c.change(m)
			s.wantError(*outcome(term.Confirm, 0, 0), c.want)
		})
	}
}

func TestConfirmedNeedsATermThatTheLeaseProtects(t *testing.T) {
	s, _, quorum := newScenario(t, metadata.ConsistencyQuorum, true)
	s.require(!quorum.Confirmed(), "a Quorum shard is confirmed without its followers")

	s, m, term := newScenario(t, metadata.ConsistencyLeader, true)
	p := m.leader()
	s.require(term.Confirmed(), "a valid lease does not confirm the term")
	p.leaseEnd = s.now
	s.require(!term.Confirmed(), "an expired lease confirms the term")
	p.leaseEnd = s.now + time.Second
	p.manager.Tick()
	s.require(!term.Confirmed() && m.term(p).Confirmed(), "a renewed lease must confirm only the new term")
}

func TestAdvanceStartReachesTheFollowers(t *testing.T) {
	s, m := newManualScenario(t)
	term, to := m.term(m.leader()), m.end()
	m.deletable = to
	s.must(term.AdvanceStart(to))
	deleted := outcome(term.Await, to, Deleted)
	s.wantError(*deleted, errPending)
	m.roundTrips(3)
	s.wantError(*deleted, nil)
	s.require(term.Bounds().Start == to && m.following(3).Bounds().Start == to, "a replica has kept the records")
}

func TestStartOffsetThatCannotBeStoredDoesNotReachTheFollowers(t *testing.T) {
	s, m := newManualScenario(t)
	term := m.term(m.leader())
	m.write()
	m.roundTrips(3)
	m.leader().failAll(vfstest.OpDatasync)
	m.leader().failAll(vfstest.OpSync)
	err := term.AdvanceStart(term.ReadLimit())
	s.require(errcode.Of(err) == errcode.StorageFailed, fmt.Sprint("got ", err))
	m.roundTrips(3)
	s.require(term.Bounds().Start == 0 && m.following(3).Bounds().Start == 0, "records were deleted")
}

func TestAdvanceStartKeepsRecordsThatAreNotUploaded(t *testing.T) {
	s, m, term, _ := newTieredScenario(t)
	s.wantError(term.AdvanceStart(5), ErrNotUploaded)
	want := Bounds{Start: 1, LocalStart: 3, LastStable: 6, HighWatermark: 6, End: 6, Epoch: m.partition().Epoch}
	s.require(term.Bounds() == want, "the rejected call has changed the bounds")
	s.must(term.AdvanceStart(4))
	want.LocalStart = 4
	s.require(term.Bounds() == want, "not just the local start has changed")
}

func TestEndedTermDeletesNothing(t *testing.T) {
	s, m, term, _ := newTieredScenario(t)
	m.leader().expireLease()
	for _, to := range []ids.Offset{4, 5} { // uploaded or not
		err := term.AdvanceStart(to)
		s.require(errcode.Of(err) == errcode.NotLeader && term.Bounds().LocalStart == 3, fmt.Sprint("got ", err))
	}
}
