package wire

import (
	"encoding/binary"
	"errors"
	"io"
	"math"
)

const (
	// HeaderSize is the size of a frame header in bytes.
	HeaderSize = 12
	// Magic is the first four bytes of every frame, "FLX1".
	Magic uint32 = 0x464C5831
	// Version is the frame format version.
	Version uint16 = 1
	// DefaultMaxFrameBytes is the default payload size limit for clients and servers.
	DefaultMaxFrameBytes = 16 << 20
	// PreAuthMaxFrameBytes is the payload limit of a stream that has not authenticated.
	PreAuthMaxFrameBytes = 64 << 10

	// initialReadBytes is the buffer size that ReadFrame allocates before any payload has arrived.
	initialReadBytes = 4 << 10
)

// Header is a frame header, encoded as u32 magic, u16 version, u16 flags and u32 length, all big-endian.
type Header struct {
	// Flags selects the payload's layout.
	Flags Flags
	// Length is the size of the payload in bytes.
	Length uint32
}

// AppendHeader appends the 12 bytes of h.
func AppendHeader(dst []byte, h Header) []byte {
	dst = binary.BigEndian.AppendUint32(dst, Magic)
	dst = binary.BigEndian.AppendUint16(dst, Version)
	dst = binary.BigEndian.AppendUint16(dst, uint16(h.Flags))
	return binary.BigEndian.AppendUint32(dst, h.Length)
}

// ParseHeader parses the first HeaderSize bytes of b.
//
// Errors are DecodeErrors. FaultShortHeader, FaultMagic and FaultVersion have the action AbortStream. FaultTooLarge
// (the length exceeds maxBytes) and FaultFlags have the action EndStream, and the header is returned with them.
func ParseHeader(b []byte, maxBytes int) (Header, error) {
	if len(b) < HeaderSize {
		return Header{}, &DecodeError{Fault: FaultShortHeader, Action: AbortStream}
	}
	if binary.BigEndian.Uint32(b) != Magic {
		return Header{}, &DecodeError{Fault: FaultMagic, Action: AbortStream}
	}
	if binary.BigEndian.Uint16(b[4:]) != Version {
		return Header{}, &DecodeError{Fault: FaultVersion, Action: AbortStream}
	}
	h := Header{Flags: Flags(binary.BigEndian.Uint16(b[6:])), Length: binary.BigEndian.Uint32(b[8:])}
	if int64(h.Length) > int64(maxBytes) {
		return h, &DecodeError{Fault: FaultTooLarge, Action: EndStream}
	}
	if _, legal := h.Flags.Layout(); !legal {
		return h, &DecodeError{Fault: FaultFlags, Action: EndStream}
	}
	return h, nil
}

// BeginFrame appends a header with a placeholder length. Append the payload, then call EndFrame.
func BeginFrame(dst []byte, flags Flags) []byte { return AppendHeader(dst, Header{Flags: flags}) }

// EndFrame fills in the length of a frame started by BeginFrame. frame must hold exactly that frame, and the payload
// must be smaller than 4 GiB.
func EndFrame(frame []byte) {
	if n := len(frame) - HeaderSize; n >= 0 && int64(n) <= math.MaxUint32 {
		binary.BigEndian.PutUint32(frame[8:], uint32(n))
	}
}

// ReadFrame reads exactly one frame from r. It reuses buf if it is large enough, and otherwise grows a new buffer as
// data arrives. The caller owns the payload and may pass it as buf in the next call.
//
// It returns io.EOF if the stream ends between frames, and a DecodeError if the header is invalid or the frame is
// truncated. Other errors from r are returned unchanged.
func ReadFrame(r io.Reader, buf []byte, maxBytes int) (h Header, payload []byte, err error) {
	if cap(buf) < HeaderSize {
		buf = make([]byte, 0, initialReadBytes)
	}
	head := buf[:HeaderSize]
	if _, err := io.ReadFull(r, head); err != nil {
		if errors.Is(err, io.ErrUnexpectedEOF) {
			err = &DecodeError{Fault: FaultShortHeader, Action: AbortStream}
		}
		return Header{}, nil, err
	}
	if h, err = ParseHeader(head, maxBytes); err != nil {
		return h, nil, err
	}
	payload = buf[:0]
	for n := int(h.Length); len(payload) < n; {
		if len(payload) == cap(payload) {
			payload = append(make([]byte, 0, min(n, max(2*cap(payload), initialReadBytes))), payload...)
		}
		got, err := io.ReadFull(r, payload[len(payload):min(n, cap(payload))])
		payload = payload[:len(payload)+got]
		if err != nil {
			if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
				err = &DecodeError{Fault: FaultTruncated, Action: AbortStream}
			}
			return h, nil, err
		}
	}
	return h, payload, nil
}
