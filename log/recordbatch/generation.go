package recordbatch

// GenerationStart returns the batch that a new leader writes first, in order to commit the records that it inherited.
// It is a transaction commit marker without a producer: it affects no transaction, and Kafka clients advance past it.
// It has no timestamp, so it does not affect lookups by time.
func GenerationStart() ([]byte, error) {
	key := []byte{0, 0, 0, 1}         // version 0, type COMMIT
	value := []byte{0, 0, 0, 0, 0, 0} // version 0, coordinator epoch 0
	b := NewBuilder(nil, BuilderOptions{Control: true})
	b.Append(NoTimestamp, key, value)
	return b.Build()
}

// IsGenerationStart distinguishes a generation start from data and from a transaction marker.
func (h *Header) IsGenerationStart() bool { return h.IsControl() && !h.HasProducer() }
