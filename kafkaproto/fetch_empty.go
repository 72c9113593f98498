package kafkaproto

import (
	"math"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// Compaction, mirrors and repairs leave batches without records where Kafka has none. Two clients cannot read past
// them. If a partition's response has nothing else, KafkaJS repeats its fetch at once and for ever, and the Reader of
// segmentio/kafka-go returns to offset 1. kafka-go also panics if two of them are adjacent.
//
// The server therefore skips such batches for these clients. It reads on until it finds a record, and waits as usual if
// the log ends first. kafka-go never gets an empty batch. KafkaJS gets one when the wait is over, because other clients
// send the same request, and need that batch to reach the end of the log.

const (
	// emptyScanBytes is the size of the reads that search for the end of a run of empty batches.
	emptyScanBytes = 64 << 10
	// kafkaGoWaitMargin delays a response without records past kafka-go's own deadline, which it has rounded down to
	// milliseconds. Before that deadline, it takes such a response below the high watermark for a broken connection.
	kafkaGoWaitMargin = 2 * time.Millisecond
)

// mustSkipEmptyBatches reports whether the client might not advance with what was just read for p.
func (f *fetchOp) mustSkipEmptyBatches(p *fetchPart) bool {
	needsRecords := f.library == kafkaGoReader || f.library == kafkaJS
	return needsRecords && p.bytes > 0 && !hasRecords(f.chunks[p.firstChunk:])
}

// skipEmptyBatches drops what was just read for p, and advances p.offset past the empty batches there. It reports
// whether there is more to read now. Downloads, waits and aborted transactions then use the new offset.
func (f *fetchOp) skipEmptyBatches(p *fetchPart) bool {
	if view, ok := p.shard.(broker.Reader); ok {
		view.Regions = false // the search must see every batch
		p.shard = view
	}
	for foundRecords := false; !foundRecords && len(f.chunks) > p.firstChunk; {
		foundRecords = f.advanceOverEmptyBatches(p)
		f.dropChunks(p)
		if !foundRecords {
			// An empty batch always fits, so a read that returns nothing also ends the search. If it has failed, the next
			// read reports that.
			var err error
			if f.chunks, _, err = p.shard.Read(f.srv.ctx, p.offset, emptyScanBytes, false, f.chunks); err != nil {
				f.dropChunks(p)
			}
		}
	}
	// A read would report an earlier failure of the download at once, and the client would retry in a tight loop.
	_, err := p.download()
	return err == nil && p.offset < p.end(p.bounds)
}

// advanceOverEmptyBatches advances p.offset past the empty batches at the start of p's chunks, up to any region. It
// reports whether a batch with records follows them.
func (f *fetchOp) advanceOverEmptyBatches(p *fetchPart) (foundRecords bool) {
	for _, c := range f.chunks[p.firstChunk:] {
		if c.Region != nil {
			return false
		}
		for rest := c.Data; len(rest) > 0; {
			h, _, tail, err := recordbatch.Next(rest)
			if err != nil || h.RecordCount > 0 { // the log has verified the framing
				return true
			}
			end := ids.Offset(h.NextOffset())
			p.skipped += end - p.offset
			p.offset, f.skippedEmpty, rest = end, true, tail
		}
	}
	return false
}

// hasRecords reports whether chunks certainly contain a record. It does not read regions. An empty batch is only a
// header and has at least one offset, so the size of a chunk usually shows that it has something else.
func hasRecords(chunks []broker.Chunk) bool {
	for _, c := range chunks {
		switch {
		case c.Len()%recordbatch.HeaderSize != 0:
			return true
		case c.Region != nil:
			if ids.Offset(c.Len()/recordbatch.HeaderSize) > c.Region.End-c.Region.Base {
				return true
			}
		default:
			if records, _ := scanBatchHeaders(c.Data); records > 0 {
				return true
			}
		}
	}
	return false
}

// shouldWaitAfterEmptyBatches reports whether a fetch that has read nothing should start again at its advanced offsets.
// The client's own offsets stay before the empty batches, so it would spin if it got the response at once.
//
// A fetch that has been parked does not wait twice, because callbacks of its first wait may still be in flight. Its
// client's next fetch finds the empty batches at once, and waits then.
func (f *fetchOp) shouldWaitAfterEmptyBatches() bool { return f.skippedEmpty && !f.parked }

// startAgain gives up the claim on a fetch that has never been parked, and calls start.
func (f *fetchOp) startAgain() bool {
	f.mu.Lock()
	f.claimed = false
	if f.library == kafkaGoReader {
		f.deadline = f.deadline.Add(kafkaGoWaitMargin)
	}
	f.mu.Unlock()
	return f.start()
}

// reportSkippedOffsets gives each partition without records one empty batch in place of those that were skipped.
func (f *fetchOp) reportSkippedOffsets() {
	for i := range f.parts {
		p := &f.parts[i]
		if p.skipped == 0 || p.bytes > 0 || p.err != nil {
			continue
		}
		batch := recordbatch.Empty(int64(p.offset-p.skipped), int32(min(p.skipped, math.MaxInt32)), int32(ids.NoEpoch))
		f.chunks = append(f.chunks, broker.Chunk{Data: batch, Ref: buf.Wrap(batch)})
		p.firstChunk, p.endChunk, p.bytes = len(f.chunks)-1, len(f.chunks), len(batch)
		f.accounts.responses.Charge(int64(len(batch)))
		f.charge += int64(len(batch))
	}
}

// omitEmptyBatches removes the empty batches from between the records of the only partition, which must have no
// regions. It returns the remaining bytes.
func (f *fetchOp) omitEmptyBatches() int {
	p, kept := &f.parts[0], f.chunks[:0]
	p.bytes = 0
	for _, c := range f.chunks {
		if data, changed := withoutEmptyBatches(c.Data); changed {
			c.Ref.Release()
			if len(data) == 0 {
				continue
			}
			c = broker.Chunk{Data: data, Ref: buf.Wrap(data)}
		}
		kept = append(kept, c)
		p.bytes += c.Len()
	}
	clear(f.chunks[len(kept):])
	f.chunks, p.endChunk = kept, len(kept)
	return p.bytes
}

// withoutEmptyBatches returns a copy of the batches that have records, because other readers may share the data. If no
// batch is empty, it copies nothing and returns false.
func withoutEmptyBatches(batches []byte) (kept []byte, changed bool) {
	uncopied := 0 // position of the first batch that has been neither copied nor removed
	for at := 0; at < len(batches); {
		h, err := recordbatch.ParseHeader(batches[at:])
		if err != nil {
			break // the log has verified the framing
		}
		if h.RecordCount == 0 {
			kept = append(kept, batches[uncopied:at]...)
			uncopied = at + h.Size()
		}
		at += h.Size()
	}
	if uncopied == 0 {
		return nil, false
	}
	return append(kept, batches[uncopied:]...), true
}
