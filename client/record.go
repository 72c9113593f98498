package client

import (
	"fmt"

	"github.com/felixlog/felix/felixproto/wire"
)

// Record is one record to publish. Its fields are copied, so the caller may reuse them when the call returns.
type Record struct {
	// Key selects the shard; see Partitioner. Nil means no key, which differs from an empty key. The maximum is 65,535
	// bytes.
	Key []byte
	// Value is the payload, of at most 12,000,000 bytes. Nil is a null value, which deletes the key in a compacted topic.
	Value []byte
	// Headers are limited to 1,024, with 1 MiB in total. The header "felix.commit", which holds the state changes of
	// a Commit, is omitted, so that forwarding an event does not apply them again.
	Headers []Header
	// Shard, if set, overrides the partitioner.
	Shard *uint32
}

// Header is a record header, with a Key string and a Value that is nil if it is null. Headers keep their order, and keys
// may repeat.
type Header = wire.RecordHeader

func isCommitHeader(h Header) bool { return h.Key == "felix.commit" }

// RecordTooLargeError reports a record that exceeds the limits of the native protocol. Only Kafka clients can write and
// read such a record. Reading continues after it. The error matches ErrTooLarge.
type RecordTooLargeError struct {
	Shard  uint32
	Offset int64
}

// Error names the record and the remedy.
func (e *RecordTooLargeError) Error() string {
	return fmt.Sprintf("felix: the record at offset %d of shard %d is too large for the native protocol; "+
		"read it with a Kafka client", e.Offset, e.Shard)
}

// Unwrap returns ErrTooLarge.
func (*RecordTooLargeError) Unwrap() error { return ErrTooLarge }

// payloadDecoder decodes the payloads of one frame.
type payloadDecoder struct {
	whole   bool // false for an upstream server, which sends only values
	records wire.RecordDecoder
}

func newPayloadDecoder(whole bool, count int) payloadDecoder {
	return payloadDecoder{whole: whole, records: wire.RecordDecoder{Remaining: count}}
}

// tooLarge reports whether payload stands for a record that the server could not send.
func (d *payloadDecoder) tooLarge(payload []byte) bool { return d.whole && len(payload) == 0 }

func (d *payloadDecoder) decode(payload []byte) (key, value []byte, headers []Header, err error) {
	if !d.whole {
		return nil, payload, nil, nil
	}
	if key, value, headers, err = d.records.Decode(payload); err != nil {
		err = fmt.Errorf("%w: %w", ErrProtocol, err)
	}
	return key, value, headers, err
}
