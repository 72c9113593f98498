package recordbatch

// Select returns an uncompressed copy of batch that has only the records at the given ascending offsets. As after
// compaction, the copy keeps the batch's offset range, timestamps, producer fields and flags. Decompression stops at
// the last wanted record.
//
// It returns nil if the copy would be empty or its records would exceed maxBytes, and if batch is damaged.
func Select(batch []byte, offsets []int64, maxBytes int) []byte {
	// The copy gets a new checksum, which must not conceal damage.
	if CheckCRC(batch) != nil {
		return nil
	}
	r, err := NewRecordReader(batch, DefaultMaxDecodedBytes)
	if err != nil {
		return nil
	}
	return selectRecords(r, offsets, maxBytes)
}

// Select is like the function Select, but parses only the records near the wanted ones.
func (d *Decoded) Select(offsets []int64, maxBytes int) []byte {
	return selectRecords(d.newReader(), offsets, maxBytes)
}

func selectRecords(r *RecordReader, offsets []int64, maxBytes int) []byte {
	defer r.Close()
	kept := getScratch()
	defer putScratch(kept)
	h := r.h
	h.RecordCount = 0
	h.Attributes &^= codecMask
	for len(offsets) > 0 {
		r.SkipTo(offsets[0])
		if !r.Next() {
			break
		}
		for len(offsets) > 0 && offsets[0] < r.Record.Offset { // removed by compaction
			offsets = offsets[1:]
		}
		if len(offsets) == 0 || offsets[0] != r.Record.Offset {
			continue
		}
		if len(kept.b)+r.Record.Size() > maxBytes {
			return nil
		}
		kept.b, offsets = append(kept.b, r.Record.raw...), offsets[1:]
		h.RecordCount++
	}
	if r.Err() != nil || h.RecordCount == 0 {
		return nil
	}
	out, _ := appendBatch(make([]byte, 0, HeaderSize+len(kept.b)), &h, kept.b, DefaultLevel) // nil after an error
	return out
}
