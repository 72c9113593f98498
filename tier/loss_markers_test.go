package tier

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

func TestSearchForLostMarkersReachesAsFarAsATransactionCan(t *testing.T) {
	// Each offset has an object. A transaction has its record at first, and its abort marker at lost.
	const first, lost = 1, 100
	for name, c := range map[string]struct {
		recordStep, uploadStep time.Duration
		stable                 int64 // in another producer's marker before the gap, or 0 if there is none
		want                   int
	}{
		"within the timeout":             {2 * time.Minute, 2 * time.Minute, 0, 1},
		"replayed timestamps":            {time.Hour, time.Second, 0, 1},
		"slow uploads":                   {time.Second, time.Hour, 0, 1},
		"beyond the timeout":             {time.Hour, time.Hour, 0, 0},
		"open according to a marker":     {time.Hour, time.Hour, first, 1},
		"below a marker's stable offset": {time.Second, time.Second, first + 1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			store, head := storetest.NewMemory(), new(page)
			for off := range int64(lost) {
				b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
				if off == first {
					b = recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{
						Producer: &recordbatch.Producer{ID: 5}, Transactional: true,
					})
				}
				b.Append(0, nil, nil)
				batch, err := b.Build()
				if off == lost-1 && c.stable != 0 {
					batch, err = recordbatch.Marker{ProducerID: 6, First: -1, Stable: c.stable}.Build(0)
				}
				must(t, err)
				recordbatch.SetBaseOffset(batch, off)
				data := appendValues(batch, log.AbortedTransaction{ProducerID: 5, First: first, Marker: lost})
				_, x := buildObject(t, ids.Offset(off), 1, 1, 0)
				chunk := &x.chunks[0]
				chunk.BatchBytes, chunk.Checksum = uint32(len(batch)), crc32.Checksum(data, castagnoli)
				chunk.MaxTimestamp, x.Created = off*c.recordStep.Milliseconds(), off*c.uploadStep.Milliseconds()
				e := x.entry(objectID{Offset: ids.Offset(off)})
				store.Set(e.name(), append(data, x.encode()...))
				head.entries = append(head.entries, e)
			}
			p := &pass{plan: &plan{tier: new(metadata.Tier)}, s: new(Service)}
			p.s.opts.MaxTransactionTimeout = 4 * time.Hour
			p.bucket.bucket = bucket{store: store, shard: testShard}
			got, err := p.lostMarkers(t.Context(), manifest{head: head}, Range{lost, lost + 1})
			must(t, err)
			if len(got) != c.want {
				t.Fatalf("got %+v, want %d markers", got, c.want)
			}
			if c.want > 0 && (got[0].Commit || got[0].ProducerID != 5) {
				t.Errorf("got %+v, want the abort marker", got[0])
			}
		})
	}
}

// scriptedHistory is a shard's objects, built from a script with one word for each offset:
//
//	5    a record in a transaction of producer 5
//	c5   its commit marker
//	a5   its abort marker
//	i5   a record of producer 5 outside of a transaction
//	-    a record without a producer
//
// The word | ends an object, and / ends a chunk. [ and ] enclose the lost offsets, and end a chunk.
type scriptedHistory struct {
	store *storetest.Memory
	head  page
	lost  Range
}

