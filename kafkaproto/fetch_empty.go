package kafkaproto

import (
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// The Reader of segmentio/kafka-go panics if two batches without records are adjacent, and returns to offset 1 if a
// response has nothing else. Compaction, mirrors and repairs leave such batches where Kafka has none, so a fetch of
// that client never gets one. Other clients do, because they need them to reach the end of a log.

// omitEmptyBatches removes the empty batches from what was read for the only partition, and returns the remaining
// bytes. While nothing remains, it reads again after them, because the client cannot advance by itself.
func (f *fetchOp) omitEmptyBatches() int {
	p := &f.parts[0]
	for p.bytes > 0 {
		var end ids.Offset
		if f.chunks, p.bytes, end = removeEmptyBatches(f.chunks); p.bytes > 0 {
			break
		}
		// Downloads and aborted transactions are looked up by p.offset, so it must follow the read.
		p.offset, p.skippedEmpty = end, true
		var err error
		f.chunks, p.bytes, err = p.shard.Read(f.srv.ctx, end, min(int(f.charge), max(p.maxBytes, 0)), true, f.chunks)
		p.endChunk, p.bounds = len(f.chunks), p.shard.Bounds()
		if err != nil {
			f.fail(p, readError(err))
			f.chunks = f.chunks[:0]
		}
	}
	p.endChunk = len(f.chunks)
	return p.bytes
}

// foundOnlyEmptyBatches reports whether the fetch has no records or error, although there were batches to read.
func (f *fetchOp) foundOnlyEmptyBatches() bool {
	if f.library != kafkaGoReader {
		return false
	}
	p := &f.parts[0]
	return p.skippedEmpty && p.err == nil && p.bytes == 0
}

// removeEmptyBatches removes the batches without records from chunks, which must have no regions. It returns the
// remaining chunks, their size, and the offset after the last batch that it has removed.
func removeEmptyBatches(chunks []broker.Chunk) (kept []broker.Chunk, bytes int, end ids.Offset) {
	kept = chunks[:0]
	for _, c := range chunks {
		if data, next := withoutEmptyBatches(c.Data); next != ids.NoOffset {
			c.Ref.Release()
			end = next
			if len(data) == 0 {
				continue
			}
			c = broker.Chunk{Data: data, Ref: buf.Wrap(data)}
		}
		kept = append(kept, c)
		bytes += c.Len()
	}
	clear(chunks[len(kept):])
	return kept, bytes, end
}

// withoutEmptyBatches returns a copy of the batches that have records, and the offset after the last one that has none.
// It copies because other readers may share the data. If no batch is empty, it copies nothing and returns NoOffset.
func withoutEmptyBatches(batches []byte) (kept []byte, end ids.Offset) {
	end = ids.NoOffset
	uncopied := 0 // position of the first batch that has been neither copied nor removed
	for at := 0; at < len(batches); {
		h, err := recordbatch.ParseHeader(batches[at:])
		if err != nil {
			break // the log has verified the framing
		}
		if h.RecordCount == 0 {
			kept = append(kept, batches[uncopied:at]...)
			uncopied, end = at+h.Size(), ids.Offset(h.NextOffset())
		}
		at += h.Size()
	}
	if end == ids.NoOffset {
		return nil, end
	}
	return append(kept, batches[uncopied:]...), end
}
