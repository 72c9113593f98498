package recordbatch

import "math"

// RebuildOptions configures how Rebuild compacts a batch.
type RebuildOptions struct {
	// Keep reports whether to keep a record, and must not retain r. Nil keeps all records.
	Keep func(r *Record) bool
	// DeleteHorizon, if non-negative, is the time in milliseconds after which tombstones may be removed (KIP-534). It
	// is set on a batch that retains a tombstone or control record and has no horizon yet.
	DeleteHorizon int64
	// KeepEmpty keeps the header even if all records are removed. This preserves a producer's last sequence number.
	KeepEmpty bool
	// MaxDecodedBytes limits the decompressed records. 0 means DefaultMaxDecodedBytes.
	MaxDecodedBytes int
}

// RebuildResult describes the batch that Rebuild produced.
type RebuildResult struct {
	// Kept is the number of records kept.
	Kept int
	// Tombstones is the number of kept records with a null value.
	Tombstones int
	// Changed reports whether the output differs from the input.
	Changed bool
	// Header is the new batch's header, or zero if the batch was dropped.
	Header Header
}

// Rebuild appends a compacted copy of batch to dst. The caller must have verified the checksum. Offsets, record
// timestamps and producer fields are preserved. The record count, length, checksum and, for CreateTime, the max
// timestamp are recomputed.
//
// An unchanged batch is copied verbatim. If no record is kept, Rebuild appends nothing, or only a header with
// KeepEmpty. If the batch cannot be decoded, it returns dst unchanged and an error.
func Rebuild(dst, batch []byte, o RebuildOptions) ([]byte, RebuildResult, error) {
	h, err := ParseHeader(batch)
	if err != nil {
		return dst, RebuildResult{}, err
	}
	if o.MaxDecodedBytes <= 0 {
		o.MaxDecodedBytes = DefaultMaxDecodedBytes
	}
	decoded, encoded := getScratch(), getScratch()
	defer putScratch(decoded)
	defer putScratch(encoded)
	records, err := DecompressRecords(decoded.b, h, batch, o.MaxDecodedBytes)
	if err != nil {
		return dst, RebuildResult{}, err
	}
	if h.Codec() != CodecNone {
		decoded.b = records
	}

	// Copy the kept records verbatim. A second pass is needed only to set a delete horizon.
	var r RebuildResult
	largest := NoTimestamp
	it := Records(h, records)
	for it.Next() {
		if o.Keep != nil && !o.Keep(&it.Record) {
			continue
		}
		r.Kept++
		if it.Record.Value == nil {
			r.Tombstones++
		}
		largest = max(largest, it.Record.Timestamp)
		encoded.b = append(encoded.b, it.Record.raw...)
	}
	if err := it.Err(); err != nil {
		return dst, RebuildResult{}, err
	}
	_, hasHorizon := h.DeleteHorizon()
	setHorizon := o.DeleteHorizon >= 0 && !hasHorizon && r.Kept > 0 && (r.Tombstones > 0 || h.IsControl())
	switch {
	case r.Kept == int(h.RecordCount) && !setHorizon:
		if r.Kept == 0 && !o.KeepEmpty {
			return dst, r, nil
		}
		r.Header = h
		return append(dst, batch...), r, nil
	case r.Kept == 0:
		r.Changed = true
		if !o.KeepEmpty {
			return dst, r, nil
		}
		return appendEmpty(dst, h, r)
	}

	r.Changed = true
	n := h
	n.RecordCount = int32(r.Kept)
	if !h.LogAppendTime() {
		n.MaxTimestamp = largest
	}
	kept := encoded.b
	if setHorizon {
		shifted := getScratch()
		defer putScratch(shifted)
		if records, ok := shiftTimestamps(shifted.b, n, kept, o.DeleteHorizon); ok {
			shifted.b, kept = records, records
			n.BaseTimestamp = o.DeleteHorizon
			n.Attributes |= attributeDeleteHorizon
		}
	}
	out, err := appendBatch(dst, &n, kept, DefaultLevel)
	if err != nil {
		return dst, RebuildResult{}, err
	}
	r.Header = n
	return out, r, nil
}

