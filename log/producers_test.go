package log

import (
	"errors"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

// producerHeader returns the header of an idempotent batch of n records.
func producerHeader(id int64, epoch int16, seq, n int32) *recordbatch.Header {
	return &recordbatch.Header{
		ProducerID: id, ProducerEpoch: epoch, BaseSequence: seq, LastOffsetDelta: n - 1,
		MaxTimestamp: 1000 + int64(seq), RecordCount: n,
	}
}

// TestIdempotence checks Kafka's sequence number and producer epoch rules (KIP-98, KIP-360).
func TestIdempotence(t *testing.T) {
	type step struct {
		h            *recordbatch.Header
		requireFirst bool
		dup          bool
		err          error
	}
	tests := []struct {
		name  string
		steps []step
	}{
		{"required_first_batch_starts_at_zero", []step{{h: producerHeader(1, 0, 0, 3), requireFirst: true}}},
		{
			"required_first_batch_out_of_order", []step{{
				h: producerHeader(1, 0, 3, 1), requireFirst: true, err: ErrOutOfOrderSequence,
			}},
		},
		{
			"unknown_producer_takes_any_sequence",
			[]step{{h: producerHeader(1, 0, 77, 1)}, {h: producerHeader(1, 0, 78, 1)}},
		},
		{"next_sequence", []step{{h: producerHeader(1, 0, 0, 3)}, {h: producerHeader(1, 0, 3, 1)}}},
		{"gap", []step{{h: producerHeader(1, 0, 0, 3)}, {h: producerHeader(1, 0, 4, 1), err: ErrOutOfOrderSequence}}},
		{
			"overlap_is_no_duplicate", []step{{h: producerHeader(1, 0, 0, 3)}, {
				h: producerHeader(1, 0, 1, 2), err: ErrOutOfOrderSequence,
			}},
		},
		{"duplicate_of_last", []step{{h: producerHeader(1, 0, 0, 3)}, {h: producerHeader(1, 0, 0, 3), dup: true}}},
		{
			"duplicate_of_earlier", []step{
				{h: producerHeader(1, 0, 0, 1)},
				{h: producerHeader(1, 0, 1, 1)},
				{h: producerHeader(1, 0, 2, 1)},
				{h: producerHeader(1, 0, 0, 1), dup: true},
			},
		},
		{
			"same_first_other_last", []step{{h: producerHeader(1, 0, 0, 3)}, {
				h: producerHeader(1, 0, 0, 2), err: ErrOutOfOrderSequence,
			}},
		},
		{
			"older_epoch", []step{{h: producerHeader(1, 5, 0, 1)}, {
				h: producerHeader(1, 4, 1, 1), err: ErrInvalidProducerEpoch,
			}},
		},
		{
			"newer_epoch_from_zero",
			[]step{{h: producerHeader(1, 5, 0, 1)}, {h: producerHeader(1, 6, 0, 1)}, {h: producerHeader(1, 6, 1, 1)}},
		},
		{
			"newer_epoch_not_from_zero", []step{{h: producerHeader(1, 5, 0, 1)}, {
				h: producerHeader(1, 6, 1, 1), err: ErrOutOfOrderSequence,
			}},
		},
		{
			"newer_epoch_forgets_batches", []step{{h: producerHeader(1, 5, 0, 1)}, {h: producerHeader(1, 6, 0, 2)}, {
				h: producerHeader(1, 6, 0, 1), err: ErrOutOfOrderSequence,
			}},
		},
		{"wraps_to_zero", []step{{h: producerHeader(1, 0, math.MaxInt32, 1)}, {h: producerHeader(1, 0, 0, 1)}}},
		{
			"straddles_the_wrap", []step{{h: producerHeader(1, 0, math.MaxInt32-1, 4)}, {
				h: producerHeader(1, 0, math.MaxInt32-1, 4), dup: true,
			}, {h: producerHeader(1, 0, 2, 1)}},
		},
		{
			"independent_producers",
			[]step{
				{h: producerHeader(1, 0, 0, 1)},
				{h: producerHeader(2, 0, 0, 1)},
				{h: producerHeader(1, 0, 1, 1)},
				{h: producerHeader(2, 0, 1, 1)},
			},
		},
		{
			"marker_leaves_epoch_without_batches", []step{{h: producerHeader(1, 3, -1, 1)}, {
				h: producerHeader(1, 3, 1, 1), err: ErrOutOfOrderSequence,
			}, {h: producerHeader(1, 3, 0, 1)}},
		},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			table := newProducerTable(10, 5)
			base := ids.Offset(0)
			for i, s := range tc.steps {
				if s.h.BaseSequence < 0 {
					table.append(s.h, base, 0)
					continue
				}
				dup, err := table.check(&AppendInput{Header: *s.h, RequireFirstSequence: s.requireFirst})
				if !errors.Is(err, s.err) || (err == nil) != (s.err == nil) || (dup != nil) != s.dup {
					t.Fatalf("step %d: duplicate %v, %v; want %v, %v", i, dup != nil, err, s.dup, s.err)
				}
				if dup != nil && dup.span() != int64(s.h.LastOffsetDelta)+1 {
					t.Fatalf("step %d: duplicate spans %d offsets", i, dup.span())
				}
				if err == nil && dup == nil {
					table.append(s.h, base, 0)
					base += ids.Offset(s.h.LastOffsetDelta) + 1
				}
			}
		})
	}
}

