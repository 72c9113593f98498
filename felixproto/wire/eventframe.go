package wire

import (
	"encoding/binary"
	"iter"
	"math"
)

// timestampSize is the size in bytes of the timestamp that precedes each event when FlagTimestamps is set.
const timestampSize = 8

// EventHead is the header of a binary event batch. The frame's payload has these fields, in order:
//
//   - with FlagEventBatch: u64 subscription ID
//   - with FlagOffsets: u64 base offset
//   - with FlagSkipped: u64 number of skipped offsets
//   - with FlagPublisher: u8 length and publisher
//   - u32 event count
//   - for each event: u64 timestamp (with FlagTimestamps), u32 length and payload
type EventHead struct {
	// Flags selects the optional fields. Empty fields are omitted anyway; see WireFlags.
	Flags Flags
	// SubscriptionID is used only with FlagEventBatch.
	SubscriptionID uint64
	// BaseOffset is the offset of the first event, with FlagOffsets; event i has offset BaseOffset + i.
	BaseOffset uint64
	// SkippedBefore is how many offsets directly below BaseOffset hold no event, with FlagSkipped.
	SkippedBefore uint64
	// Publisher is the principal that published the batch, with FlagPublisher: UTF-8, at most 255 bytes.
	Publisher []byte
}

// WireFlags returns the flags to encode. It clears bits of other layouts and bits for fields that are empty or too
// long. It sets FlagSharedEventBatch unless FlagEventBatch is set.
func (h *EventHead) WireFlags() Flags {
	f := h.Flags & (FlagEventBatch | optionalEventFlags)
	if !f.Has(FlagEventBatch) {
		f |= FlagSharedEventBatch
	}
	if !f.Has(FlagOffsets) || h.SkippedBefore == 0 {
		f &^= FlagSkipped
	}
	if len(h.Publisher) == 0 || len(h.Publisher) > math.MaxUint8 {
		f &^= FlagPublisher
	}
	return f
}

// Size returns the number of bytes from the start of the frame to the first event.
func (h *EventHead) Size() int {
	f := h.WireFlags()
	n := HeaderSize + 4
	for _, part := range [...]Flags{FlagEventBatch, FlagOffsets, FlagSkipped} {
		if f.Has(part) {
			n += 8
		}
	}
	if f.Has(FlagPublisher) {
		n += 1 + len(h.Publisher)
	}
	return n
}

// BeginEventFrame appends the first h.Size() bytes of an event frame. Follow it with AppendEvent for each event, then
// EndEventFrame.
func BeginEventFrame(dst []byte, h *EventHead) []byte {
	f := h.WireFlags()
	dst = BeginFrame(dst, f)
	if f.Has(FlagEventBatch) {
		dst = binary.BigEndian.AppendUint64(dst, h.SubscriptionID)
	}
	if f.Has(FlagOffsets) {
		dst = binary.BigEndian.AppendUint64(dst, h.BaseOffset)
	}
	if f.Has(FlagSkipped) {
		dst = binary.BigEndian.AppendUint64(dst, h.SkippedBefore)
	}
	if f.Has(FlagPublisher) {
		dst = append(append(dst, byte(len(h.Publisher))), h.Publisher...)
	}
	return binary.BigEndian.AppendUint32(dst, 0)
}

// AppendEvent appends one event. The timestamp, in Unix microseconds, is included if flags has FlagTimestamps.
func AppendEvent(dst []byte, flags Flags, micros uint64, payload []byte) []byte {
	if flags.Has(FlagTimestamps) {
		dst = binary.BigEndian.AppendUint64(dst, micros)
	}
	return AppendPayload(dst, payload)
}

// EventSize returns the encoded size of an event with an n-byte payload.
func EventSize(flags Flags, n int) int {
	if flags.Has(FlagTimestamps) {
		return timestampSize + payloadPrefix + n
	}
	return payloadPrefix + n
}

// EndEventFrame fills in the length and event count of a frame started by BeginEventFrame with the same h. frame must
// hold exactly that frame.
func EndEventFrame(frame []byte, h *EventHead, count int) {
	binary.BigEndian.PutUint32(frame[h.Size()-4:], uint32(count))
	EndFrame(frame)
}

// AppendEventHead appends an event frame without its events, so that the caller can write p.Encoded() next without
// copying it. FlagTimestamps is ignored.
func AppendEventHead(dst []byte, h *EventHead, p Payloads) []byte {
	plain := *h
	plain.Flags &^= FlagTimestamps
	start := len(dst)
	dst = BeginEventFrame(dst, &plain)
	binary.BigEndian.PutUint32(dst[len(dst)-4:], uint32(p.count))
	binary.BigEndian.PutUint32(dst[start+8:], uint32(len(dst)-start-HeaderSize+len(p.encoded)))
	return dst
}

