package recordbatch

import "encoding/binary"

// Marker is the control record that ends a transaction in one partition (KIP-98).
type Marker struct {
	ProducerID       int64
	ProducerEpoch    int16
	CoordinatorEpoch int32
	Commit           bool

	// First is the offset of the transaction's first record in the partition, or -1 if it has none. Stable is the last
	// stable offset after the marker. They follow Kafka's fields in the record's value, where clients ignore them, and
	// let the index of aborted transactions be rebuilt from one segment.
	First, Stable int64
}

const (
	markerKeyBytes   = 4
	markerValueBytes = 22
)

// Build returns the marker's batch. timestamp is in Unix milliseconds.
func (m Marker) Build(timestamp int64) ([]byte, error) {
	var key [markerKeyBytes]byte // version 0, type ABORT
	if m.Commit {
		key[3] = 1
	}
	var value [markerValueBytes]byte
	binary.BigEndian.PutUint32(value[2:], uint32(m.CoordinatorEpoch))
	binary.BigEndian.PutUint64(value[6:], uint64(m.First))
	binary.BigEndian.PutUint64(value[14:], uint64(m.Stable))
	b := NewBuilder(nil, BuilderOptions{
		Control: true, Transactional: true,
		Producer: &Producer{ID: m.ProducerID, Epoch: m.ProducerEpoch, BaseSequence: NoSequence},
	})
	b.Append(timestamp, key[:], value[:])
	return b.Build()
}

// ParseMarker decodes a batch with header h. It returns false unless Marker.Build produced the batch.
func ParseMarker(h *Header, batch []byte) (Marker, bool) {
	if !h.IsControl() || !h.HasProducer() || h.Codec() != CodecNone || len(batch) < HeaderSize {
		return Marker{}, false
	}
	it := Records(*h, batch[HeaderSize:])
	if !it.Next() || len(it.Record.Key) != markerKeyBytes || len(it.Record.Value) < markerValueBytes {
		return Marker{}, false
	}
	value := it.Record.Value
	return Marker{
		ProducerID: h.ProducerID, ProducerEpoch: h.ProducerEpoch, Commit: it.Record.Key[3] == 1,
		CoordinatorEpoch: int32(binary.BigEndian.Uint32(value[2:])),
		First:            int64(binary.BigEndian.Uint64(value[6:])),
		Stable:           int64(binary.BigEndian.Uint64(value[14:])),
	}, true
}
