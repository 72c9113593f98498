package wire

import (
	"bytes"
	"testing"
)

func TestBadEventBatches(t *testing.T) {
	good := unhex(t, eventVectors[4].frame)[HeaderSize:] // has every optional field
	plain := unhex(t, eventVectors[0].frame)[HeaderSize:]
	at := func(b []byte, i int, with ...byte) []byte {
		out := bytes.Clone(b)
		copy(out[i:], with)
		return out
	}
	top := bytes.Repeat([]byte{255}, 8)
	for _, tc := range []struct {
		name    string
		flags   Flags
		payload []byte
		fault   Fault
	}{
		{"empty", 0x0004, nil, FaultTruncated},
		{"base_truncated", 0x0024, good[:7], FaultTruncated},
		{"skipped_0", 0x6824, at(good, 15, 0), FaultValue},
		{"skipped_exceeds_base", 0x6824, at(good, 15, 42), FaultValue},
		{"publisher_empty", 0x2004, append([]byte{0}, plain...), FaultValue},
		{"publisher_truncated", 0x2004, []byte{9, 'a'}, FaultTruncated},
		{"publisher_not_utf8", 0x2004, append([]byte{1, 0xff}, plain...), FaultUTF8},
		{"largest_count", 0x0004, at(plain, 0, 255, 255, 255, 255), FaultTruncated},
		{"count_exceeds_input", 0x0004, at(plain, 0, 0, 0, 0, 3), FaultTruncated},
		{"count_too_small", 0x0004, at(plain, 0, 0, 0, 0, 1), FaultTrailing},
		{"offsets_wrap", 0x0024, append(bytes.Clone(top), plain...), FaultValue},
		{"length_too_large", 0x0004, at(plain, 4, 255, 255, 255, 255), FaultTruncated},
		{"trailing", 0x0004, append(bytes.Clone(plain), 1), FaultTrailing},
		{"missing_timestamps", 0x4004, plain, FaultTruncated},
		{"skipped_without_offsets", 0x0804, plain, FaultFlags},
		{"both_forms", 0x0006, plain, FaultFlags},
		{"flag_of_a_publish", 0x8044, plain, FaultFlags},
		{"a_publish", 0x0001, plain, FaultFlags},
	} {
		t.Run(tc.name, func(t *testing.T) {
			_, err := ParseEventBatch(tc.flags, tc.payload)
			if de := mustDecodeError(t, err); de.Fault != tc.fault || de.Action != EndStream {
				t.Errorf("got %v, action %d, want %v", de.Fault, de.Action, tc.fault)
			}
		})
	}
	for n := range len(good) {
		if _, err := ParseEventBatch(0x6824, good[:n]); err == nil {
			t.Errorf("a payload truncated to %d of %d bytes was accepted", n, len(good))
		}
	}
	// Flags for empty or oversized fields are cleared.
	h := EventHead{Flags: KnownFlags &^ FlagEventBatch, Publisher: bytes.Repeat([]byte{'p'}, 256)}
	if f := h.WireFlags(); f != FlagSharedEventBatch|FlagOffsets|FlagTimestamps {
		t.Errorf("flags %v", f)
	}
	h = EventHead{Flags: FlagSkipped, SkippedBefore: 3}
	if f := h.WireFlags(); f != FlagSharedEventBatch {
		t.Errorf("skipped without offsets: flags %v", f)
	}
}

func TestEventBatchRoundTrip(t *testing.T) {
	for seed := range uint64(500) {
		r := newGenerator(seed)
		v := eventVector{head: EventHead{Flags: FlagSharedEventBatch}}
		if r.IntN(4) == 0 {
			v.head.Flags, v.head.SubscriptionID = FlagEventBatch, r.number(64)
		}
		if r.IntN(2) == 0 {
			v.head.Flags |= FlagOffsets
			v.head.BaseOffset = r.number(62) + 2
			if r.IntN(2) == 0 {
				v.head.Flags |= FlagSkipped
				v.head.SkippedBefore = 1 + r.Uint64N(v.head.BaseOffset)
			}
		}
		if r.IntN(2) == 0 {
			v.head.Flags |= FlagPublisher
			v.head.Publisher = []byte("p" + r.text())
		}
		if r.IntN(2) == 0 {
			v.head.Flags |= FlagTimestamps
		}
		frame := BeginEventFrame(nil, &v.head)
		for i := range 1 + r.IntN(4) {
			e := Event{Offset: v.head.BaseOffset + uint64(i), Payload: r.data()}
			if v.head.Flags.Has(FlagTimestamps) {
				e.TimestampMicros = r.number(64)
			}
			v.events = append(v.events, e)
			frame = AppendEvent(frame, v.head.Flags, e.TimestampMicros, e.Payload)
		}
		EndEventFrame(frame, &v.head, len(v.events))
		v.frame = hexOf(frame)
		v.check(t)
	}
}