// AppendEventBatch appends a complete event frame for p. With FlagTimestamps, every event gets the timestamp micros.
func AppendEventBatch(dst []byte, h *EventHead, micros uint64, p Payloads) []byte {
	f := h.WireFlags()
	if !f.Has(FlagTimestamps) {
		return append(AppendEventHead(dst, h, p), p.encoded...)
	}
	start := len(dst)
	dst = BeginEventFrame(dst, h)
	for payload := range p.All() {
		dst = AppendEvent(dst, f, micros, payload)
	}
	EndEventFrame(dst[start:], h, p.count)
	return dst
}

// EventBatch is a parsed event batch. Its Flags are those of the frame.
type EventBatch struct {
	EventHead
	count   int
	encoded []byte
}

// Event is one event of a batch.
type Event struct {
	// Offset is valid only with FlagOffsets.
	Offset uint64
	// TimestampMicros is the append time in Unix microseconds. It is valid only with FlagTimestamps.
	TimestampMicros uint64
	// Payload aliases the parsed frame. With FlagRecords, it is input for a RecordDecoder.
	Payload []byte
}

// ParseEventBatch parses and fully validates a payload with LayoutEvents. The result aliases b. It does not allocate.
//
// Errors are DecodeErrors with the action EndStream. An offset overflow or an empty field whose flag is set is a
// FaultValue.
func ParseEventBatch(flags Flags, b []byte) (EventBatch, error) {
	e, fault := parseEventBatch(flags, b)
	if fault != FaultNone {
		return EventBatch{}, &DecodeError{Fault: fault, Action: EndStream}
	}
	return e, nil
}

func parseEventBatch(flags Flags, b []byte) (EventBatch, Fault) {
	if layout, legal := flags.Layout(); !legal || layout != LayoutEvents {
		return EventBatch{}, FaultFlags
	}
	e := EventBatch{EventHead: EventHead{Flags: flags}}
	r := reader{b: b}
	if flags.Has(FlagEventBatch) {
		e.SubscriptionID = r.u64()
	}
	if flags.Has(FlagOffsets) {
		e.BaseOffset = r.u64()
	}
	if flags.Has(FlagSkipped) {
		if e.SkippedBefore = r.u64(); e.SkippedBefore == 0 {
			r.fail(FaultValue)
		}
	}
	if flags.Has(FlagPublisher) {
		if e.Publisher = r.checkUTF8(r.next(int(r.u8()))); len(e.Publisher) == 0 {
			r.fail(FaultValue)
		}
	}
	count := r.u32()
	switch {
	case r.fault != FaultNone:
		return EventBatch{}, r.fault
	case int64(count) > int64(len(r.b)/EventSize(flags, 0)):
		return EventBatch{}, FaultTruncated
	case count > MaxPayloads:
		return EventBatch{}, FaultTooMany
	case e.SkippedBefore > e.BaseOffset, uint64(count) > math.MaxUint64-e.BaseOffset:
		return EventBatch{}, FaultValue
	}
	e.count, e.encoded = int(count), r.b
	return e, validatePayloads(e.encoded, e.count, EventSize(flags, 0)-payloadPrefix)
}

// Count returns the number of events.
func (e *EventBatch) Count() int { return e.count }

// Payloads returns the events as a payload list that aliases the batch. It returns false if the events have
// timestamps.
func (e *EventBatch) Payloads() (Payloads, bool) {
	if e.Flags.Has(FlagTimestamps) {
		return Payloads{}, false
	}
	return Payloads{count: e.count, encoded: e.encoded}, true
}

// All iterates over the events in order without allocating.
func (e *EventBatch) All() iter.Seq[Event] {
	return func(yield func(Event) bool) {
		ev := Event{Offset: e.BaseOffset}
		for b := e.encoded; len(b) >= payloadPrefix; ev.Offset++ {
			if e.Flags.Has(FlagTimestamps) {
				ev.TimestampMicros = binary.BigEndian.Uint64(b)
				b = b[timestampSize:]
			}
			end := payloadPrefix + int(binary.BigEndian.Uint32(b))
			ev.Payload, b = b[payloadPrefix:end:end], b[end:]
			if !yield(ev) {
				return
			}
		}
	}
}
