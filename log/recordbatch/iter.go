package recordbatch

import "github.com/felixlog/felix/internal/errcode"

// Iterator iterates over decompressed records without allocating. Copy it to save its position.
//
//	it := recordbatch.Records(h, records)
//	for it.Next() {
//		use(&it.Record)
//	}
//	if err := it.Err(); err != nil { ... }
type Iterator struct {
	// Record is the current record. Next overwrites it, but the slices in it stay valid.
	Record Record

	records []byte
	pos     int
	h       Header
	err     error
}

// Records returns an iterator over the decompressed records of a batch with header h. See DecompressRecords.
func Records(h Header, records []byte) Iterator {
	return Iterator{h: h, records: records, Record: Record{Index: -1}}
}

// Next advances to the next record. It returns false at the end or on error; see Err.
func (it *Iterator) Next() bool {
	if it.err != nil {
		return false
	}
	index := it.Record.Index + 1
	if index >= int(it.h.RecordCount) {
		if it.pos != len(it.records) {
			it.err = rejectRecord(errcode.InvalidRecord, index, "%d trailing bytes after the last record",
				len(it.records)-it.pos)
		}
		return false
	}
	var s recordLayout
	if f := s.parse(it.records, it.pos); f != parseOK {
		it.err = rejectRecord(errcode.InvalidRecord, index, "%s", parseMessages[f])
		return false
	}
	if f := it.h.resolveRecord(&it.Record, &s, index); f != parseOK {
		it.err = rejectRecord(errcode.InvalidRecord, index, "%s", parseMessages[f])
		return false
	}
	s.fillRecord(&it.Record, it.records)
	it.pos = s.end
	return true
}

// Err returns the InvalidRecord error that stopped the iteration, or nil.
func (it *Iterator) Err() error { return it.err }

// resolveRecord sets r's index and computes its absolute offset and timestamp from the deltas in s.
func (h *Header) resolveRecord(r *Record, s *recordLayout, index int) parseStatus {
	if s.offsetDelta > h.LastOffsetDelta {
		return badOffset
	}
	r.Index = index
	r.Offset = h.BaseOffset + int64(s.offsetDelta)
	ms, ok := addTimestamp(h.BaseTimestamp, s.timestampDelta)
	if !ok {
		return badTimestamp
	}
	if h.LogAppendTime() {
		ms = h.MaxTimestamp
	}
	r.Timestamp = ms
	return parseOK
}

// DecompressRecords returns the records section of a validated batch with header h. Uncompressed records alias batch.
// Compressed records are decompressed into dst[:0], with the limit and errors of Decompress.
func DecompressRecords(dst []byte, h Header, batch []byte, maxBytes int) ([]byte, error) {
	records := batch[HeaderSize:]
	if h.Codec() == CodecNone {
		return records, nil
	}
	return Decompress(dst[:0], h.Codec(), records, maxBytes)
}
