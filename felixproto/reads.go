package felixproto

import (
	"context"
	"math"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

const (
	// answerCost is how many bytes of memory an answer takes for each byte of a payload: that itself, and its text.
	memoryPerPayloadByte = 3
	// recordCost is what it takes for each record beside that.
	memoryPerRecord = 128
)

// streamRead answers one page of committed records. It waits for nothing but memory.
func (st *stream) handleStreamRead(m *wire.StreamRead, memory *largeFrame) (wire.Message, error) {
	topic, shard, err := st.openShard(broker.StreamSubscribe, &m.StreamScope, m.Shard)
	if err != nil {
		return nil, err
	}
	if !topic.Durable {
		return nil, invalidRequest("the stream is in memory only: it has no log to read")
	}
	b := shard.Bounds()
	from, err := validateOffset(m.From, b)
	if err != nil {
		return nil, err
	}
	p := page{
		s: st.c.s, next: from, end: b.HighWatermark,
		recordsLeft: st.c.s.opts.RecordsPerRead, bytesLeft: maxReadBytes,
	}
	if m.End.Set {
		p.end = min(p.end, clampOffset(m.End.Value))
	}
	if m.MaxRecords > 0 {
		p.recordsLeft = min(p.recordsLeft, int(min(m.MaxRecords, math.MaxInt32)))
	}
	if m.MaxBytes > 0 {
		p.bytesLeft = int(min(uint64(p.bytesLeft), m.MaxBytes))
	}
	// Batches may decode to any size, and then a page ends early.
	p.bytesLeft = min(p.bytesLeft, max(shard.Available(from, p.bytesLeft), pageBytes))
	cost := memoryPerPayloadByte*int64(p.bytesLeft) + memoryPerRecord*min(int64(p.recordsLeft), int64(p.end-from))
	for p.reservedBytes = p.bytesLeft; p.next < p.end && cost > 0; cost = memoryPerPayloadByte * int64(p.neededBytes) {
		if err := st.reserveResponseMemory(memory, cost); err != nil {
			return nil, err
		}
		p.reservedBytes, p.neededBytes, p.full = max(p.reservedBytes, p.neededBytes), 0, false
		if err := st.readPage(&p, shard); err != nil {
			return nil, toCursorError(err, m.From)
		}
	}
	return &wire.StreamRecords{RequestID: m.RequestID, NextOffset: uint64(p.next), Records: p.out}, nil
}

// page collects the records of a bounded read.
type page struct {
	s             *Server
	next          ids.Offset // where the following page begins
	end           ids.Offset // exclusive
	recordsLeft   int        // that may still be taken
	bytesLeft     int        // likewise; the first record is taken whatever its size
	reservedBytes int        // what there is memory for if it is the first record; reading stops at a larger one, with its size in short
	neededBytes   int
	out           []wire.StreamRecord
	full          bool
}

// readPage is page.read, beside a few others: each may hold a stored batch.
func (st *stream) readPage(p *page, shard *broker.Shard) error {
	select {
	case p.s.readSlots <- struct{}{}:
		defer func() { <-p.s.readSlots }()
		return p.read(shard)
	case <-st.c.q.Context().Done():
		return errClosed
	}
}

func (p *page) read(shard *broker.Shard) error {
	for p.next < p.end && !p.full {
		from := p.next
		chunks, _, err := shard.Read(p.next, min(p.bytesLeft+pageOverhead, pageBytes), true, nil)
		for _, c := range chunks {
			if err == nil {
				err = p.addChunk(c.Data)
			}
			c.Ref.Release()
		}
		if err == nil && len(chunks) == 0 {
			p.next = p.end // compaction has left nothing below it
		}
		if err != nil || p.next == from {
			return err
		}
	}
	return nil
}

// pageOverhead is read beyond the payload that is wanted: batches have headers.
const pageOverhead = 4 << 10

func (p *page) addChunk(data []byte) error {
	for len(data) > 0 && !p.full && p.next < p.end {
		h, batch, rest, err := recordbatch.Next(data)
		if err != nil {
			return err
		}
		data = rest
		if h.IsControl() {
			p.next = min(ids.Offset(h.NextOffset()), p.end)
			continue
		}
		if err := p.addBatch(batch); err != nil {
			return err
		}
		if !p.full {
			p.next = min(max(p.next, ids.Offset(h.NextOffset())), p.end)
		}
	}
	return nil
}

// batch takes the records of one batch. Payloads are copied: the answer outlives the chunk.
func (p *page) addBatch(batch []byte) error {
	r, err := recordbatch.NewRecordReader(batch, p.s.opts.MaxDecodedBytes)
	if err != nil {
		return err
	}
	defer r.Close()
	for r.Next() {
		offset := ids.Offset(r.Record.Offset)
		if offset < p.next {
			continue
		}
		if offset >= p.end || p.recordsLeft == 0 || len(p.out) > 0 && len(r.Record.Value) > p.bytesLeft {
			p.full = true
			p.next = min(offset, p.end)
			return nil
		}
		if len(p.out) == 0 && len(r.Record.Value) > p.reservedBytes {
			p.full, p.neededBytes = true, len(r.Record.Value)
			p.next = offset
			return nil
		}
		p.out = append(p.out, wire.StreamRecord{
			Offset: uint64(offset), Payload: append([]byte(nil), r.Record.Value...), TimestampMicros: micros(r.Record.Timestamp),
		})
		p.recordsLeft--
		p.bytesLeft = max(p.bytesLeft-len(r.Record.Value), 0)
		p.next = offset + 1
	}
	return r.Err()
}

// offsetForTime answers the first record that is not older than a time.
func (st *stream) handleOffsetForTime(ctx context.Context, m *wire.OffsetForTime) (wire.Message, error) {
	topic, shard, err := st.openShard(broker.StreamSubscribe, &m.StreamScope, m.Shard)
	if err != nil {
		return nil, err
	}
	if !topic.Durable {
		return nil, invalidRequest("the stream is in memory only: it has no log to search")
	}
	// The log knows milliseconds: a time between two of them is at the later one.
	ms := m.AtMicros / 1000
	if m.AtMicros%1000 != 0 {
		ms++
	}
	found, ok, err := shard.OffsetForTime(ctx, int64(min(ms, math.MaxInt64)))
	if err != nil {
		return nil, err
	}
	value := &wire.OffsetValue{RequestID: m.RequestID}
	if ok {
		value.Offset = wire.Some(uint64(found.Offset))
	}
	return value, nil
}
