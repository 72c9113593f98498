package replica

import (
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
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
	s.wantError(*outcome(term.Await, end, Committed), nil)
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