func TestProducerWindow(t *testing.T) {
	table := newProducerTable(10, 5)
	for i := range int32(8) {
		table.append(producerHeader(1, 0, i, 1), ids.Offset(i), 0)
	}
	for i := range int32(8) {
		dup, err := table.check(&AppendInput{Header: *producerHeader(1, 0, i, 1)})
		if i < 3 {
			if !errors.Is(err, ErrOutOfOrderSequence) {
				t.Errorf("sequence %d has left the window: %v", i, err)
			}
			continue
		}
		if err != nil || dup == nil || dup.base != ids.Offset(i) {
			t.Errorf("sequence %d: %+v, %v", i, dup, err)
		}
	}
	if n := cap(table.byID[1].recent); n > 8 {
		t.Errorf("capacity is %d batches, want at most 8", n)
	}
}

func TestProducerEvictionAndExpiry(t *testing.T) {
	table := newProducerTable(3, 5)
	for i := range int64(3) {
		table.append(producerHeader(i, 0, 0, 1), 0, 100+i)
	}
	table.append(producerHeader(0, 0, 1, 1), 0, 200) // producer 1 is now the least recently used
	table.append(producerHeader(9, 0, 0, 1), 0, 201)
	if table.evicted != 1 || table.byID[1] != nil || table.len() != 3 {
		t.Fatalf("evicted %d, %d left", table.evicted, table.len())
	}
	if n := table.expire(200); n != 1 || table.byID[2] != nil {
		t.Errorf("expired %d", n)
	}
	if n := table.expire(1000); n != 2 || table.byID != nil || table.lru.Len() != 0 {
		t.Errorf("expired %d, %d left in the LRU list", n, table.lru.Len())
	}
	table.append(producerHeader(5, 0, 0, 1), 0, 1000)
	if table.len() != 1 {
		t.Error("producer was not added after the table was emptied")
	}
}

