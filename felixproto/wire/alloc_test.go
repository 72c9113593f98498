//go:build !race

package wire

import (
	"bytes"
	"io"
	"testing"
)

// TestHotPathAllocations checks that binary publishes, events and acks are encoded and decoded without allocating.
func TestHotPathAllocations(t *testing.T) {
	frame := benchPublish(t, 64, 100)
	dst := make([]byte, 0, 2*len(frame))
	times := EventHead{Flags: optionalEventFlags, SkippedBefore: 1, BaseOffset: 2, Publisher: []byte("p")}
	timed := AppendEventBatch(nil, &times, 1, mustPublish(t, frame).Payloads)
	r := bytes.NewReader(nil)
	for name, f := range map[string]func(){
		"read_frame": func() {
			r.Reset(frame)
			if _, _, err := ReadFrame(io.Reader(r), dst, DefaultMaxFrameBytes); err != nil {
				t.Fatal(err)
			}
		},
		"publish": func() {
			p := mustPublish(t, frame)
			n := 0
			for payload := range p.Payloads.All() {
				n += len(payload)
			}
			if n != p.Payloads.Bytes() || ShardOf(p.Key, 8, MappingJumpHash) > 7 {
				t.Fatal(n)
			}
			head, _ := p.Payloads.Cut(1000)
			dst = AppendEventHead(dst[:0], &EventHead{Flags: FlagOffsets, BaseOffset: 1}, head)
			dst = AppendEventBatch(dst[:0], &times, 1, p.Payloads)
			var err error
			if dst, err = AppendBinaryPublish(dst[:0], &p); err != nil {
				t.Fatal(err)
			}
		},
		"events": func() {
			e, err := ParseEventBatch(times.WireFlags(), timed[HeaderSize:])
			if err != nil {
				t.Fatal(err)
			}
			dst = BeginEventFrame(dst[:0], &e.EventHead)
			for ev := range e.All() {
				dst = AppendEvent(dst, e.Flags, ev.TimestampMicros, ev.Payload)
			}
			EndEventFrame(dst, &e.EventHead, e.Count())
		},
		"ack": func() {
			dst = AppendPublishAck(dst[:0], &PublishAck{RequestID: 1, Offset: Some[uint64](1)}, KnownFlags)
			if _, err := ParsePublishAck(0x1010, dst[HeaderSize:]); err != nil {
				t.Fatal(err)
			}
		},
	} {
		if got := testing.AllocsPerRun(50, f); got != 0 {
			t.Errorf("%s: %v allocations", name, got)
		}
	}
}

// mustPublish parses a binary publish frame that has a key and requests an ack. It fails the test on error.
func mustPublish(tb testing.TB, frame []byte) BinaryPublish {
	p, err := ParseBinaryPublish(0x0049, frame[HeaderSize:])
	if err != nil {
		tb.Fatal(err)
	}
	return p
}
