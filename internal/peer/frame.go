package peer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
)

// FrameHeaderBytes is the size of the big-endian length that precedes each frame.
const FrameHeaderBytes = 4

// ErrMalformed reports that a peer violated the protocol.
var ErrMalformed = errors.New("malformed peer frame")

// WriteFrame writes the concatenation of parts as one frame. It makes several writes, so w should be buffered.
func WriteFrame(w io.Writer, parts ...[]byte) error {
	size := 0
	for _, p := range parts {
		size += len(p)
	}
	if _, err := w.Write(binary.BigEndian.AppendUint32(nil, uint32(size))); err != nil {
		return err
	}
	for _, p := range parts {
		if _, err := w.Write(p); err != nil {
			return err
		}
	}
	return nil
}

// ReadFrame reads one frame of at most maxBytes. It reuses buf, which may be nil, if it is large enough.
func ReadFrame(r io.Reader, buf []byte, maxBytes int) ([]byte, error) {
	buf = slices.Grow(buf[:0], FrameHeaderBytes)[:FrameHeaderBytes]
	size, err := readFrameSize(r, buf, maxBytes)
	if err != nil {
		return nil, err
	}
	buf = slices.Grow(buf[:0], size)[:size]
	if _, err := io.ReadFull(r, buf); err != nil {
		return nil, err
	}
	return buf, nil
}

// readFrameSize reads the length that precedes a frame into header, and returns it.
func readFrameSize(r io.Reader, header []byte, maxBytes int) (int, error) {
	if _, err := io.ReadFull(r, header); err != nil {
		return 0, err
	}
	size := int64(binary.BigEndian.Uint32(header))
	if size > int64(maxBytes) {
		return 0, fmt.Errorf("%w: length %d exceeds the limit of %d bytes", ErrMalformed, size, maxBytes)
	}
	return int(size), nil
}
