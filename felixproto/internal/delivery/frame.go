package delivery

import (
	"encoding/binary"
	"sync/atomic"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/ids"
)

// formatFlags are the flags that affect the encoding of each event. The others affect only a frame's header.
const formatFlags = wire.FlagTimestamps | wire.FlagRecords

// lengthBytes is the size of the length that precedes each event's payload.
const lengthBytes = 4

// frame is a sequence of encoded events with contiguous offsets, without a header. It is immutable and reference
// counted, so all live subscriptions of a hub can share it.
type frame struct {
	refs   atomic.Int32
	memory *budget.Budget // the tenant budget charged for the frame; nil for a replayed frame

	base         ids.Offset // offset of the first event
	count        int        // number of events
	skipped      int64      // number of offsets without an event directly before base
	next         ids.Offset // the offsets from end() to here hold no event
	batches      int        // number of record batches that start in the frame, but at least 1
	payloadBytes int
	encoded      *buf.Ref
}

// end returns the offset after the frame's last event.
func (f *frame) end() ids.Offset { return f.base + ids.Offset(f.count) }

// release drops one reference. Dropping the last one frees the frame's buffer.
func (f *frame) release() {
	if f.refs.Add(-1) == 0 {
		f.memory.Release(f.memoryBytes())
		f.encoded.Release()
	}
}

// releaseFrames releases each frame and clears the slice.
func releaseFrames(frames []*frame) {
	for _, f := range frames {
		f.release()
	}
	clear(frames)
}

// memoryBytes returns the capacity of the frame's buffer.
func (f *frame) memoryBytes() int64 { return int64(f.encoded.Cap()) }

// events returns the encoded events at or after offset from, and their number. flags must have the frame's format.
func (f *frame) events(from ids.Offset, flags wire.Flags) (events []byte, count int) {
	events, count = f.encoded.Bytes(), f.count
	prefix := wire.EventSize(flags, 0)
	for range from - f.base {
		n := prefix + int(binary.BigEndian.Uint32(events[prefix-lengthBytes:]))
		events, count = events[n:], count-1
	}
	return events, count
}

// pooledBuffer is a growable byte buffer backed by a buf.Pool.
type pooledBuffer struct {
	ref *buf.Ref
	len int
}

// minBufferBytes is the initial size of a pooledBuffer.
const minBufferBytes = 512

// appendEvent appends one event in wire format. The timestamp is included if flags has wire.FlagTimestamps.
func (b *pooledBuffer) appendEvent(pool *buf.Pool, flags wire.Flags, micros uint64, payload []byte) {
	end := b.len + wire.EventSize(flags, len(payload))
	if b.ref == nil {
		b.ref = pool.Get(max(end, minBufferBytes))
	} else if end > len(b.ref.Bytes()) {
		larger := pool.Get(max(end, 2*b.len))
		copy(larger.Bytes(), b.ref.Bytes()[:b.len])
		b.ref.Release()
		b.ref = larger
	}
	b.len = len(wire.AppendEvent(b.ref.Bytes()[:b.len], flags, micros, payload))
}

// detach transfers the contents to the caller and resets the buffer. It returns nil if the buffer is empty.
func (b *pooledBuffer) detach() *buf.Ref {
	ref := b.ref
	if ref != nil {
		ref.Shrink(b.len)
	}
	*b = pooledBuffer{}
	return ref
}
