package recordbatch

import "math"

// Record is a decoded record. Its slices alias the batch's decompressed data.
type Record struct {
	// Index is the position in the batch, from 0. After compaction it differs from OffsetDelta.
	Index int
	// Offset is the record's offset.
	Offset int64
	// OffsetDelta is Offset minus the batch's base offset.
	OffsetDelta int32
	// Timestamp is in milliseconds, NoTimestamp if the record has none. Under LogAppendTime it is the batch's.
	Timestamp int64
	// Key is nil if it is null.
	Key []byte
	// Value is nil if it is null: a tombstone in a compacted topic.
	Value []byte
	// HeaderCount is the number of headers.
	HeaderCount int

	// headers are the encoded headers without their count.
	headers []byte
	// raw is the encoded record, including its length prefix. body is the position of the key length in raw.
	raw  []byte
	body int
	// timestampDelta is relative to the batch's base timestamp.
	timestampDelta int64
}

// Headers returns an iterator over the headers, in the order in which the producer wrote them; names may repeat.
func (r *Record) Headers() HeaderIterator {
	return HeaderIterator{rest: r.headers, left: r.HeaderCount}
}

// RawHeaders returns the record's headers in wire format, without the leading count.
func (r *Record) RawHeaders() []byte { return r.headers }

// Body returns the record's key, value and headers in wire format.
func (r *Record) Body() []byte { return r.raw[r.body:] }

// Size returns the uncompressed size of the record, including its length prefix.
func (r *Record) Size() int { return len(r.raw) }

// RecordHeader is a header of a record.
type RecordHeader struct {
	// Key is never null.
	Key []byte
	// Value is nil if it is null.
	Value []byte
}

// HeaderIterator yields the headers of a record. They were checked when the record was parsed, so there is no error.
type HeaderIterator struct {
	rest []byte
	left int
}

// Next returns the next header; ok is false after the last.
func (it *HeaderIterator) Next() (h RecordHeader, ok bool) {
	if it.left <= 0 {
		return RecordHeader{}, false
	}
	it.left--
	key, pos := parseBytes(it.rest, 0)
	value, pos := parseBytes(it.rest, pos)
	it.rest = it.rest[pos:]
	return RecordHeader{Key: key, Value: value}, true
}

// parseBytes decodes an already validated, length-prefixed byte string at p[pos:].
func parseBytes(p []byte, pos int) (b []byte, next int) {
	u, pos := uvarint32(p, pos)
	n := int(unzigzag32(u))
	if n < 0 {
		return nil, pos
	}
	return p[pos : pos+n : pos+n], pos + n
}

// parseStatus is the result of parsing a record: parseOK or the field that is malformed.
type parseStatus uint8

const (
	parseOK parseStatus = iota
	badLength
	badTimestamp
	badOffset
	badKey
	badValue
	badHeaderCount
	badHeader
	badTrailingBytes
)

var parseMessages = [...]string{
	parseOK:          "nothing",
	badLength:        "bad length",
	badTimestamp:     "bad timestamp delta",
	badOffset:        "bad offset delta",
	badKey:           "bad key length",
	badValue:         "bad value length",
	badHeaderCount:   "bad header count",
	badHeader:        "bad header",
	badTrailingBytes: "trailing bytes in the record",
}

// recordLayout holds the positions and lengths of an encoded record's fields.
type recordLayout struct {
	start          int // position of the length prefix
	body           int // position of the key length
	key, value     int // positions of the key and value data
	headers        int // position of the first header
	end            int // position after the record
	timestampDelta int64
	offsetDelta    int32
	keyLen         int32 // -1: null
	valueLen       int32 // -1: null
	headerCount    int32
}

// parse validates the record at p[pos:], including its headers, and fills in s. s is valid only if the result is
// parseOK. This is the hot loop of batch validation, so it does not allocate and tries the inlined shortVarint first
// for each field.
func (s *recordLayout) parse(p []byte, pos int) parseStatus {
	s.start = pos
	u, next := shortVarint(p, pos)
	if next == 0 {
		if u, next = uvarint32(p, pos); next < 0 {
			return badLength
		}
	}
	size := int(unzigzag32(u))
	if size < minRecordSize-1 || size > len(p)-next {
		return badLength
	}
	end := next + size
	s.end = end
	p = p[:end]
	pos = next + 1 // skip the attributes, which Kafka also ignores

	if u, next = shortVarint(p, pos); next != 0 {
		s.timestampDelta = unzigzag64(uint64(u))
	} else {
		var wide uint64
		if wide, next = uvarint64(p, pos); next < 0 {
			return badTimestamp
		}
		s.timestampDelta = unzigzag64(wide)
	}

	pos = next
	if u, next = shortVarint(p, pos); next == 0 {
		if u, next = uvarint32(p, pos); next < 0 {
			return badOffset
		}
	}
	s.offsetDelta = unzigzag32(u)
	if s.offsetDelta < 0 {
		return badOffset
	}

	pos = next
	s.body = pos
	if u, next = shortVarint(p, pos); next == 0 {
		if u, next = uvarint32(p, pos); next < 0 {
			return badKey
		}
	}
	n := unzigzag32(u)
	s.key, s.keyLen = next, n
	if n < -1 || int(n) > len(p)-next {
		return badKey
	}

	pos = next + int(max(n, 0))
	if u, next = shortVarint(p, pos); next == 0 {
		if u, next = uvarint32(p, pos); next < 0 {
			return badValue
		}
	}
	n = unzigzag32(u)
	s.value, s.valueLen = next, n
	if n < -1 || int(n) > len(p)-next {
		return badValue
	}

	pos = next + int(max(n, 0))
	// Fast path for a record without headers.
	if pos == end-1 && p[pos] == 0 {
		s.headers, s.headerCount = end, 0
		return parseOK
	}
	return s.parseHeaders(p, pos)
}

