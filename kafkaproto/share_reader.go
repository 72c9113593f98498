package kafkaproto

import (
	"context"
	"slices"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups/queue"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

const (
	minShareReadBytes = 16 << 10
	// maxShareReads limits the reads for one claim, which could otherwise scan any number of aborted batches.
	maxShareReads = 64
)

// shareSpace counts the bytes of the batches in a ShareFetch response.
type shareSpace struct {
	used, limit int
	full        bool // a batch did not fit
}

// shareReader implements queue.Reader for one partition of a ShareFetch. It keeps the stored batches, each once, and
// takes the offsets from their headers. It does not decode them, so it also returns offsets that compaction has removed
// from within a batch. Clients acknowledge those as gaps.
type shareReader struct {
	ctx   context.Context //nolint:containedctx // scoped to the request
	shard *broker.Shard
	space *shareSpace

	batches []byte
	spans   []queue.Span // those that are not filled yet, in ascending order
	left    int          // records to add
}

// Read implements queue.Reader.
func (r *shareReader) Read(spans []queue.Span, maxRecords int) error {
	r.spans, r.left = spans, maxRecords
	for reads := 0; reads < maxShareReads && r.wantsMore(); reads++ {
		span := &r.spans[0]
		size := r.shard.AvailableBelow(span.Next, min(span.End, span.Next+ids.Offset(r.left)), r.space.limit-r.space.used)
		chunks, _, err := broker.CommittedView{Shard: r.shard}.Read(r.ctx, span.Next, size+minShareReadBytes, true, nil)
		for _, c := range chunks {
			if err == nil {
				err = r.addBatches(c.Data)
			}
			c.Ref.Release()
		}
		if err != nil {
			return err
		}
		if len(chunks) == 0 { // compaction has removed the rest
			span.Next, r.spans = span.End, r.spans[1:]
		}
	}
	return nil
}

func (r *shareReader) wantsMore() bool { return len(r.spans) > 0 && r.left > 0 && !r.space.full }

func (r *shareReader) addBatches(data []byte) error {
	for len(data) > 0 && r.wantsMore() {
		h, batch, rest, err := recordbatch.Next(data)
		if err != nil {
			return err
		}
		data = rest
		// Clients get no list of aborted transactions. The view has replaced their batches with empty ones.
		if h.IsControl() || h.RecordCount == 0 {
			r.skipTo(ids.Offset(h.NextOffset()))
			continue
		}
		r.skipTo(ids.Offset(h.BaseOffset))
		if len(r.spans) == 0 || r.spans[0].Next >= ids.Offset(h.NextOffset()) {
			continue
		}
		// The first batch is sent whatever its size. No record is acquired unless its batch is in the response, because
		// the client would acknowledge it as a gap.
		if r.space.used > 0 && r.space.used+len(batch) > r.space.limit {
			r.space.full = true
			break
		}
		r.batches = append(r.batches, batch...)
		r.space.used += len(batch)
		r.addRecords(ids.Offset(h.NextOffset()))
	}
	return nil
}

// skipTo passes over the offsets below end, which have no record.
func (r *shareReader) skipTo(end ids.Offset) {
	for ; len(r.spans) > 0; r.spans = r.spans[1:] {
		span := &r.spans[0]
		if span.Next = min(max(span.Next, end), span.End); span.Next < span.End {
			return
		}
	}
}

// addRecords adds the wanted offsets of a batch that ends at end.
func (r *shareReader) addRecords(end ids.Offset) {
	for ; len(r.spans) > 0 && r.left > 0; r.spans = r.spans[1:] {
		span := &r.spans[0]
		n := max(min(int(min(end, span.End)-span.Next), r.left+span.Extra), 0)
		span.Records = slices.Grow(span.Records, n)
		for range n {
			span.Records = append(span.Records, queue.Record{Offset: span.Next})
			span.Next++
		}
		if r.left -= n; span.Next < span.End {
			return
		}
	}
}

// Discard implements queue.Reader.
func (r *shareReader) Discard() {
	r.space.used -= len(r.batches)
	r.batches = nil
}