func newScriptedHistory(t *testing.T, script string) *scriptedHistory {
	words := strings.Fields(script + " |")
	var batches [][]byte
	var aborted []log.AbortedTransaction
	open := map[int64]int64{} // the first offset of each producer's transaction
	for _, word := range words {
		if strings.Contains("|/[]", word) {
			continue
		}
		off, id := int64(len(batches)), int64(word[len(word)-1]-'0')
		opts := recordbatch.BuilderOptions{Transactional: len(word) == 1 && word != "-"}
		if word != "-" {
			opts.Producer = &recordbatch.Producer{ID: id, Epoch: 3}
		}
		if _, isOpen := open[id]; opts.Transactional && !isOpen {
			open[id] = off
		}
		b := recordbatch.NewBuilder(nil, opts)
		b.Append(0, nil, nil)
		batch, err := b.Build()
		if word[0] == 'c' || word[0] == 'a' {
			m := recordbatch.Marker{ProducerID: id, ProducerEpoch: 3, Commit: word[0] == 'c', First: open[id]}
			delete(open, id)
			m.Stable = off + 1
			for _, first := range open {
				m.Stable = min(m.Stable, first)
			}
			if !m.Commit {
				aborted = append(aborted, log.AbortedTransaction{
					ProducerID: id, First: ids.Offset(m.First), Marker: ids.Offset(off), Stable: ids.Offset(m.Stable),
				})
			}
			batch, err = m.Build(0)
		}
		must(t, err)
		recordbatch.SetBaseOffset(batch, off)
		batches = append(batches, batch)
	}

	h := &scriptedHistory{store: storetest.NewMemory()}
	var out bytes.Buffer
	var next ids.Offset
	begin := func() *objectWriter {
		out.Reset()
		w := newObjectWriter(&out, testShard, next, 0)
		w.aborted = func(from, to ids.Offset) ([]log.AbortedTransaction, error) {
			return slices.DeleteFunc(slices.Clone(aborted), func(a log.AbortedTransaction) bool {
				return a.Marker < from || a.First >= to
			}), nil
		}
		return w
	}
	w := begin()
	for _, word := range words {
		switch word {
		case "[":
			h.lost.Start = next
			must(t, w.finishChunk())
		case "]":
			h.lost.End = next
			must(t, w.finishChunk())
		case "/":
			must(t, w.finishChunk())
		case "|":
			x, err := w.finish()
			must(t, err)
			e := x.entry(objectID{Offset: x.base()})
			h.store.Set(e.name(), out.Bytes())
			h.head.entries, w = append(h.head.entries, e), begin()
		default:
			must(t, w.addBatches(batches[next], next+1))
			next++
		}
	}
	return h
}

// lostMarkers returns the markers for the lost offsets as words of a script, each with its offset.
func (h *scriptedHistory) lostMarkers(ctx context.Context, start ids.Offset) (string, error) {
	p := &pass{plan: &plan{tier: &metadata.Tier{Start: start}}, s: new(Service)}
	p.bucket.bucket = bucket{store: h.store, shard: testShard}
	markers, err := p.lostMarkers(ctx, manifest{head: &h.head}, h.lost)
	var words []string
	for _, m := range markers {
		kind := "a"
		if m.Commit {
			kind = "c"
		}
		words = append(words, fmt.Sprintf("%s%d@%d", kind, m.ProducerID, m.offset))
	}
	return strings.Join(words, " "), err
}