// A retry returns the original offsets, even after rolls, retention and clean or unclean restarts.
func TestProducerStateSurvivesRestarts(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.SegmentBytes = 700 }))
	l := e.open()
	batch := func(seq int32) batchSpec {
		return batchSpec{
			records: 2, size: 60, producer: &recordbatch.Producer{ID: 4, BaseSequence: seq}, timestamp: int64(5000 + seq),
		}
	}
	seq := int32(0)
	for run := range 6 {
		for range 4 {
			if r := mustAppend(t, l, batch(seq)); r.Duplicate || r.Base != ids.Offset(seq) {
				t.Fatalf("run %d: %+v", run, r)
			}
			seq += 2
		}
		for back := int32(2); back <= seq && back <= 128; back += 2 {
			at := seq - back
			in := batch(at).input(t)
			r, err := l.Append(in)
			if err != nil {
				t.Fatalf("run %d, seq %d: retry of %d: %v", run, seq, at, err)
			}
			want := AppendResult{
				Base: ids.Offset(at), Next: ids.Offset(at + 2), Duplicate: true, MaxTimestamp: int64(5001 + at),
			}
			if r != want {
				t.Fatalf("run %d: retry of %d: %+v, want %+v", run, at, r, want)
			}
		}
		in := batch(seq + 2).input(t)
		if _, err := l.Append(in); !errors.Is(err, ErrOutOfOrderSequence) {
			t.Fatalf("run %d: sequence gap returned %v", run, err)
		}
		if run == 3 {
			if err := l.AdvanceStart(l.Bounds().End); err != nil {
				t.Fatal(err)
			}
			e.syncAndMaintain(l)
		}
		e, l = e.restart(l, run%2 == 0)
	}
	var states []ProducerState
	l.Producers(func(p ProducerState) bool { states = append(states, p); return true })
	if len(states) != 1 || states[0].LastSequence != seq-1 || states[0].ID != 4 ||
		states[0].LastTimestamp != int64(5000+seq-1) {
		t.Errorf("%+v", states)
	}
	e.now = e.now.Add(25 * 60 * 60 * 1e9)
	if res, err := l.Maintain(t.Context()); err != nil || res.ExpiredProducers != 1 {
		t.Errorf("a day later: %+v, %v", res, err)
	}
	if r := mustAppend(t, l, batch(5000)); r.Duplicate {
		t.Errorf("expired producer: %+v", r)
	}
}

const nativeID = NativeProducer | 5

// sequenceError returns the SequenceError in err's chain, or nil.
func sequenceError(err error) *errcode.SequenceError {
	var s *errcode.SequenceError
	errors.As(err, &s)
	return s
}

