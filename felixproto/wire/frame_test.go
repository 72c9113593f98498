package wire

import (
	"bytes"
	"errors"
	"io"
	"runtime"
	"testing"
	"testing/iotest"
)

func TestBadHeaders(t *testing.T) {
	good := unhex(t, "464c58310001000900000029")
	patch := func(at int, b ...byte) []byte {
		out := bytes.Clone(good)
		copy(out[at:], b)
		return out
	}
	for _, tc := range []struct {
		name   string
		header []byte
		max    int
		fault  Fault
		action Action
	}{
		{"empty", nil, 100, FaultShortHeader, AbortStream},
		{"eleven_bytes", good[:11], 100, FaultShortHeader, AbortStream},
		{"wrong_magic", patch(3, '2'), 100, FaultMagic, AbortStream},
		{"http", []byte("GET / HTTP/1.1\r\n"), 100, FaultMagic, AbortStream},
		{"version_0", patch(5, 0), 100, FaultVersion, AbortStream},
		{"version_2", patch(5, 2), 100, FaultVersion, AbortStream},
		{"version_257", patch(4, 1), 100, FaultVersion, AbortStream},
		{"one_byte_too_large", good, 40, FaultTooLarge, EndStream},
		{"largest_length", patch(8, 255, 255, 255, 255), DefaultMaxFrameBytes, FaultTooLarge, EndStream},
		{"over_the_limit_before_auth", patch(8, 0, 1, 0, 1), PreAuthMaxFrameBytes, FaultTooLarge, EndStream},
		{"flag_of_another_layout", patch(6, 0x40), 100, FaultFlags, EndStream},
	} {
		t.Run(tc.name, func(t *testing.T) {
			_, err := ParseHeader(tc.header, tc.max)
			if de := mustDecodeError(t, err); de.Fault != tc.fault || de.Action != tc.action {
				t.Errorf("got %v, action %d, want %v, %d", de.Fault, de.Action, tc.fault, tc.action)
			}
		})
	}
	if h, err := ParseHeader(good, 41); err != nil || h != (Header{Flags: 9, Length: 41}) {
		t.Errorf("good header: %+v, %v", h, err)
	}
	if h, err := ParseHeader(patch(6, 0x40), 41); err == nil || h.Length != 41 {
		t.Errorf("header with invalid flags must still report its length: %+v, %v", h, err)
	}
}

func TestReadFrame(t *testing.T) {
	frame := unhex(t, readVectors(t)[0].FrameHex)
	t.Run("two_frames_then_eof", func(t *testing.T) {
		for name, r := range map[string]io.Reader{
			"whole": bytes.NewReader(append(bytes.Clone(frame), frame...)),
			"bytes": iotest.OneByteReader(bytes.NewReader(append(bytes.Clone(frame), frame...))),
			"eof":   iotest.DataErrReader(bytes.NewReader(append(bytes.Clone(frame), frame...))),
		} {
			var buf []byte
			for range 2 {
				h, payload, err := ReadFrame(r, buf, DefaultMaxFrameBytes)
				if err != nil || h.Flags != 0 || !bytes.Equal(payload, frame[HeaderSize:]) {
					t.Fatalf("%s: %+v, %d bytes, %v", name, h, len(payload), err)
				}
				buf = payload
			}
			if _, _, err := ReadFrame(r, buf, DefaultMaxFrameBytes); !errors.Is(err, io.EOF) {
				t.Errorf("%s: between frames: %v", name, err)
			}
		}
	})
	t.Run("cut_anywhere", func(t *testing.T) {
		for n := 1; n < len(frame); n++ {
			_, _, err := ReadFrame(bytes.NewReader(frame[:n]), nil, DefaultMaxFrameBytes)
			want := FaultTruncated
			if n < HeaderSize {
				want = FaultShortHeader
			}
			if de := mustDecodeError(t, err); de.Fault != want || de.Action != AbortStream {
				t.Fatalf("%d bytes: %v", n, err)
			}
		}
	})
	t.Run("failing_stream", func(t *testing.T) {
		broken := errors.New("reset")
		for _, n := range []int{0, 5, 20} {
			r := io.MultiReader(bytes.NewReader(frame[:n]), iotest.ErrReader(broken))
			if _, _, err := ReadFrame(r, nil, DefaultMaxFrameBytes); !errors.Is(err, broken) {
				t.Errorf("after %d bytes: %v", n, err)
			}
		}
	})
	t.Run("empty_payload", func(t *testing.T) {
		_, payload, err := ReadFrame(bytes.NewReader(AppendHeader(nil, Header{})), nil, 0)
		if err != nil || payload == nil || len(payload) != 0 {
			t.Errorf("%v, %v", payload, err)
		}
	})
	t.Run("allocates_for_received_bytes", func(t *testing.T) {
		const claimed, sent = 16 << 20, 10_000
		header := AppendHeader(nil, Header{Flags: FlagPublishBatch, Length: claimed})
		got := allocatedBytes(func() {
			_, _, err := ReadFrame(io.MultiReader(bytes.NewReader(header), bytes.NewReader(make([]byte, sent))), nil,
				claimed)
			if de := mustDecodeError(t, err); de.Fault != FaultTruncated {
				t.Fatal(err)
			}
		})
		if got > 8*sent {
			t.Errorf("%d bytes allocated for %d of %d", got, sent, claimed)
		}
	})
	t.Run("large_frame", func(t *testing.T) {
		big := AppendHeader(nil, Header{Length: 300_000})
		big = append(big, bytes.Repeat([]byte{7}, 300_000)...)
		buf := make([]byte, 0, 100)
		_, payload, err := ReadFrame(iotest.HalfReader(bytes.NewReader(big)), buf, DefaultMaxFrameBytes)
		if err != nil || !bytes.Equal(payload, big[HeaderSize:]) || cap(payload) > 600_000 {
			t.Errorf("%d bytes in %d, %v", len(payload), cap(payload), err)
		}
	})
}

// allocatedBytes returns the number of bytes that f allocates.
func allocatedBytes(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// splitFrame returns the flags and payload of exactly one encoded frame.
func splitFrame(tb testing.TB, frame []byte) (Flags, []byte) {
	tb.Helper()
	h, payload, err := ReadFrame(bytes.NewReader(frame), nil, DefaultMaxFrameBytes)
	if err != nil {
		tb.Fatal(err)
	}
	if len(frame) != HeaderSize+len(payload) {
		tb.Fatalf("frame of %d bytes has a payload of %d", len(frame), len(payload))
	}
	return h.Flags, payload
}
