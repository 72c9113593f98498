package wire

// Flags is the frame header field that selects the payload's layout and optional fields. Zero means JSON.
type Flags uint16

// Frame flags. The first three and FlagPublishAck select a layout; the others add optional fields.
const (
	FlagPublishBatch     Flags = 0x0001 // binary publish batch, client to server
	FlagEventBatch       Flags = 0x0002 // legacy event batch with a subscription ID
	FlagSharedEventBatch Flags = 0x0004 // event batch without a subscription id, server to client
	FlagAcked            Flags = 0x0008 // publish: request ID and ack mode; the client expects an ack
	FlagPublishAck       Flags = 0x0010 // binary publish ack, server to client
	FlagOffsets          Flags = 0x0020 // events: the offset of the first one
	FlagKeyed            Flags = 0x0040 // publish: routing key
	FlagAckOwner         Flags = 0x0080 // ack: the owner that the batch was forwarded to
	FlagIdempotent       Flags = 0x0100 // acked publish: producer id and sequence
	FlagAckCode          Flags = 0x0200 // failed ack: error code and retry class
	FlagAckDetail        Flags = 0x0400 // failed ack with a code: reason and retry delay
	FlagSkipped          Flags = 0x0800 // events with offsets: how many offsets before the batch hold no event
	FlagAckOffset        Flags = 0x1000 // successful ack: offset of the first record
	FlagPublisher        Flags = 0x2000 // events: principal that published the batch
	FlagTimestamps       Flags = 0x4000 // events: append time before each event
	// FlagRecords makes each payload of a publish or an event batch an encoded Record. Alone, it selects LayoutMessage.
	// It is valid only on a stream that has negotiated FeatureRecords.
	FlagRecords Flags = 0x8000

	// KnownFlags is the set of flags that Auth and AuthOK can offer.
	KnownFlags Flags = 0x7FFF
	// LegacyFlags is the set of flags that every peer supports without negotiation.
	LegacyFlags Flags = 0x0007

	optionalPublishFlags = FlagAcked | FlagKeyed | FlagIdempotent | FlagRecords
	optionalAckFlags     = FlagAckOwner | FlagAckCode | FlagAckDetail | FlagAckOffset
	optionalEventFlags   = FlagOffsets | FlagSkipped | FlagPublisher | FlagTimestamps | FlagRecords
)

// Layout is the encoding of a frame's payload.
type Layout uint8

// Payload layouts and their parsers.
const (
	LayoutJSON       Layout = iota // ParseRequest, ParseReply
	LayoutPublish                  // ParseBinaryPublish
	LayoutPublishAck               // ParsePublishAck
	LayoutEvents                   // ParseEventBatch
	LayoutMessage                  // ParseBinaryReply, or CacheCall.Parse for a request
)

// Has reports whether f includes all bits of other.
func (f Flags) Has(other Flags) bool { return f&other == other }

// Layout returns the payload layout that f selects. It returns false if f mixes layouts, lacks a flag that another
// requires, or has two flags that exclude each other.
func (f Flags) Layout() (Layout, bool) {
	switch {
	case f == 0:
		return LayoutJSON, true
	case f == FlagRecords:
		return LayoutMessage, true
	case f.Has(FlagPublishBatch):
		both := f.Has(FlagKeyed | FlagRecords)
		idempotent := f.Has(FlagIdempotent) && !f.Has(FlagAcked)
		return LayoutPublish, f&^(FlagPublishBatch|optionalPublishFlags) == 0 && !idempotent && !both
	case f.Has(FlagPublishAck):
		detail := f.Has(FlagAckDetail) && !f.Has(FlagAckCode)
		both := f.Has(FlagAckCode | FlagAckOffset)
		return LayoutPublishAck, f&^(FlagPublishAck|optionalAckFlags) == 0 && !detail && !both
	case f.Has(FlagSharedEventBatch) != f.Has(FlagEventBatch):
		skipped := f.Has(FlagSkipped) && !f.Has(FlagOffsets)
		return LayoutEvents, f&^(FlagSharedEventBatch|FlagEventBatch|optionalEventFlags) == 0 && !skipped
	}
	return 0, false
}

// String returns f as four hexadecimal digits, such as "0x0049".
func (f Flags) String() string {
	const digits = "0123456789abcdef"
	return string([]byte{'0', 'x', digits[f>>12], digits[f>>8&15], digits[f>>4&15], digits[f&15]})
}