// TestNativeIdempotence checks the sequence number rules for native protocol producers.
func TestNativeIdempotence(t *testing.T) {
	gap := func(expected uint64) *errcode.SequenceError {
		return &errcode.SequenceError{Reason: errcode.SequenceGap, Expected: expected}
	}
	unknown := &errcode.SequenceError{Reason: errcode.SequenceUnknownProducer}
	expired := &errcode.SequenceError{Reason: errcode.SequenceExpired}
	type step struct {
		seq    uint64
		dup    bool
		err    *errcode.SequenceError
		reload bool // reload from a snapshot first, which keeps only 31 bits of the sequence
	}
	tests := []struct {
		name  string
		from  uint64 // initial next sequence number
		steps []step
	}{
		{"counts_batches_from_zero", 0, []step{{seq: 0}, {seq: 1}, {seq: 2}}},
		{"unknown_producer", 0, []step{{seq: 1, err: unknown}, {seq: 0}}},
		{"gap_reports_expected", 0, []step{{seq: 0}, {seq: 1}, {seq: 3, err: gap(2)}, {seq: 2}}},
		{"remembered", 0, []step{{seq: 0}, {seq: 1}, {seq: 0, dup: true}, {seq: 1, dup: true}, {seq: 2}}},
		{
			"older_than_window", 0, []step{
				{seq: 0},
				{seq: 1},
				{seq: 2},
				{seq: 3},
				{seq: 0, err: expired},
				{seq: 1, dup: true},
			},
		},
		{
			"over_31_bits", 1 << 31,
			[]step{{seq: 1 << 31}, {seq: 1<<31 + 1}, {seq: 1 << 31, dup: true}, {seq: 1<<31 + 3, err: gap(1<<31 + 2)}},
		},
		{
			"same_low_31_bits", 1<<31 + 5,
			[]step{{seq: 1<<31 + 5}, {seq: 5, err: expired}, {seq: 1<<32 + 5, err: gap(1<<31 + 6)}},
		},
		{"after_reload", 7, []step{{seq: 7, reload: true}, {seq: 8}, {seq: 7, dup: true}}},
		{"gap_after_reload", 7, []step{{seq: 9, reload: true, err: gap(7)}, {seq: 7}}},
		{"retry_after_reload", 7, []step{{seq: 6, reload: true, dup: true}, {seq: 7}}},
		{"expired_after_reload", 7, []step{{seq: 2, reload: true, err: expired}, {seq: 7}}},
		{
			"over_31_bits_after_reload", 1 << 31,
			[]step{
				{seq: 1<<31 - 1, reload: true, dup: true},
				{seq: 1<<31 + 2, err: gap(1 << 31)},
				{seq: 1 << 31},
				{seq: 1<<31 + 1},
			},
		},
		{"distant_sequence_after_reload", 1<<31 + 9, []step{{seq: 3, reload: true, err: expired}, {seq: 1<<31 + 9}}},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			table := newProducerTable(10, 3)
			base := ids.Offset(100)
			note := func(seq uint64) {
				h := producerHeader(nativeID, 0, NativeSequence(seq), 2)
				table.appendNative(h, seq, base, 0)
				base += 2
			}
			if tc.from > 0 {
				note(tc.from - 1)
			}
			for i, s := range tc.steps {
				if s.reload {
					again := newProducerTable(10, 3)
					if _, err := again.loadSnapshot(table.appendSnapshot(nil, base)); err != nil {
						t.Fatal(err)
					}
					table = again
				}
				dup, err := table.checkNative(nativeID, s.seq)
				got := sequenceError(err)
				if (dup != nil) != s.dup || (got == nil) != (s.err == nil) || got != nil && *got != *s.err {
					t.Fatalf("step %d, sequence %d: duplicate %v, %v; want %v, %v",
						i, s.seq, dup != nil, err, s.dup, s.err)
				}
				if dup != nil && dup.next(nativeID)-dup.base != 2 {
					t.Errorf("step %d: the original spans %d offsets", i, dup.next(nativeID)-dup.base)
				}
				if dup == nil && err == nil {
					note(s.seq)
				}
			}
		})
	}
}

func TestNativeProducerStateSurvivesRestarts(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.SegmentBytes = 700 }))
	l := e.open()
	const first = math.MaxInt32 - 6 // so that the low 31 bits wrap
	input := func(seq uint64) AppendInput {
		in := batchSpec{
			records: 3, size: 60, producer: &recordbatch.Producer{ID: nativeID, BaseSequence: NativeSequence(seq)},
		}.input(t)
		in.Sequence = seq
		return in
	}
	if _, err := l.Append(input(0)); err != nil {
		t.Fatal(err)
	}
	l.mu.Lock()
	p := l.producers.byID[nativeID]
	p.nextSeq, p.lastSeq, p.recent = first, NativeSequence(first-1), nil
	l.mu.Unlock()
	next := uint64(first)
	for run := range 4 {
		for range 4 {
			r, err := l.Append(input(next))
			if err != nil || r.Duplicate || r.Next-r.Base != 3 {
				t.Fatalf("run %d: sequence %d: %+v, %v", run, next, r, err)
			}
			next++
		}
		for seq := uint64(first); seq < next; seq++ {
			r, err := l.Append(input(seq))
			if want := ids.Offset(3 + 3*(seq-first)); err != nil || !r.Duplicate || r.Base != want || r.Next != want+3 {
				t.Fatalf("run %d: retry of %d: %+v, %v", run, seq, r, err)
			}
		}
		if _, err := l.Append(input(next + 1)); sequenceError(err) == nil ||
			*sequenceError(err) != (errcode.SequenceError{Expected: next}) {
			t.Fatalf("run %d: sequence gap returned %v", run, err)
		}
		e, l = e.restart(l, run%2 == 0)
	}
	_ = e
}

// nativeBatch returns a native producer's batch of two records.
func nativeBatch(t *testing.T, id int64, seq uint64) AppendInput {
	t.Helper()
	in := batchSpec{records: 2, producer: &recordbatch.Producer{ID: id, BaseSequence: NativeSequence(seq)}}.input(t)
	in.Sequence = seq
	return in
}

