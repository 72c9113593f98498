package wire

import (
	"bytes"
	"encoding/binary"
	"unicode/utf16"
	"unicode/utf8"
)

const (
	// maxDepth limits JSON nesting. Protocol messages use at most four levels.
	maxDepth = 32
	// maxKeys limits the keys in one JSON object, which caps the cost of the quadratic duplicate check. Protocol
	// objects have at most sixteen.
	maxKeys = 32
)

// field is one member of a JSON object.
type field struct {
	key   []byte // without quotes and escapes
	value []byte // raw, validated JSON
}

// scanner validates JSON and locates object members without copying. Its input must be valid UTF-8. It cannot be used
// after a fault. docs/dependencies.md explains why it is not a library.
type scanner struct {
	b      []byte
	i      int
	fields []field // stack of the open objects' members; top-level members remain at the end
	fault  Fault
}

// scanObject validates that b is a single JSON object and returns its members in order. The result reuses fields and
// aliases b.
func scanObject(b []byte, fields []field) ([]field, Fault) {
	s := scanner{b: b, fields: fields[:0]}
	s.skipSpace()
	if s.peek() != '{' {
		return s.fields, FaultJSON
	}
	if s.scanObject(0); s.fault == FaultNone {
		if s.skipSpace(); s.i != len(b) {
			s.fault = FaultJSON
		}
	}
	return s.fields, s.fault
}

// eachItem calls yield for each element of the validated JSON array b. It returns false if b is not an array or yield
// returns false.
func eachItem(b []byte, yield func(item []byte) bool) bool {
	s := scanner{b: b}
	if s.peek() != '[' {
		return false
	}
	s.i++
	if s.skipSpace(); s.peek() == ']' {
		return true
	}
	for {
		s.skipSpace()
		start := s.i
		if !s.scanValue(1) || !yield(b[start:s.i]) {
			return false
		}
		if s.skipSpace(); s.peek() != ',' {
			return s.peek() == ']'
		}
		s.i++
	}
}

func (s *scanner) fail(f Fault) bool {
	s.fault = f
	return false
}

// peek returns the next byte, or 0 at the end of the input.
func (s *scanner) peek() byte {
	if s.i < len(s.b) {
		return s.b[s.i]
	}
	return 0
}

func (s *scanner) skipSpace() {
	for s.i < len(s.b) {
		switch s.b[s.i] {
		case ' ', '\t', '\r', '\n':
			s.i++
		default:
			return
		}
	}
}

// scanValue consumes one value. depth is the number of enclosing arrays and objects.
func (s *scanner) scanValue(depth int) bool {
	switch c := s.peek(); c {
	case '{':
		return s.scanObject(depth)
	case '[':
		return s.scanArray(depth)
	case '"':
		return s.scanString()
	case 't':
		return s.scanLiteral("true")
	case 'f':
		return s.scanLiteral("false")
	case 'n':
		return s.scanLiteral("null")
	default:
		return s.scanNumber()
	}
}

// scanObject consumes an object. At depth 0 it leaves the members in s.fields.
func (s *scanner) scanObject(depth int) bool {
	if depth >= maxDepth {
		return s.fail(FaultTooDeep)
	}
	base := len(s.fields)
	s.i++
	s.skipSpace()
	for more := s.peek() != '}'; more; {
		if s.skipSpace(); s.peek() != '"' {
			return s.fail(FaultJSON)
		}
		start := s.i
		if !s.scanString() {
			return false
		}
		key := unquoteBytes(s.b[start:s.i])
		if len(s.fields)-base == maxKeys {
			return s.fail(FaultTooDeep)
		}
		for _, f := range s.fields[base:] {
			if bytes.Equal(f.key, key) {
				return s.fail(FaultDuplicateKey)
			}
		}
		if s.skipSpace(); s.peek() != ':' {
			return s.fail(FaultJSON)
		}
		s.i++
		s.skipSpace()
		at := len(s.fields)
		s.fields = append(s.fields, field{key: key})
		start = s.i
		if !s.scanValue(depth + 1) {
			return false
		}
		s.fields[at].value = s.b[start:s.i]
		s.skipSpace()
		switch s.peek() {
		case ',':
			s.i++
		case '}':
			more = false
		default:
			return s.fail(FaultJSON)
		}
	}
	s.i++
	if depth > 0 {
		s.fields = s.fields[:base]
	}
	return true
}

func (s *scanner) scanArray(depth int) bool {
	if depth >= maxDepth {
		return s.fail(FaultTooDeep)
	}
	s.i++
	if s.skipSpace(); s.peek() == ']' {
		s.i++
		return true
	}
	for {
		if s.skipSpace(); !s.scanValue(depth + 1) {
			return false
		}
		s.skipSpace()
		switch s.peek() {
		case ',':
			s.i++
		case ']':
			s.i++
			return true
		default:
			return s.fail(FaultJSON)
		}
	}
}