// Empty returns a batch without records or a producer that occupies n offsets from base.
func Empty(base int64, n, leaderEpoch int32) []byte {
	b := AppendHeader(make([]byte, 0, HeaderSize), Header{
		BaseOffset: base, Length: minLength, LeaderEpoch: leaderEpoch, Magic: Magic, LastOffsetDelta: n - 1,
		BaseTimestamp: NoTimestamp, MaxTimestamp: NoTimestamp,
		ProducerID: NoProducerID, ProducerEpoch: NoProducerEpoch, BaseSequence: NoSequence,
	})
	UpdateCRC(b)
	return b
}

// appendEmpty appends the header of h for a batch without records.
func appendEmpty(dst []byte, h Header, r RebuildResult) ([]byte, RebuildResult, error) {
	h.RecordCount = 0
	h.Attributes &^= codecMask
	out, err := appendBatch(dst, &h, nil, DefaultLevel)
	if err != nil {
		return dst, RebuildResult{}, err
	}
	r.Header = h
	return out, r, nil
}

// shiftTimestamps appends records to dst with their timestamp deltas made relative to base. It returns false if a
// delta overflows, which a malicious producer can cause. The batch then gets no delete horizon and keeps its
// tombstones.
func shiftTimestamps(dst []byte, h Header, records []byte, base int64) ([]byte, bool) {
	shift, ok := addTimestamp(h.BaseTimestamp, -base)
	if !ok {
		return nil, false
	}
	for it := Records(h, records); it.Next(); {
		delta, ok := addTimestamp(shift, it.Record.timestampDelta)
		if !ok {
			return nil, false
		}
		dst = it.Record.appendWithDeltas(dst, delta, it.Record.OffsetDelta)
	}
	return dst, true
}

// RecompressOptions configures Recompress.
type RecompressOptions struct {
	// Codec is the codec of the new batch.
	Codec Codec
	// Level is as for CompressLevel; the zero value is the codec's default.
	Level int
	// Renumber gives the records the offset deltas 0, 1, 2, ….
	Renumber bool
	// MaxDecodedBytes limits the decompressed records. 0 means DefaultMaxDecodedBytes.
	MaxDecodedBytes int
}

// Recompress appends a copy of batch to dst with a new codec and, optionally, renumbered offset deltas. It updates
// the header to match and preserves the other fields. It does not verify the input's checksum, so the caller may
// patch the header first. On error it returns dst unchanged.
func Recompress(dst, batch []byte, o RecompressOptions) ([]byte, error) {
	h, err := ParseHeader(batch)
	if err != nil {
		return dst, err
	}
	if !o.Codec.Known() {
		return dst, ErrCodec
	}
	if o.MaxDecodedBytes <= 0 {
		o.MaxDecodedBytes = DefaultMaxDecodedBytes
	}
	decoded := getScratch()
	defer putScratch(decoded)
	records, err := DecompressRecords(decoded.b, h, batch, o.MaxDecodedBytes)
	if err != nil {
		return dst, err
	}
	if h.Codec() != CodecNone {
		decoded.b = records
	}
	if o.Renumber {
		renumbered := getScratch()
		defer putScratch(renumbered)
		lenient := h
		lenient.LastOffsetDelta = math.MaxInt32 // accept the invalid deltas that are being replaced
		it := Records(lenient, records)
		for it.Next() {
			renumbered.b = it.Record.appendWithDeltas(renumbered.b, it.Record.timestampDelta, int32(it.Record.Index))
		}
		if err := it.Err(); err != nil {
			return dst, err
		}
		records = renumbered.b
		h.LastOffsetDelta = h.RecordCount - 1
	}
	h.Attributes = h.Attributes&^codecMask | int16(o.Codec)
	out, err := appendBatch(dst, &h, records, o.Level)
	if err != nil {
		return dst, err
	}
	return out, nil
}

// appendBatch appends a batch with header h and the encoded records, compressed with h's codec. It updates h's length
// and checksum.
func appendBatch(dst []byte, h *Header, records []byte, level int) ([]byte, error) {
	start := len(dst)
	dst = AppendHeader(dst, *h)
	dst, err := CompressLevel(dst, h.Codec(), records, level)
	if err != nil {
		return nil, err
	}
	if err := finishHeader(dst[start:], h); err != nil {
		return nil, err
	}
	return dst, nil
}