func wantAppendResult(t *testing.T, l *Log, in AppendInput, base ids.Offset, duplicate bool) {
	t.Helper()
	if res, err := l.Append(in); err != nil || res.Base != base || res.Duplicate != duplicate {
		t.Errorf("got %+v, %v; want offset %d, duplicate = %v", res, err, base, duplicate)
	}
}

func TestOnlyPositiveIDsWithTheNativeBitAreNative(t *testing.T) {
	for id, want := range map[int64]bool{-1: false, 0: false, NativeProducer - 1: false, NativeProducer: true} {
		if IsNativeProducer(id) != want {
			t.Errorf("IsNativeProducer(%d) = %v", id, !want)
		}
	}
}

func TestLeaderChecksAllBitsOfANativeSequence(t *testing.T) {
	l := newEnv(t, vfstest.NewMem()).open()
	wantAppendResult(t, l, nativeBatch(t, nativeID, 0), 0, false)
	_, err := l.Append(nativeBatch(t, nativeID, 1<<31+1))
	if !cmp.Equal(sequenceError(err), &errcode.SequenceError{Reason: errcode.SequenceGap, Expected: 1}) {
		t.Errorf("got %v, want a gap at 1", err)
	}
	wantAppendResult(t, l, nativeBatch(t, nativeID, 1), 2, false)
}

func TestNewLeaderContinuesANativeProducer(t *testing.T) {
	leader, follower := newEnv(t, vfstest.NewMem()).open(), newEnv(t, vfstest.NewMem()).open()
	wantAppendError(t, follower, nativeBatch(t, nativeID, 0), nil) // as the previous leader
	for seq := range uint64(3) {
		wantAppendError(t, leader, nativeBatch(t, nativeID, seq), nil)
	}
	if err := receive(t, follower, leader); err != nil {
		t.Fatal(err)
	}
	wantAppendResult(t, follower, nativeBatch(t, nativeID, 1), 2, true)
	wantAppendResult(t, follower, nativeBatch(t, nativeID, 3), 6, false)
}

func TestLocalProducerDoesNotContinueMirroredBatches(t *testing.T) {
	for name, batch := range map[string]func(seq int32) AppendInput{
		"Kafka": func(seq int32) AppendInput {
			return batchSpec{records: 2, producer: &recordbatch.Producer{ID: 1, BaseSequence: 2 * seq}}.input(t)
		},
		"native": func(seq int32) AppendInput { return nativeBatch(t, nativeID, uint64(seq)) },
	} {
		t.Run(name, func(t *testing.T) {
			l := newEnv(t, vfstest.NewMem()).open()
			for seq := range int32(2) {
				in := batch(seq)
				in.Origin = OriginMirror
				wantAppendError(t, l, in, nil)
			}
			local := func(seq int32) AppendInput {
				in := batch(seq)
				in.StopOffset = 4
				return in
			}
			wantAppendResult(t, l, local(0), 4, false)
			wantAppendResult(t, l, local(0), 4, true)
			wantAppendResult(t, l, local(1), 6, false)
		})
	}
}

func TestProducerThatIsKnownOnlyFromAMarkerMayResume(t *testing.T) {
	for _, tc := range []struct {
		name         string
		earlierBatch bool
		epoch        int16
		resume       bool
		want         error
	}{
		{name: "resumes", epoch: 1, resume: true},
		{name: "not requested", epoch: 1, want: ErrOutOfOrderSequence},
		{name: "has a batch", earlierBatch: true, epoch: 1, resume: true, want: ErrOutOfOrderSequence},
		{name: "older epoch", epoch: 0, resume: true, want: ErrInvalidProducerEpoch},
		{name: "newer epoch", epoch: 2, resume: true, want: ErrOutOfOrderSequence},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l := newEnv(t, vfstest.NewMem()).open()
			if tc.earlierBatch {
				mustAppend(t, l, batchSpec{producer: &recordbatch.Producer{ID: 1, Epoch: 1}})
			}
			endTransaction(t, l, 1, true)
			in := batchSpec{producer: &recordbatch.Producer{ID: 1, Epoch: tc.epoch, BaseSequence: 5}}.input(t)
			in.ResumeAfterMarker = tc.resume
			wantAppendError(t, l, in, tc.want)
		})
	}
}

