package delivery

import (
	"testing"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// FuzzFrameEncoder checks that arbitrary log contents produce well-formed frames in offset order.
func FuzzFrameEncoder(f *testing.F) {
	for _, codec := range []recordbatch.Codec{recordbatch.CodecNone, recordbatch.CodecGzip, recordbatch.CodecLZ4} {
		b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{BaseOffset: 7, Codec: codec})
		for i := range 5 {
			b.Append(int64(i), nil, make([]byte, 40*i))
		}
		built, err := b.Build()
		if err != nil {
			f.Fatal(err)
		}
		f.Add(built, int64(9))
		f.Add(built, int64(10))
	}
	m := newTestManager(nil)
	m.opts.EventsPerFrame, m.opts.BytesPerFrame, m.opts.MaxRecordBytes = 3, 200, 100
	f.Fuzz(func(t *testing.T, chunk []byte, from int64) {
		end := ids.Offset(max(from, 0))
		e := m.newEncoder(ids.ShardID{}, end)
		e.format = wire.FlagRecords * wire.Flags(from&1)
		for _, fr := range e.encode(nil, chunk) {
			if fr.base < end || fr.count < 1 || fr.count > 3 || fr.skipped < 0 {
				t.Fatalf("invalid frame after offset %d: base %d, count %d, skipped %d", end, fr.base, fr.count,
					fr.skipped)
			}
			for k := range fr.count {
				events, count := fr.events(fr.base+ids.Offset(k), e.format)
				if p, err := wire.NewPayloads(count, events); err != nil || p.Count() != fr.count-k {
					t.Fatalf("parse %d events from index %d: %v", count, k, err)
				}
			}
			end = fr.end()
			fr.release()
		}
		if e.next < end {
			t.Fatalf("encoder is at offset %d, before the end of its last frame at %d", e.next, end)
		}
	})
}