func (s *scanner) scanLiteral(w string) bool {
	if !bytes.HasPrefix(s.b[s.i:], []byte(w)) {
		return s.fail(FaultJSON)
	}
	s.i += len(w)
	return true
}

func (s *scanner) scanDigits() bool {
	start := s.i
	for c := s.peek(); c >= '0' && c <= '9'; c = s.peek() {
		s.i++
	}
	return s.i > start
}

func (s *scanner) scanNumber() bool {
	if s.peek() == '-' {
		s.i++
	}
	if s.peek() == '0' {
		s.i++
	} else if !s.scanDigits() {
		return s.fail(FaultJSON)
	}
	if s.peek() == '.' {
		s.i++
		if !s.scanDigits() {
			return s.fail(FaultJSON)
		}
	}
	if c := s.peek(); c == 'e' || c == 'E' {
		s.i++
		if c := s.peek(); c == '+' || c == '-' {
			s.i++
		}
		if !s.scanDigits() {
			return s.fail(FaultJSON)
		}
	}
	return true
}

// scanString consumes a string and validates its escape sequences.
func (s *scanner) scanString() bool {
	i := s.i + 1
	for len(s.b)-i >= 8 && isPlainText(binary.LittleEndian.Uint64(s.b[i:])) {
		i += 8
	}
	for i < len(s.b) {
		switch c := s.b[i]; {
		case c == '"':
			s.i = i + 1
			return true
		case c < ' ':
			return s.fail(FaultJSON)
		case c == '\\':
			_, n := unescape(s.b[i:])
			if n == 0 {
				return s.fail(FaultJSON)
			}
			i += n
		default:
			i++
		}
	}
	return s.fail(FaultJSON)
}

// isPlainText reports whether none of the eight bytes in w is a control character, a quote or a backslash. It uses
// the "hasless" and "haszero" tests from Bit Twiddling Hacks.
func isPlainText(w uint64) bool {
	const ones = 0x0101010101010101
	return ((w-ones*' ')|((w^ones*'"')-ones)|((w^ones*'\\')-ones))&^w&(ones*0x80) == 0
}

// unescape decodes the escape sequence at the start of b and returns its rune and length. The length is 0 for an
// invalid sequence or an unpaired surrogate.
func unescape(b []byte) (rune, int) {
	if len(b) < 2 {
		return 0, 0
	}
	switch b[1] {
	case '"', '\\', '/':
		return rune(b[1]), 2
	case 'b':
		return '\b', 2
	case 'f':
		return '\f', 2
	case 'n':
		return '\n', 2
	case 'r':
		return '\r', 2
	case 't':
		return '\t', 2
	case 'u':
	default:
		return 0, 0
	}
	r, ok := hex4(b[2:])
	if !ok {
		return 0, 0
	}
	if !utf16.IsSurrogate(r) {
		return r, 6
	}
	if len(b) < 12 || b[6] != '\\' || b[7] != 'u' {
		return 0, 0
	}
	low, ok := hex4(b[8:])
	if r = utf16.DecodeRune(r, low); !ok || r == utf8.RuneError {
		return 0, 0
	}
	return r, 12
}

// hex4 decodes the four hexadecimal digits at the start of b.
func hex4(b []byte) (r rune, ok bool) {
	if len(b) < 4 {
		return 0, false
	}
	for _, c := range b[:4] {
		switch {
		case c >= '0' && c <= '9':
			c -= '0'
		case c >= 'a' && c <= 'f':
			c -= 'a' - 10
		case c >= 'A' && c <= 'F':
			c -= 'A' - 10
		default:
			return 0, false
		}
		r = r<<4 | rune(c)
	}
	return r, true
}

// unquoteBytes decodes a validated JSON string. The result aliases quoted unless it contains escapes.
func unquoteBytes(quoted []byte) []byte {
	in := quoted[1 : len(quoted)-1]
	if bytes.IndexByte(in, '\\') < 0 {
		return in
	}
	out := make([]byte, 0, len(in))
	for len(in) > 0 {
		if in[0] != '\\' {
			n := bytes.IndexByte(in, '\\')
			if n < 0 {
				n = len(in)
			}
			out, in = append(out, in[:n]...), in[n:]
			continue
		}
		r, n := unescape(in)
		out, in = utf8.AppendRune(out, r), in[n:]
	}
	return out
}

// parseUint parses a JSON value as a uint64. It rejects signs, fractions and exponents.
func parseUint(value []byte) (n uint64, ok bool) {
	if len(value) == 0 || len(value) > 20 {
		return 0, false
	}
	for _, c := range value {
		if c < '0' || c > '9' {
			return 0, false
		}
		high, digit := n, uint64(c-'0')
		if n = 10*n + digit; high > (1<<64-1-digit)/10 {
			return 0, false
		}
	}
	return n, true
}