func TestMarkerDoesNotResetTheSequenceOfItsEpoch(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	beginTransaction(t, l, 1, "k", "v")
	appendMarker(t, l, EndTransaction{ProducerID: 1, CoordinatorEpoch: 3})
	appendMarker(t, l, EndTransaction{ProducerID: 2, ProducerEpoch: 4})
	now := e.now.UnixMilli()
	want := []ProducerState{
		{ID: 1, LastSequence: 0, LastTimestamp: 1000, LastWrite: now, CoordinatorEpoch: 3, TxnStart: -1},
		{ID: 2, Epoch: 4, LastSequence: -1, LastTimestamp: -1, LastWrite: now, TxnStart: -1},
	}
	if diff := cmp.Diff(want, slices.Collect(l.Producers)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestStartStateHasTheSequencesAsOfTheStartOffset(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	leader, follower := e.open(), newEnv(t, vfstest.NewMem()).open()
	for seq := range int32(4) {
		mustAppend(t, leader, batchSpec{records: 2, producer: &recordbatch.Producer{ID: 1, BaseSequence: 2 * seq}})
		wantAppendError(t, leader, nativeBatch(t, nativeID, uint64(seq)), nil)
	}
	mustAppend(t, leader, batchSpec{producer: &recordbatch.Producer{ID: 2}})
	advanceErr := leader.AdvanceStart(12)
	state, err := leader.StartState()
	if err := errors.Join(advanceErr, err, follower.Reset(state)); err != nil {
		t.Fatal(err)
	}
	now := e.now.UnixMilli()
	want := []ProducerState{
		{ID: 1, LastSequence: 5, LastTimestamp: 1001, LastWrite: now, CoordinatorEpoch: -1, TxnStart: -1},
		{ID: nativeID, LastSequence: 2, LastTimestamp: 1001, LastWrite: now, CoordinatorEpoch: -1, TxnStart: -1},
	}
	if diff := cmp.Diff(want, slices.Collect(follower.Producers)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestIdleProducerIsEvictedInsteadOfAnOlderOneWithATransaction(t *testing.T) {
	l := newEnv(t, vfstest.NewMem(), withShared(func(s *Shared) { s.MaxProducers = 2 })).open()
	beginTransaction(t, l, 1, "k", "v")
	mustAppend(t, l, batchSpec{producer: &recordbatch.Producer{ID: 2}})
	mustAppend(t, l, batchSpec{producer: &recordbatch.Producer{ID: 3}})
	var got []int64
	for p := range l.Producers {
		got = append(got, p.ID)
	}
	if slices.Sort(got); !slices.Equal(got, []int64{1, 3}) {
		t.Errorf("the log has producers %v, want 1 and 3", got)
	}
}

func TestOpenTransactionDoesNotDelayTheExpiryOfOtherProducers(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	beginTransaction(t, l, 1, "k", "v")
	mustAppend(t, l, batchSpec{producer: &recordbatch.Producer{ID: 2}})
	e.now = e.now.Add(DefaultProducerExpiry + time.Millisecond)
	res := e.syncAndMaintain(l)
	if got := slices.Collect(l.Producers); res.ExpiredProducers != 1 || len(got) != 1 || got[0].ID != 1 {
		t.Errorf("%d producers expired and %+v are left, want only producer 1", res.ExpiredProducers, got)
	}
}

func TestProducerTableLimits(t *testing.T) {
	// Two producers send two batches each. Then the first producer retries its first batch.
	for _, tc := range []struct {
		name               string
		producers, batches int
		want               AppendResult
		wantErr            *errcode.SequenceError
	}{
		{name: "defaults", want: AppendResult{Base: 10, Next: 12, Duplicate: true, MaxTimestamp: 1001}},
		{name: "one producer", producers: 1}, // the producer is new again
		{name: "one batch", batches: 1, wantErr: &errcode.SequenceError{Reason: errcode.SequenceExpired}},
	} {
		table, base := NewProducerTable(tc.producers, tc.batches), ids.Offset(10)
		for _, id := range []int64{nativeID, nativeID + 1} {
			for seq := range uint64(2) {
				table.Append(new(nativeBatch(t, id, seq)), base, 0)
				base += 2
			}
		}
		got, dup, err := table.Check(new(nativeBatch(t, nativeID, 0)))
		if got != tc.want || dup != tc.want.Duplicate || !cmp.Equal(sequenceError(err), tc.wantErr) {
			t.Errorf("%s: got %+v, %v, %v", tc.name, got, dup, err)
		}
	}
}

func TestProducerTableChargesItsUsersUntilTheProducersExpire(t *testing.T) {
	memory, table := budget.New(1<<20), NewProducerTable(0, 0)
	table.SetMemory(memory, budget.Owner{Tenant: "t", User: "creator"})
	in := nativeBatch(t, nativeID, 0)
	in.User = "sender"
	table.Append(&in, 0, 0)
	account := memory.For(budget.Owner{Tenant: "t", User: "sender"})
	for _, step := range []struct {
		idle      time.Duration
		producers int64
	}{{time.Hour, 1}, {time.Hour + time.Millisecond, 0}} {
		table.Expire(time.UnixMilli(0).Add(step.idle), time.Hour)
		if n := int64(len(table.States())); n != step.producers || account.Used() != n*producerMemoryBytes {
			t.Errorf("after %v: %d producers and %d bytes, want %d producers", step.idle, n, account.Used(), step.producers)
		}
	}
}

func TestOpenTransactionsMayExceedTheProducerLimit(t *testing.T) {
	l := newEnv(t, vfstest.NewMem(), withShared(func(s *Shared) { s.MaxProducers = 1 })).open()
	beginTransaction(t, l, 1, "k", "v")
	beginTransaction(t, l, 2, "k", "v")
	endTransaction(t, l, 1, true)
	wantLastStable(t, l, 3, 1)
	endTransaction(t, l, 2, true)
	wantLastStable(t, l, 4, 4)
}

func TestProducerTableRejectsANewProducerIfMemoryIsFull(t *testing.T) {
	table := NewProducerTable(0, 0)
	table.SetMemory(budget.New(guaranteedProducers*producerMemoryBytes), budget.Owner{})
	for id := range int64(guaranteedProducers) {
		table.Append(new(nativeBatch(t, nativeID+id, 0)), ids.Offset(2*id), 0)
	}
	if _, _, err := table.Check(new(nativeBatch(t, nativeID, 1))); err != nil {
		t.Errorf("known producer: %v", err)
	}
	if _, _, err := table.Check(new(nativeBatch(t, nativeID-1, 0))); !errors.Is(err, ErrProducerMemoryFull) {
		t.Errorf("new producer: %v", err)
	}
}

// Another cluster may use any producer ID for its transactions.
func TestMirroredMarkerDoesNotMakeANativeProducerKnown(t *testing.T) {
	l := newEnv(t, vfstest.NewMem()).open()
	end := EndTransaction{ProducerID: nativeID, CoordinatorEpoch: MirrorCoordinatorEpoch}
	wantAppendError(t, l, AppendInput{Origin: OriginMirror, End: &end}, nil)
	_, err := l.Append(nativeBatch(t, nativeID, 1))
	if !cmp.Equal(sequenceError(err), &errcode.SequenceError{Reason: errcode.SequenceUnknownProducer}) {
		t.Errorf("got %v, want an unknown producer", err)
	}
	wantAppendResult(t, l, nativeBatch(t, nativeID, 0), 1, false)
}
