package wire

const (
	// MaxDecodedBytes limits the decoded size of a request. The largest real requests, such as Metadata for tens of
	// thousands of topics, are far smaller.
	MaxDecodedBytes = 32 << 20

	// Estimated memory per decoded array element, per field of an element and per unknown tag. A test checks the
	// first two against kmsg's types.
	elementBytes = 64
	fieldBytes   = 32
	tagBytes     = 128
)

// ScanRequest validates a request body against its schema and returns an upper bound on the bytes that kmsg will
// allocate to decode it. Like Kafka, it ignores trailing bytes.
func ScanRequest(key, version int16, body []byte) (decoded int64, err error) {
	schema, ok := schemaOf(key)
	if !ok {
		return 0, ErrMalformed
	}
	s := scanner{r: Reader{b: body}, version: version, flexible: version >= schema.flexible}
	s.scanStruct(schema.fields, true)
	if s.r.bad || s.decoded > MaxDecodedBytes {
		return 0, ErrMalformed
	}
	return s.decoded, nil
}

// scanner walks a request body according to its schema and sums the estimated decoded size.
type scanner struct {
	r        Reader
	version  int16
	flexible bool
	decoded  int64
}

func (s *scanner) scanStruct(fields []field, tagged bool) {
	for i := range fields {
		f := &fields[i]
		if s.version >= f.from && s.version <= f.to {
			s.scanField(f)
		}
		if s.r.bad {
			return
		}
	}
	if tagged && s.flexible {
		s.decoded += int64(s.r.SkipTags()) * tagBytes
	}
}

func (s *scanner) scanField(f *field) {
	switch f.kind {
	case fixedField:
		s.r.next(int(f.size))
	case stringField:
		b, _ := s.r.StringBytes(s.flexible)
		s.decoded += int64(len(b))
	case bytesField:
		s.r.Bytes(s.flexible)
	case structField:
		switch marker := s.r.Int8(); {
		case marker >= 0:
			s.decoded += elementBytes
			s.scanStruct(f.elem, true)
		case marker != -1:
			s.r.Fail() // Kafka reads this as null, but kmsg would decode a struct that was not scanned
		}
	case arrayField, listField:
		n := s.r.ArrayLen(s.flexible, 1)
		s.decoded += int64(max(n, 0)) * (elementBytes + fieldBytes*int64(len(f.elem)))
		for range n {
			if s.decoded > MaxDecodedBytes {
				s.r.Fail()
			}
			if s.r.bad {
				return
			}
			s.scanStruct(f.elem, f.kind == arrayField)
		}
	}
}
