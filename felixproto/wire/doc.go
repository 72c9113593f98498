// Package wire encodes and decodes the native Felix protocol: frames, JSON messages, binary batches, feature bits and
// error codes. The server and the client share it. It is stateless, and only [ReadFrame] performs I/O. See
// docs/reference/native-protocol.md.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// To receive, call [ReadFrame] and use [Flags.Layout] to choose a parser: [ParseRequest] or [ParseReply] for JSON, or
// [ParseBinaryPublish], [ParsePublishAck], [ParseEventBatch] or [ParseBinaryReply]. To send, append complete frames
// with [AppendMessage], [AppendReply], [AppendBinaryPublish], [AppendPublishAck] or [AppendEventBatch].
//
// # Invariants
//
//   - No input causes a panic or an allocation larger than a small multiple of the input. Every count and length is
//     checked against the remaining input and a named limit before use.
//   - Unknown flags, invalid flag combinations, trailing bytes and unknown enum values are errors. Only unknown JSON
//     keys are ignored, so that the protocol can be extended.
//   - JSON (RFC 8259) is parsed strictly, which rules out encoding/json. Keys are case-sensitive and unique, text is
//     valid UTF-8, base64 (RFC 4648) is padded and has no line breaks, and integers have no fraction or exponent. A
//     null field is treated as absent.
//   - A parsed value re-encodes to an equal value. Binary frames re-encode to the same bytes, except for the
//     normalization described at AppendPublishAck and ParsePublishAck.
//   - Parsed publish and event batches alias their input. JSON messages do not, except for Extension.Body.
//   - Parsing, iterating over and encoding binary publish and event batches does not allocate.
package wire
