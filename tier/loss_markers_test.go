package tier

import (
	"hash/crc32"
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
