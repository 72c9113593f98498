package delivery

import (
	"cmp"
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

const (
	// maxLivePageBytes is the frame memory after which a hub delivers its page instead of decoding another batch.
	maxLivePageBytes = 2 << 20
	// markerBytes is enough for a dozen transaction markers.
	markerBytes = 1 << 10
)

var errEventTooLarge = errcode.New(errcode.BatchTooLarge, "felixproto: record exceeds the maximum event size")

// frameEncoder converts stored record batches to event frames. It keeps its position in the log between calls. It is
// not safe for concurrent use.
type frameEncoder struct {
	opts     *Options
	memory   *budget.Budget // charged for each finished frame; may be nil
	format   wire.Flags     // a subset of formatFlags
	maxBytes int            // maximum size of a frame that holds more than one event
	encoded  prometheus.Counter
	// decompressSlots, if not nil, is a semaphore that is held while a batch is decompressed.
	decompressSlots chan struct{}
	// onUndeliverable is called for corrupt and oversized records.
	onUndeliverable func(ids.Offset, error)
	// reserve, if not nil, reserves memory for each event. If it returns false, encoding stops before that event and
	// neededBytes is set to the event's size.
	reserve     func(n int) bool
	neededBytes int
	// pageBytes is the memory charged since readPage began. It ends a page of highly compressed batches early.
	pageBytes int64

	next       ids.Offset // next offset to examine
	prevEnd    ids.Offset // offset after the last encoded event, or the start offset if there is none
	stopOffset ids.Offset // if not 0, encoding stops before this offset
	// firstFrameEvents, if not 0, limits the events in the next frame, so that a partly written frame can be reproduced.
	firstFrameEvents int
	inTransaction    bool // the latest batch held records of a transaction

	current *frame       // the frame being built, or nil
	events  pooledBuffer // the events of current
	out     []*frame     // frames finished by the running encode call
}

// seek positions the encoder at offset from.
func (e *frameEncoder) seek(from ids.Offset) {
	e.prevEnd, e.next, e.neededBytes, e.firstFrameEvents = from, from, 0, 0
}

// stopped reports whether the encoder has run out of memory or reached stopOffset.
func (e *frameEncoder) stopped() bool {
	return e.neededBytes > 0 || e.stopOffset > 0 && e.next >= e.stopOffset
}

// readPage reads and encodes up to PageBytes of shard, but at least one batch. It returns no frames at the high
// watermark.
func (e *frameEncoder) readPage(ctx context.Context, shard Shard) ([]*frame, error) {
	e.pageBytes = 0
	for highWatermark := e.next; ; {
		from := e.next
		chunks, _, err := shard.Read(ctx, from, PageBytes, true, nil)
		var frames []*frame
		for _, chunk := range chunks {
			if err == nil {
				frames = e.encode(frames, chunk.Data)
			}
			chunk.Ref.Release()
		}
		switch {
		case err != nil:
			return frames, err
		case len(frames) > 0 || e.stopped():
			e.skipMarkers(ctx, shard)
			for i, next := len(frames)-1, e.next; i >= 0; i-- {
				frames[i].next, next = next, frames[i].base
			}
			return frames, nil
		case e.next > from: // the batches held no events; keep reading
		case len(chunks) > 0:
			return nil, nil
		case from < highWatermark: // compaction removed the rest of the log
			e.next = highWatermark
		default:
			if highWatermark = shard.Bounds().HighWatermark; highWatermark <= from {
				return nil, nil
			}
		}
	}
}

// skipMarkers advances past the markers that directly follow a page, if it ends within a transaction. A subscriber's
// position after the transaction's last event then includes them, wherever the page or the segment has ended.
func (e *frameEncoder) skipMarkers(ctx context.Context, shard Shard) {
	if !e.inTransaction || e.stopOffset > 0 || e.stopped() {
		return
	}
	chunks, _, _ := shard.Read(ctx, e.next, markerBytes, false, nil) // the next page reports an error
	onlyMarkers := true
	for _, chunk := range chunks {
		for rest := chunk.Data; onlyMarkers && len(rest) > 0; {
			h, batch, after, err := recordbatch.Next(rest)
			if onlyMarkers = err == nil && h.IsControl(); onlyMarkers {
				e.addBatch(h, batch)
			}
			rest = after
		}
		chunk.Ref.Release()
	}
}

// encode appends to dst the frames for the batches in chunk, skipping records before the encoder's position. A frame
// may span batches but not chunks.
func (e *frameEncoder) encode(dst []*frame, chunk []byte) []*frame {
	e.out = dst
	for len(chunk) > 0 && !e.stopped() && e.pageBytes < maxLivePageBytes {
		h, batch, rest, err := recordbatch.Next(chunk)
		if err != nil { // unexpected, because the log validates the batches it returns
			e.onUndeliverable(e.next, err)
			break
		}
		chunk = rest
		e.addBatch(h, batch)
	}
	e.finishFrame()
	dst, e.out = e.out, nil
	return dst
}

// addBatch encodes one batch and advances the encoder's position. Control batches produce no events.
func (e *frameEncoder) addBatch(h recordbatch.Header, batch []byte) {
	end := ids.Offset(h.NextOffset())
	if end <= e.next {
		return
	}
	e.inTransaction = h.IsTransactional() && !h.IsControl()
	if !h.IsControl() {
		if err := e.addRecords(h, batch); err != nil {
			e.onUndeliverable(e.prevEnd, err)
		}
	}
	if e.neededBytes == 0 {
		e.next = max(e.next, min(end, cmp.Or(e.stopOffset, end)))
	}
}

// addRecords encodes the records of a data batch, decompressing it if necessary.
func (e *frameEncoder) addRecords(h recordbatch.Header, batch []byte) error {
	added := false
	if h.Codec() == recordbatch.CodecNone {
		it := recordbatch.Records(h, batch[recordbatch.HeaderSize:])
		for !e.stopped() && it.Next() {
			added = e.addRecord(&it.Record, !added) || added
		}
		return it.Err()
	}
	if e.decompressSlots != nil {
		e.decompressSlots <- struct{}{}
		defer func() { <-e.decompressSlots }()
	}
	r, err := recordbatch.NewRecordReader(batch, e.opts.MaxDecodedBytes)
	if err != nil {
		return err
	}
	defer r.Close()
	for !e.stopped() && r.Next() {
		added = e.addRecord(&r.Record, !added) || added
	}
	return r.Err()
}

// addRecord appends r to the current frame or a new one. It returns false if it skipped r or stopped before it.
func (e *frameEncoder) addRecord(r *recordbatch.Record, firstInBatch bool) bool {
	whole := e.format.Has(wire.FlagRecords)
	payload, fits := Payload(r, whole, e.opts.MaxRecordBytes)
	offset, size := ids.Offset(r.Offset), wire.EventSize(e.format, len(payload))
	switch {
	case offset < e.next || offset < e.prevEnd: // already encoded, or out of order in a malformed batch
		return false
	case !fits && !whole: // only whole records have a placeholder
		e.onUndeliverable(offset, errEventTooLarge)
		return false
	case e.stopOffset > 0 && offset >= e.stopOffset:
		e.next = e.stopOffset
		return false
	case e.reserve != nil && !e.reserve(size):
		e.neededBytes, e.next = size, offset
		return false
	}
	if !fits {
		e.onUndeliverable(offset, errEventTooLarge)
	}
	f := e.current
	if f == nil || f.end() != offset || f.count >= e.opts.EventsPerFrame || f.count == e.firstFrameEvents ||
		e.events.len+size > e.maxBytes {
		e.finishFrame()
		f = &frame{base: offset, skipped: int64(offset - e.prevEnd), memory: e.memory}
		f.refs.Store(1)
		e.current = f
	}
	if firstInBatch {
		f.batches++
	}
	f.count++
	f.payloadBytes += len(payload)
	e.events.appendEvent(e.opts.Pool, e.format, TimestampMicros(r.Timestamp), payload)
	e.prevEnd = offset + 1
	return true
}

// finishFrame completes the current frame, if any, charges its memory and adds it to the output.
func (e *frameEncoder) finishFrame() {
	f := e.current
	if f == nil {
		return
	}
	e.current, e.firstFrameEvents = nil, 0
	f.batches = max(f.batches, 1)
	f.encoded = e.events.detach()
	if f.memory != nil {
		f.memory.Charge(f.memoryBytes())
		e.pageBytes += f.memoryBytes()
	}
	e.out = append(e.out, f)
	e.encoded.Inc()
}

// TimestampMicros converts a record timestamp from milliseconds to microseconds. A missing timestamp becomes 0.
func TimestampMicros(millis int64) uint64 { return uint64(max(millis, 0)) * 1000 }

// Payload returns the bytes that a native reader gets for r: its value, or an encoded wire.Record if whole is set. It
// returns nil and false if r is too large.
func Payload(r *recordbatch.Record, whole bool, maxValueBytes int) (payload []byte, fits bool) {
	payload = r.Value
	if whole {
		payload = r.Body()
	}
	if len(r.Value) > maxValueBytes || len(payload) > wire.MaxRecordBytes {
		return nil, false
	}
	return payload, true
}
