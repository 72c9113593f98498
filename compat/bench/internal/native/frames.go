package native

import (
	"fmt"
	"io"

	"github.com/felixlog/felix/felixproto/wire"
)

// initialBufferBytes is small to keep idle streams cheap.
const initialBufferBytes = 512

// maxReadAheadBytes limits buffer growth, except when a single frame needs more.
const maxReadAheadBytes = 256 << 10

// frameReader is a buffered reader that returns frames without copying them.
type frameReader struct {
	from       io.Reader
	buf        []byte
	start, end int
}

func newFrameReader(from io.Reader) *frameReader {
	return &frameReader{from: from, buf: make([]byte, initialBufferBytes)}
}

// next returns the next frame. The payload is valid until the next call.
func (f *frameReader) next() (wire.Header, []byte, error) {
	if err := f.fill(wire.HeaderSize); err != nil {
		return wire.Header{}, nil, err
	}
	h, err := wire.ParseHeader(f.buf[f.start:f.end], wire.DefaultMaxFrameBytes)
	if err != nil {
		return h, nil, err
	}
	total := wire.HeaderSize + int(h.Length)
	if err := f.fill(total); err != nil {
		return h, nil, err
	}
	payload := f.buf[f.start+wire.HeaderSize : f.start+total]
	f.start += total
	return h, payload, nil
}

// fill reads until at least n bytes are buffered.
func (f *frameReader) fill(n int) error {
	if f.start == f.end {
		f.start, f.end = 0, 0
	}
	for f.end-f.start < n {
		switch {
		case f.end < len(f.buf):
		case f.start > 0:
			f.end = copy(f.buf, f.buf[f.start:f.end])
			f.start = 0
		default:
			larger := make([]byte, max(n, min(4*len(f.buf), maxReadAheadBytes), len(f.buf)+initialBufferBytes))
			copy(larger, f.buf[:f.end])
			f.buf = larger
		}
		got, err := f.from.Read(f.buf[f.end:])
		f.end += got
		if err != nil && f.end-f.start < n {
			return err
		}
	}
	return nil
}

// message reads a JSON response.
func (f *frameReader) message() (wire.Message, error) {
	h, payload, err := f.next()
	if err != nil {
		return nil, err
	}
	if h.Flags != 0 {
		return nil, fmt.Errorf("got a frame with flags 0x%04x, want a JSON message", uint16(h.Flags))
	}
	return wire.ParseReply(payload)
}
