package wire

import (
	"strings"

	"github.com/felixlog/felix/internal/errcode"
)

// ErrTooLong is returned when a name, key or batch is too large for its length prefix.
var ErrTooLong = errcode.New(errcode.InvalidRequest, "wire: too long for its length field")

// Fault classifies a decoding error. The set is fixed, so the names can be used as metric labels.
type Fault uint8

// Decoding faults.
const (
	FaultNone            Fault = iota
	FaultMagic                 // wrong magic number
	FaultVersion               // unsupported frame version
	FaultTooLarge              // the frame exceeds the size limit
	FaultFlags                 // unknown flag or invalid flag combination
	FaultShortHeader           // the stream ended inside a header
	FaultTruncated             // a length or count exceeds the input, or the stream ended inside a payload
	FaultTrailing              // extra bytes after a binary payload
	FaultTooMany               // a count above its limit
	FaultUTF8                  // text that is not UTF-8
	FaultValue                 // invalid value in a binary field
	FaultJSON                  // not a JSON object
	FaultTooDeep               // JSON nested too deep, or too many keys in one object
	FaultDuplicateKey          // duplicate key in a JSON object
	FaultType                  // the "type" field is missing or invalid
	FaultMissing               // a required field is missing or null
	FaultField                 // a JSON field has the wrong type or an invalid value
	FaultExclusive             // mutually exclusive fields are both set, or both missing when one is required
	FaultRecord                // a payload is not an encoded Record
	FaultKeyTooLarge           // above MaxKeyBytes
	FaultValueTooLarge         // above MaxValueBytes
	FaultTooManyHeaders        // above MaxHeaders
	FaultHeadersTooLarge       // above MaxHeaderBytes
	faultCount
)

var faultNames = [faultCount]string{
	FaultNone:         "none",
	FaultMagic:        "magic",
	FaultVersion:      "version",
	FaultTooLarge:     "too_large",
	FaultFlags:        "flags",
	FaultShortHeader:  "short_header",
	FaultTruncated:    "truncated",
	FaultTrailing:     "trailing",
	FaultTooMany:      "too_many",
	FaultUTF8:         "utf8",
	FaultValue:        "value",
	FaultJSON:         "json",
	FaultTooDeep:      "too_deep",
	FaultDuplicateKey: "duplicate_key",
	FaultType:         "type",
	FaultMissing:      "missing",
	FaultField:        "field",
	FaultExclusive:    "exclusive",

	FaultRecord:          "malformed_record",
	FaultKeyTooLarge:     "key_too_large",
	FaultValueTooLarge:   "value_too_large",
	FaultTooManyHeaders:  "too_many_headers",
	FaultHeadersTooLarge: "headers_too_large",
}

var faultTexts = [faultCount]string{
	FaultNone:         "no fault",
	FaultMagic:        "not a Felix frame",
	FaultVersion:      "unknown frame version",
	FaultTooLarge:     "frame too large",
	FaultFlags:        "unknown or contradictory frame flags",
	FaultShortHeader:  "stream ended inside a frame header",
	FaultTruncated:    "truncated",
	FaultTrailing:     "trailing bytes",
	FaultTooMany:      "count above the limit",
	FaultUTF8:         "invalid UTF-8",
	FaultValue:        "invalid value",
	FaultJSON:         "not a JSON object",
	FaultTooDeep:      "JSON too deep or too wide",
	FaultDuplicateKey: "duplicate key",
	FaultType:         "no message type",
	FaultMissing:      "missing field",
	FaultField:        "invalid field",
	FaultExclusive:    "conflicting or missing fields",

	FaultRecord:          "malformed record",
	FaultKeyTooLarge:     "a key exceeds 65,535 bytes",
	FaultValueTooLarge:   "a value exceeds 12,000,000 bytes",
	FaultTooManyHeaders:  "a record has more than 1,024 headers",
	FaultHeadersTooLarge: "the headers of a record exceed 1 MiB",
}

// String returns the fault's name in snake case.
func (f Fault) String() string {
	if f >= faultCount {
		return "unknown"
	}
	return faultNames[f]
}

// Text describes the fault for a user.
func (f Fault) Text() string {
	if f >= faultCount {
		return ""
	}
	return faultTexts[f]
}

// Action tells a receiver what to do with a stream after a decoding error.
type Action uint8

// Actions, in order of increasing severity.
const (
	// Continue means that only this request is affected. Respond with invalid_request and keep reading.
	Continue Action = iota
	// EndStream means to respond with invalid_request if possible and then close the stream.
	EndStream
	// AbortStream means to reset the stream without a response.
	AbortStream
)

// DecodeError describes malformed input. Its message never includes text from the input, so it is safe to log and to
// send to the peer.
type DecodeError struct {
	Fault  Fault
	Action Action
	// Type is the JSON message type, if it was recognized.
	Type string
	// Field is the path of the invalid JSON field, if any.
	Field string
	// RequestID is set if the request's ID could be decoded.
	RequestID Opt[uint64]
	// Acked is true if a JSON publish has an ack mode other than "none", even an invalid one.
	Acked bool
}

// Error implements the error interface.
func (e *DecodeError) Error() string {
	var b strings.Builder
	b.WriteString("wire: ")
	if e.Type != "" {
		b.WriteString(e.Type + ": ")
	}
	b.WriteString(e.Fault.Text())
	if e.Field != "" {
		b.WriteString(": " + e.Field)
	}
	return b.String()
}

// Kind returns errcode.InvalidRequest.
func (e *DecodeError) Kind() errcode.Kind { return errcode.InvalidRequest }

// UnknownTypeError reports a well-formed JSON message of an unknown type. A server responds with Unsupported if the
// client offered FeatureUnsupported, and closes the stream otherwise.
type UnknownTypeError struct {
	// Type is the type as received, at most 255 bytes.
	Type string
	// RequestID is set if the message has a valid request_id.
	RequestID Opt[uint64]
}

// Error implements the error interface.
func (e *UnknownTypeError) Error() string { return "wire: unknown message type" }

// Kind returns errcode.UnsupportedVersion.
func (e *UnknownTypeError) Kind() errcode.Kind { return errcode.UnsupportedVersion }