func TestGapGetsAMarkerForEachTransactionThatIsOpenBeforeIt(t *testing.T) {
	deleteObject := func(h *scriptedHistory) { h.store.Set(h.head.entries[1].name(), nil) }
	corruptChunk := func(h *scriptedHistory) {
		name := h.head.entries[1].name()
		data := slices.Clone(h.store.Objects()[name])
		data[recordbatch.HeaderSize]++
		h.store.Set(name, data)
	}
	unlist := func(h *scriptedHistory) { h.head.entries = slices.Delete(h.head.entries, 1, 2) }
	stepClock := func(h *scriptedHistory) {
		e := &h.head.entries[1]
		e.Created, e.MaxTimestamp = 1<<40, 1<<40
	}
	unlistRest := func(h *scriptedHistory) { h.head.entries = h.head.entries[:1] }
	for name, c := range map[string]struct {
		script, want string
		start        ids.Offset
		damage       func(*scriptedHistory)
	}{
		"no transactions":                 {script: "- i1 | [ - ]"},
		"nothing before the gap":          {script: "[ 1 c1 ]"},
		"commit":                          {script: "1 | [ - c1 ]", want: "c1@1"},
		"abort keeps its offset":          {script: "1 | [ - a1 - ]", want: "a1@2"},
		"abort at the first lost offset":  {script: "1 | [ a1 - ]", want: "a1@1"},
		"abort just after the gap":        {script: "1 | [ - ] | a1"},
		"decided before the gap":          {script: "1 2 c1 a2 | [ - ]"},
		"decided in a later object":       {script: "3 1 2 | c1 a2 | [ c3 - - ]", want: "c3@5"},
		"commits avoid aborts":            {script: "1 2 3 | [ a2 c3 - c1 ]", want: "a2@3 c1@4 c3@5"},
		"commit before an abort":          {script: "1 2 | [ c1 a2 ]", want: "c1@2 a2@3"},
		"more commits than offsets":       {script: "1 2 | [ c1 ] | c2", want: "c1@2"},
		"commit after an earlier abort":   {script: "1 a1 1 | [ c1 ]", want: "c1@3"},
		"commit before a later abort":     {script: "1 | [ c1 1 a1 ]", want: "c1@1"},
		"abort after an earlier commit":   {script: "2 1 | c1 1 | [ a1 c2 ]", want: "a1@4 c2@5"},
		"earlier chunk of the same":       {script: "1 / 2 / - [ a1 c2 ] 3 c3", want: "a1@3 c2@4"},
		"deleted transaction":             {script: "1 | 2 | [ a1 a2 ]", start: 1, want: "a2@3"},
		"first record at the start":       {script: "- | 1 | - | [ a1 ]", start: 1, want: "a1@3"},
		"beyond a missing object":         {script: "1 | - | - | [ a1 ]", damage: deleteObject, want: "a1@3"},
		"beyond a corrupt chunk":          {script: "1 | - / 2 | [ a1 a2 ]", damage: corruptChunk, want: "a1@3 a2@4"},
		"corrupt chunk is not believed":   {script: "- | 1 | [ c1 ]", damage: corruptChunk},
		"abort in another damaged object": {script: "1 | a1 | [ - ]", damage: deleteObject},
		"up to another gap":               {script: "- | - | 1 | [ a1 ]", damage: unlist, want: "a1@3"},
		"nearby, whatever the times":      {script: "1 | - | [ a1 ]", damage: stepClock, want: "a1@2"},
		"after the last entry":            {script: "- | - | [ - ]", damage: unlistRest},
	} {
		t.Run(name, func(t *testing.T) {
			h := newScriptedHistory(t, c.script)
			if c.damage != nil {
				c.damage(h)
			}
			if got, err := h.lostMarkers(t.Context(), c.start); err != nil || got != c.want {
				t.Errorf("got %q (%v), want %q; a backup would give a transaction the wrong outcome", got, err, c.want)
			}
		})
	}
}

// After a repair, an entry can end within a chunk.
func TestSearchForLostMarkersIgnoresBatchesBeyondAnEntry(t *testing.T) {
	for script, want := range map[string]string{"1 | - a1 2 c2": "a1@2", "- | 1 c1 1 a1": "c1@2"} {
		h := newScriptedHistory(t, script)
		h.head.entries[1].End, h.lost = 2, Range{2, 5}
		if got, err := h.lostMarkers(t.Context(), 0); err != nil || got != want {
			t.Errorf("%s: got %q (%v), want %q", script, got, err, want)
		}
	}
}

func TestSearchForLostMarkersFailsIfAnyRequestDoes(t *testing.T) {
	h, outage := newScriptedHistory(t, "1 | - | [ a1 ]"), errors.New("timeout")
	for failing := 1; ; failing++ {
		requests := 0
		h.store.SetHook(func(_ context.Context, _ storetest.Op, _ string, do func() error) error {
			if requests++; requests == failing {
				return outage
			}
			return do()
		})
		got, err := h.lostMarkers(t.Context(), 0)
		if requests < failing {
			if err != nil || got != "a1@2" {
				t.Errorf("without a failure: got %q (%v)", got, err)
			}
			return
		}
		if !errors.Is(err, outage) {
			t.Fatalf("request %d has failed, and the gap would get the markers %q for good (%v)", failing, got, err)
		}
	}
}
