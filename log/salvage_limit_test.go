package log

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
)

func TestLimitedSalvageGivesUpOnlyTheNamedBatches(t *testing.T) {
	records := func(batches ...int) func(storedLog) {
		return func(d storedLog) {
			for _, n := range batches {
				d.damageBatch(0, batchPos(n))
			}
		}
	}
	headers := func(batches ...int) func(storedLog) {
		return func(d storedLog) {
			b := d.read(0)
			for _, n := range batches {
				clear(b[batchPos(n):batchPos(n+1)])
			}
			d.write(0, b)
		}
	}
	last := func(d storedLog) { d.damageBatch(5, firstBatchPos) }
	type damage = []func(storedLog)
	for _, tc := range []struct {
		name           string
		damage         damage
		offsets        []ids.Offset
		lost, deferred string
		want           string // after a repair from an intact replica
	}{
		{"nothing", nil, []ids.Offset{1}, "[]", "[]", "0-1 1-2 2-3 3-4 4-5 5-6"},
		{"the only one", damage{records(1)}, nil, "[{1 2}]", "[]", "0-1 (1-2) 2-3 3-4 4-5 5-6"},
		{"the first by default", damage{records(1, 3)}, nil, "[{1 2}]", "[{3 4}]", "0-1 (1-2) 2-3 3-4 4-5 5-6"},
		{"a later one", damage{records(1, 3)}, []ids.Offset{3}, "[{3 4}]", "[{1 2}]", "0-1 1-2 2-3 (3-4) 4-5 5-6"},
		{"both", damage{records(1, 3)}, []ids.Offset{1, 3}, "[{1 2} {3 4}]", "[]", "0-1 (1-2) 2-3 (3-4) 4-5 5-6"},
		{
			"between damaged ones",
			damage{records(1, 2, 3)},
			[]ids.Offset{2},
			"[{2 3}]", "[{1 2} {3 4}]", "0-1 1-2 (2-3) 3-4 4-5 5-6",
		},
		{
			"before an unreadable header",
			damage{records(1), headers(2)},
			nil,
			"[{1 2}]", "[{2 3}]", "0-1 (1-2) 2-3 3-4 4-5 5-6",
		},
		{"unreadable headers", damage{headers(0, 1)}, nil, "[{0 2}]", "[]", "(0-2) 2-3 3-4 4-5 5-6"},
		{
			"with a corrupt offset",
			damage{records(1, 2, 3), func(d storedLog) { d.setBaseOffset(0, batchPos(2), 99) }},
			[]ids.Offset{2},
			"[{2 3}]", "[{1 2} {3 4}]", "0-1 1-2 (2-3) 3-4 4-5 5-6",
		},
		{"another segment", damage{records(1), last}, nil, "[{1 2}]", "[{5 6}]", "0-1 (1-2) 2-3 3-4 4-5 5-6"},
		{
			"after a deleted one",
			damage{records(0, 3), func(d storedLog) { d.setStart(1) }},
			nil,
			"[{3 4}]", "[]", "1-2 2-3 (3-4) 4-5 5-6",
		},
		{
			"beside a damaged header",
			damage{records(1), func(d storedLog) { d.flip(5, segmentSuffix, 20) }},
			nil,
			"[{1 2}]", "[]", "0-1 (1-2) 2-3 3-4 4-5 5-6",
		},
		{
			"after missing oldest segments",
			damage{last, func(d storedLog) { d.remove(segmentSuffix, 0) }},
			[]ids.Offset{5},
			"[{0 6}]", "[]", "(5-6)",
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d := keyedLog(t, "abcde", 4096, false)
			peer := newTestReplica(t, d.Mem)
			testutil.Must(t, peer.journal.SetCommit(testShard, 6))
			for _, apply := range tc.damage {
				apply(d)
			}
			s, untouched := planSalvage(t, d.Mem), d.read(5)
			testutil.Must(t, s.LimitTo(tc.offsets))
			if lost, deferred := fmt.Sprint(s.Lost), fmt.Sprint(s.Deferred); lost != tc.lost || deferred != tc.deferred {
				t.Fatalf("gives up %s and leaves %s to other replicas, want %s and %s", lost, deferred, tc.lost, tc.deferred)
			}
			applySalvage(t, d.Mem, s)
			if len(s.Deferred) == 0 {
				wantLayout(t, d.Mem, tc.want)
				return
			}
			if !bytes.Equal(d.read(5), untouched) {
				t.Error("a segment that loses nothing was replaced")
			}
			for _, disk := range powerLosses(d.Mem) {
				p := replicaOn(t, disk, false)
				testutil.Must(t, p.journal.SetCommit(testShard, 6))
				testutil.Must(t, p.repairFrom(peer))
				wantLayout(t, copyDisk(t, disk), tc.want)
			}
		})
	}
}

func TestLimitedSalvageRejectsAPlanThatWouldLoseOtherRecords(t *testing.T) {
	for _, tc := range []struct {
		offsets []ids.Offset
		want    string
	}{
		{[]ids.Offset{1}, "offset 1 is not damaged"},
		{[]ids.Offset{2, 6}, "offset 6 is not damaged"},
		{[]ids.Offset{2}, "offset 5 of the same compacted segment"},
		{[]ids.Offset{4, 5}, ""},
		{[]ids.Offset{7}, ""},
	} {
		d := keyedLog(t, "aabbccd", 4096, true)
		d.damageBatch(0, batchPos(1))
		d.damageBatch(0, batchPos(2))
		d.damageBatch(7, firstBatchPos)
		err := planSalvage(t, d.Mem).LimitTo(tc.offsets)
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("offsets %v: got %v, want %q", tc.offsets, err, tc.want)
		}
	}
}

func TestLimitedSalvageReportsAnUnknownTailOnlyIfItRemovesIt(t *testing.T) {
	for _, tc := range []struct {
		offset   ids.Offset
		tornTail bool
		want     bool
	}{{0, true, false}, {8, true, true}, {8, false, false}} {
		d := newStoredLog(t, 10)
		d.damageBatch(0, firstBatchPos)
		d.damageBatch(8, firstBatchPos)
		if tc.tornTail {
			d.damageBatch(8, secondBatchPos)
		}
		s := planSalvage(t, d.Mem)
		testutil.Must(t, s.LimitTo([]ids.Offset{tc.offset}))
		if s.UnknownTail != tc.want {
			t.Errorf("%+v: the operator is warned of a lost tail=%t", tc, s.UnknownTail)
		}
	}
}

func TestLimitedSalvageGivesUpAllOffsetsOfABatchWithACorruptLastOffset(t *testing.T) {
	d := newStoredLog(t, 12)
	d.flip(4, segmentSuffix, firstBatchPos+26)
	s := planSalvage(t, d.Mem)
	if err := s.LimitTo(nil); err != nil || fmt.Sprint(s.Lost, s.Deferred) != "[{4 6}] []" {
		t.Errorf("gives up %v and defers %v, error %v; no replica can supply half a batch", s.Lost, s.Deferred, err)
	}
}