// parseHeaders validates the header count and headers at p[pos:]. p must end where the record ends.
func (s *recordLayout) parseHeaders(p []byte, pos int) parseStatus {
	u, pos := uvarint32(p, pos)
	if pos < 0 {
		return badHeaderCount
	}
	count := unzigzag32(u)
	if count < 0 || int(count) > (len(p)-pos)/2 { // a header is at least two bytes
		return badHeaderCount
	}
	s.headers, s.headerCount = pos, count
	for range count {
		if u, pos = uvarint32(p, pos); pos < 0 {
			return badHeader
		}
		n := int(unzigzag32(u))
		if n < 0 || n > len(p)-pos {
			return badHeader
		}
		if u, pos = uvarint32(p, pos+n); pos < 0 {
			return badHeader
		}
		if n = int(unzigzag32(u)); n < -1 || n > len(p)-pos {
			return badHeader
		}
		pos += max(n, 0)
	}
	if pos != len(p) {
		return badTrailingBytes
	}
	return parseOK
}

// fillRecord sets the fields of r that do not depend on the batch header. p is the buffer that s was parsed from.
func (s *recordLayout) fillRecord(r *Record, p []byte) {
	r.OffsetDelta = s.offsetDelta
	r.timestampDelta = s.timestampDelta
	r.Key, r.Value = nil, nil
	if s.keyLen >= 0 {
		end := s.key + int(s.keyLen)
		r.Key = p[s.key:end:end]
	}
	if s.valueLen >= 0 {
		end := s.value + int(s.valueLen)
		r.Value = p[s.value:end:end]
	}
	r.HeaderCount = int(s.headerCount)
	r.headers = p[s.headers:s.end:s.end]
	r.raw = p[s.start:s.end:s.end]
	r.body = s.body - s.start
}

// addTimestamp adds a delta to a base; ok is false if that overflows.
func addTimestamp(base, delta int64) (ms int64, ok bool) {
	ms = base + delta
	return ms, (ms < base) == (delta < 0)
}

// AppendRecord appends a record in its wire form. timestampDelta and offsetDelta are relative to the batch; a nil key,
// value or header value is null. It returns ErrTooLarge, and dst unchanged, if the record does not fit 31 bits.
func AppendRecord(
	dst []byte, timestampDelta int64, offsetDelta int32, key, value []byte, headers []RecordHeader,
) ([]byte, error) {
	body := bytesSize(key) + bytesSize(value) + varintSize(int64(len(headers)))
	for i := range headers {
		body += varintSize(int64(len(headers[i].Key))) + len(headers[i].Key) + bytesSize(headers[i].Value)
	}
	size := 1 + varintSize(timestampDelta) + varintSize(int64(offsetDelta)) + body
	if size > math.MaxInt32-HeaderSize {
		return dst, ErrTooLarge
	}
	dst = appendVarint(dst, int64(size))
	dst = append(dst, 0) // attributes
	dst = appendVarint(dst, timestampDelta)
	dst = appendVarint(dst, int64(offsetDelta))
	dst = appendBytes(dst, key)
	dst = appendBytes(dst, value)
	dst = appendVarint(dst, int64(len(headers)))
	for i := range headers {
		dst = appendVarint(dst, int64(len(headers[i].Key)))
		dst = append(dst, headers[i].Key...)
		dst = appendBytes(dst, headers[i].Value)
	}
	return dst, nil
}

// appendWithDeltas appends the encoding of r with new timestamp and offset deltas.
func (r *Record) appendWithDeltas(dst []byte, timestampDelta int64, offsetDelta int32) []byte {
	return appendBody(dst, timestampDelta, offsetDelta, r.Body())
}

func appendBody(dst []byte, timestampDelta int64, offsetDelta int32, body []byte) []byte {
	size := 1 + varintSize(timestampDelta) + varintSize(int64(offsetDelta)) + len(body)
	dst = appendVarint(dst, int64(size))
	dst = append(dst, 0) // attributes
	dst = appendVarint(dst, timestampDelta)
	dst = appendVarint(dst, int64(offsetDelta))
	return append(dst, body...)
}

// bytesSize returns the encoded size of b, including its length prefix.
func bytesSize(b []byte) int {
	if b == nil {
		return 1
	}
	return varintSize(int64(len(b))) + len(b)
}

func appendBytes(dst, b []byte) []byte {
	if b == nil {
		return append(dst, 1) // -1
	}
	return append(appendVarint(dst, int64(len(b))), b...)
}

// CommitHeader is the key of the record header that holds the state changes of a native commit.
const CommitHeader = "felix.commit"

// IsCommit reports whether the record has a CommitHeader.
func (r *Record) IsCommit() bool {
	it := r.Headers()
	for h, ok := it.Next(); ok; h, ok = it.Next() {
		if string(h.Key) == CommitHeader {
			return true
		}
	}
	return false
}
