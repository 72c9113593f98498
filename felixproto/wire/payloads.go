package wire

import (
	"encoding/binary"
	"iter"
)

// MaxPayloads is the maximum number of payloads in a batch. That many empty payloads fill a frame of the default
// maximum size.
const MaxPayloads = DefaultMaxFrameBytes / payloadPrefix

// payloadPrefix is the size in bytes of a payload's length prefix.
const payloadPrefix = 4

// Payloads is a validated list of payloads in wire format: each is a u32 length followed by its bytes. Publish
// batches and event batches without timestamps share this format. It costs 4 bytes per payload, where a [][]byte
// costs 24. The zero value is an empty list.
type Payloads struct {
	count   int
	encoded []byte
}

// parsePayloads parses a u32 count followed by exactly that many payloads. The result aliases b.
func parsePayloads(b []byte) (Payloads, Fault) {
	if len(b) < 4 {
		return Payloads{}, FaultTruncated
	}
	count := int64(binary.BigEndian.Uint32(b))
	b = b[4:]
	if count > int64(len(b)/payloadPrefix) {
		return Payloads{}, FaultTruncated
	}
	if count > MaxPayloads {
		return Payloads{}, FaultTooMany
	}
	if fault := validatePayloads(b, int(count), 0); fault != FaultNone {
		return Payloads{}, fault
	}
	return Payloads{count: int(count), encoded: b[:len(b):len(b)]}, FaultNone
}

// validatePayloads checks that b holds exactly count payloads, each with extra bytes before its length prefix.
func validatePayloads(b []byte, count, extra int) Fault {
	prefix := extra + payloadPrefix
	for ; count > 0; count-- {
		if len(b) < prefix {
			return FaultTruncated
		}
		size := binary.BigEndian.Uint32(b[extra:])
		if int64(size) > int64(len(b)-prefix) {
			return FaultTruncated
		}
		b = b[prefix+int(size):]
	}
	if len(b) != 0 {
		return FaultTrailing
	}
	return FaultNone
}

// NewPayloads validates and wraps count payloads written by AppendPayload. The result aliases encoded. Errors are
// DecodeErrors with the action EndStream.
func NewPayloads(count int, encoded []byte) (Payloads, error) {
	fault := FaultTruncated
	switch {
	case count > MaxPayloads:
		fault = FaultTooMany
	case count >= 0:
		fault = validatePayloads(encoded, count, 0)
	}
	if fault != FaultNone {
		return Payloads{}, &DecodeError{Fault: fault, Action: EndStream}
	}
	return Payloads{count: count, encoded: encoded}, nil
}

// MakePayloads copies payloads into a new list.
func MakePayloads(payloads ...[]byte) Payloads {
	size := 0
	for _, p := range payloads {
		size += payloadPrefix + len(p)
	}
	encoded := make([]byte, 0, size)
	for _, p := range payloads {
		encoded = AppendPayload(encoded, p)
	}
	return Payloads{count: len(payloads), encoded: encoded}
}

// AppendPayload appends a length-prefixed payload, which must be smaller than 4 GiB.
func AppendPayload(dst, payload []byte) []byte {
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(payload)))
	return append(dst, payload...)
}

// AppendPayloads appends the count and the payloads of p.
func AppendPayloads(dst []byte, p Payloads) []byte {
	dst = binary.BigEndian.AppendUint32(dst, uint32(p.count))
	return append(dst, p.encoded...)
}

// Count returns the number of payloads.
func (p Payloads) Count() int { return p.count }

// Encoded returns the list in wire format, without the count. It does not copy.
func (p Payloads) Encoded() []byte { return p.encoded }

// Bytes returns the total size of the payloads, excluding length prefixes.
func (p Payloads) Bytes() int { return len(p.encoded) - payloadPrefix*p.count }

// All iterates over the payloads without allocating. The slices alias the list and have no spare capacity.
func (p Payloads) All() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for b := p.encoded; len(b) >= payloadPrefix; {
			end := payloadPrefix + int(binary.BigEndian.Uint32(b))
			if !yield(b[payloadPrefix:end:end]) {
				return
			}
			b = b[end:]
		}
	}
}

// Cut splits p so that head's encoded size is at most maxBytes. Unless p is empty, head has at least one payload,
// even an oversized one. Both results alias p.
func (p Payloads) Cut(maxBytes int) (head, rest Payloads) {
	at, count := 0, 0
	for count < p.count {
		end := at + payloadPrefix + int(binary.BigEndian.Uint32(p.encoded[at:]))
		if count > 0 && end > maxBytes {
			break
		}
		at, count = end, count+1
	}
	return Payloads{count, p.encoded[:at:at]}, Payloads{p.count - count, p.encoded[at:]}
}
