package wire

import (
	"encoding/binary"
	"unicode/utf8"
)

// Status bytes of a publish ack.
const (
	statusOK    = 0
	statusError = 1
)

// PublishAck is the binary response to a publish. Its payload has these fields, in order:
//
//   - u8 status, u64 request ID, u16 length and message
//   - with FlagAckCode: u16 code, u8 retry class
//   - with FlagAckDetail: u16 length and reason, u64 retry delay
//   - with FlagAckOwner: u16 length and node ID, u16 length and address, u64 generation
//   - with FlagAckOffset: u64 offset
type PublishAck struct {
	RequestID uint64
	// Failed is true if the publish failed.
	Failed bool
	// Message is the human-readable error message, in UTF-8.
	Message string
	// Code is the error code, or 0. Unknown codes are preserved.
	Code Code
	// Retry is the retry class. It is set only if Code is.
	Retry Retry
	// Reason is an optional machine-readable detail for Code.
	Reason string
	// RetryAfterMillis is the suggested delay before a retry, or 0. It requires Code.
	RetryAfterMillis uint64
	// Owner is the leader that the batch was forwarded to. The client should send later batches there.
	Owner Opt[Owner]
	// Offset is the offset of the batch's first record. It is set if the publish was acknowledged after the write.
	Offset Opt[uint64]
}

// Owner is the server that leads a shard.
type Owner struct {
	NodeID string
	// Addr is the server's client address, or empty if it advertises none.
	Addr       string
	Generation uint64
}

// flags returns the frame flags for the fields that are set in a and allowed by offered.
func (a *PublishAck) flags(offered Flags) Flags {
	f := FlagPublishAck
	if a.Failed && a.Code != 0 {
		f |= FlagAckCode & offered
		if f.Has(FlagAckCode) && (a.Reason != "" || a.RetryAfterMillis != 0) {
			f |= FlagAckDetail & offered
		}
	}
	if a.Owner.Set {
		f |= FlagAckOwner & offered
	}
	if !a.Failed && a.Offset.Set {
		f |= FlagAckOffset & offered
	}
	return f
}

// AppendPublishAck appends a as a complete frame. It omits optional fields that the client's offered flags do not
// allow or that do not apply to the outcome. CodeRevoked is written as CodeForbidden, because clients may not know
// its number. Strings are truncated to 65,535 bytes.
func AppendPublishAck(dst []byte, a *PublishAck, offered Flags) []byte {
	flags := a.flags(offered)
	start := len(dst)
	dst = BeginFrame(dst, flags)
	status, message := byte(statusOK), ""
	if a.Failed {
		status, message = statusError, a.Message
	}
	dst = binary.BigEndian.AppendUint64(append(dst, status), a.RequestID)
	dst = appendText16(dst, message)
	if flags.Has(FlagAckCode) {
		code := a.Code
		if code == CodeRevoked {
			code = CodeForbidden
		}
		dst = append(binary.BigEndian.AppendUint16(dst, uint16(code)), byte(a.Retry.orFatal()))
	}
	if flags.Has(FlagAckDetail) {
		dst = binary.BigEndian.AppendUint64(appendText16(dst, a.Reason), a.RetryAfterMillis)
	}
	if flags.Has(FlagAckOwner) {
		dst = appendText16(dst, a.Owner.Value.NodeID)
		dst = appendText16(dst, a.Owner.Value.Addr)
		dst = binary.BigEndian.AppendUint64(dst, a.Owner.Value.Generation)
	}
	if flags.Has(FlagAckOffset) {
		dst = binary.BigEndian.AppendUint64(dst, a.Offset.Value)
	}
	EndFrame(dst[start:])
	return dst
}

// appendText16 appends s as valid UTF-8 with a u16 length prefix, truncating it at a character boundary if necessary.
func appendText16(dst []byte, s string) []byte {
	s = validText(s)
	if len(s) > maxLen16 {
		n := maxLen16
		for n > 0 && !utf8.RuneStart(s[n]) {
			n--
		}
		s = s[:n]
	}
	return appendBytes16(dst, s)
}

// ParsePublishAck parses a payload with LayoutPublishAck. The result does not alias b. A successful ack without an
// owner does not allocate. An unknown retry class is read as RetryFatal.
//
// Errors are DecodeErrors with the action EndStream. An unknown status, a zero code or a field that contradicts the
// status is a FaultValue.
func ParsePublishAck(flags Flags, b []byte) (PublishAck, error) {
	a, fault := parsePublishAck(flags, b)
	if fault != FaultNone {
		return PublishAck{}, &DecodeError{Fault: fault, Action: EndStream}
	}
	return a, nil
}

func parsePublishAck(flags Flags, b []byte) (PublishAck, Fault) {
	if layout, legal := flags.Layout(); !legal || layout != LayoutPublishAck {
		return PublishAck{}, FaultFlags
	}
	var a PublishAck
	r := reader{b: b}
	status := r.u8()
	a.Failed = status == statusError
	a.RequestID = r.u64()
	a.Message = string(r.text16())
	if status > statusError || a.Failed && flags.Has(FlagAckOffset) ||
		!a.Failed && (a.Message != "" || flags.Has(FlagAckCode)) {
		r.fail(FaultValue)
	}
	if flags.Has(FlagAckCode) {
		a.Code = Code(r.u16())
		a.Retry = Retry(r.u8()).orFatal()
		if a.Code == 0 {
			r.fail(FaultValue)
		}
	}
	if flags.Has(FlagAckDetail) {
		a.Reason = string(r.text16())
		a.RetryAfterMillis = r.u64()
	}
	if flags.Has(FlagAckOwner) {
		a.Owner = Some(Owner{NodeID: string(r.text16()), Addr: string(r.text16()), Generation: r.u64()})
	}
	if flags.Has(FlagAckOffset) {
		a.Offset = Some(r.u64())
	}
	if len(r.b) != 0 {
		r.fail(FaultTrailing)
	}
	return a, r.fault
}
