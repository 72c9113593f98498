package replica

import (
	"slices"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

const transactionalProducer = 100

// appendTransactional appends one record with a value of the given size to the transaction of transactionalProducer.
func (s *simulation) appendTransactional(term *Term, sequence int32, valueBytes int) {
	by := &recordbatch.Producer{ID: transactionalProducer, BaseSequence: sequence}
	in := s.newInput(recordbatch.BuilderOptions{Producer: by, Transactional: true}, valueBytes)
	in.Verification, _ = term.r.log.BeginVerification(by.ID, by.Epoch)
	_, err := term.Append(in)
	s.must(err)
	term.Commit(true)
}

func (s *simulation) endTransaction(term *Term, commit bool) {
	_, err := term.Append(log.AppendInput{End: &EndTransaction{ProducerID: transactionalProducer, Commit: commit}})
	s.must(err)
	term.Commit(true)
}

// newAbortScenario returns a log with these offsets:
//
//	0 aborted, 1 plain, 2 abort marker, 3 committed, 4 commit marker, 5 open transaction
func newAbortScenario(t *testing.T) (*simulation, *logModel, *Term) {
	s, m, term := newReadScenario(t, 1)
	s.appendTransactional(term, 0, 1)
	s.appendPlain(term, 1)
	s.endTransaction(term, false)
	s.appendTransactional(term, 1, 1)
	s.endTransaction(term, true)
	s.appendTransactional(term, 2, 1)
	return s, m, term
}

// readStable returns the chunks of a stable read, which are released when the test ends.
func (s *simulation) readStable(term *Term, from ids.Offset, maxBytes int) (Reader, []log.Chunk) {
	reader := term.Reader(ReadOptions{Stable: true, TrustCache: true, Regions: true})
	chunks, _, err := reader.Read(s.t.Context(), from, maxBytes, true, nil)
	s.must(err)
	s.t.Cleanup(func() { release(chunks) })
	return reader, chunks
}

func TestAbortedListsTheTransactionsOfTheBatchesThatWereRead(t *testing.T) {
	aborted := []log.AbortedTransaction{{ProducerID: transactionalProducer, First: 0, Marker: 2, Stable: 3}}
	for name, c := range map[string]struct {
		from     ids.Offset
		maxBytes int
		tiered   bool
		want     []log.AbortedTransaction
	}{
		"whole log":                      {maxBytes: 1 << 20, want: aborted},
		"aborted batch":                  {maxBytes: 1, want: aborted},
		"plain batch in the transaction": {from: 1, maxBytes: 1},
		"committed transaction":          {from: 3, maxBytes: 1 << 20},
		"local records of a tiered log":  {maxBytes: 1 << 20, tiered: true, want: aborted},
	} {
		t.Run(name, func(t *testing.T) {
			s, m, term := newAbortScenario(t)
			if c.tiered {
				m.upload(0, 0)
			}
			reader, chunks := s.readStable(term, c.from, c.maxBytes)
			if got, err := reader.Aborted(c.from, chunks); err != nil || !slices.Equal(got, c.want) {
				t.Errorf("got %+v and %v, want %+v", got, err, c.want)
			}
		})
	}
}

func TestAbortedIncludesATransactionInsideARegion(t *testing.T) {
	s, _, term := newRegionScenario(t, 1)
	s.appendPlain(term, regionBatchBytes)
	s.appendTransactional(term, 0, regionBatchBytes)
	s.endTransaction(term, false)
	s.appendPlain(term, regionBatchBytes)
	s.appendPlain(term, regionBatchBytes)
	reader, chunks := s.readStable(term, 0, 1<<20)
	holdsTransaction := func(c log.Chunk) bool { return c.Region != nil && c.Region.Base <= 1 && c.Region.End >= 3 }
	s.require(slices.ContainsFunc(chunks, holdsTransaction), "the transaction is not in a region")
	want := []log.AbortedTransaction{{ProducerID: transactionalProducer, First: 1, Marker: 2, Stable: 3}}
	if got, err := reader.Aborted(0, chunks); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %+v and %v, want %+v", got, err, want)
	}
}

// An empty list would make the caller deliver the aborted records that it has read.
func TestAbortedFailsIfItsListMayBeIncomplete(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*logModel, *Term) error
		want   errcode.Kind
	}{
		"records deleted": {
			func(_ *logModel, term *Term) error { return term.AdvanceStart(3) }, errcode.OffsetOutOfRange,
		},
		"records evicted from the cache": {
			func(m *logModel, term *Term) error { m.upload(0, 3).evictions = 1; return term.AdvanceStart(3) },
			errcode.Of(ErrReadAgain),
		},
		"term ended": {
			func(m *logModel, _ *Term) error { m.leader().expireLease(); return nil }, errcode.NotLeader,
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, m, term := newAbortScenario(t)
			reader, chunks := s.readStable(term, 0, 1<<20)
			s.must(c.change(m, term))
			if _, err := reader.Aborted(0, chunks); err == nil || errcode.Of(err) != c.want {
				t.Errorf("got %v, want the kind %v", err, c.want)
			}
		})
	}
}

func TestReadCommittedHidesAbortedAndOpenTransactions(t *testing.T) {
	s, _, term := newAbortScenario(t)
	for from, want := range map[ids.Offset][]ids.Offset{0: {1, 2, 3, 4}, 3: {3, 4}, 5: nil} {
		chunks, n, err := term.Reader(ReadOptions{}).ReadCommitted(t.Context(), from, 1<<20, true, nil)
		s.must(err)
		next := from
		for _, c := range chunks {
			s.require(len(c.Data) > 0, "a chunk is empty")
			n -= len(c.Data)
		}
		_, err = yieldBatches(chunks, from, func(batch []byte) error {
			h, err := recordbatch.ParseHeader(batch)
			s.require(ids.Offset(h.BaseOffset) == next, "the batches leave a gap")
			next = ids.Offset(h.NextOffset())
			return err
		})
		s.must(err)
		s.require(n == 0 && next == 5, "the result has the wrong size or end")
		if got := s.offsetsIn(chunks); !slices.Equal(got, want) {
			t.Errorf("from %d: records at %v, want %v", from, got, want)
		}
	}
}

func TestReadCommittedHidesAbortedRecordsInTheObjectStore(t *testing.T) {
	for _, evictions := range []int{0, 2} {
		s, m, term := newAbortScenario(t)
		remote := m.upload(0, 5)
		s.must(term.AdvanceStart(5))
		remote.evictions = evictions
		chunks, _, err := term.Reader(ReadOptions{}).ReadCommitted(t.Context(), 0, 1<<20, true, nil)
		s.must(err)
		if got, want := s.offsetsIn(chunks), []ids.Offset{1, 2, 3, 4}; !slices.Equal(got, want) {
			t.Errorf("after %d evictions: records at %v, want %v", evictions, got, want)
		}
		s.require(remote.unreleased == 0, "a chunk was not released")
	}
}
