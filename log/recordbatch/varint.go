package recordbatch

// Varints are zigzag-encoded base-128, least significant group first. Overlong and overflowing encodings are
// rejected, so every accepted value re-encodes to the same bytes.

// shortVarint is an inlinable fast path for one- and two-byte unsigned varints at p[pos:]. It returns next == 0 if
// the caller must use the general decoder.
func shortVarint(p []byte, pos int) (u uint32, next int) {
	if uint(pos+1) < uint(len(p)) {
		u, next = uint32(p[pos]), pos+1
		if u >= 0x80 {
			d := uint32(p[next])
			u += d<<7 - 0x80
			next++
			if d-1 >= 0x7f {
				next = 0
			}
		}
	}
	return u, next
}

// uvarint32 decodes an unsigned varint at p[pos:]. next is the position after it, or -1 if it is truncated or not
// canonical.
func uvarint32(p []byte, pos int) (u uint32, next int) {
	for shift := 0; shift < 35; shift += 7 {
		if uint(pos) >= uint(len(p)) {
			return 0, -1
		}
		c := p[pos]
		pos++
		if c < 0x80 {
			if shift > 0 && c == 0 || shift == 28 && c > 0x0f {
				return 0, -1
			}
			return u | uint32(c)<<shift, pos
		}
		u |= uint32(c&0x7f) << shift
	}
	return 0, -1
}

// uvarint64 is uvarint32 for 64 bits.
func uvarint64(p []byte, pos int) (u uint64, next int) {
	for shift := 0; shift < 70; shift += 7 {
		if uint(pos) >= uint(len(p)) {
			return 0, -1
		}
		c := p[pos]
		pos++
		if c < 0x80 {
			if shift > 0 && c == 0 || shift == 63 && c > 1 {
				return 0, -1
			}
			return u | uint64(c)<<shift, pos
		}
		u |= uint64(c&0x7f) << shift
	}
	return 0, -1
}

func unzigzag32(u uint32) int32 { return int32(u>>1) ^ -int32(u&1) }
func unzigzag64(u uint64) int64 { return int64(u>>1) ^ -int64(u&1) }

// appendVarint appends v as a zigzag varint. The encoding is the same for 32- and 64-bit fields.
func appendVarint(dst []byte, v int64) []byte {
	u := uint64(v)<<1 ^ uint64(v>>63)
	for u >= 0x80 {
		dst = append(dst, byte(u)|0x80)
		u >>= 7
	}
	return append(dst, byte(u))
}

// varintSize is the number of bytes that appendVarint appends.
func varintSize(v int64) int {
	u, n := uint64(v)<<1^uint64(v>>63), 1
	for u >= 0x80 {
		u >>= 7
		n++
	}
	return n
}
