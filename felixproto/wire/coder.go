package wire

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"
)

// coder encodes or decodes one JSON object. Each message lists its fields once, in wire order, and that code runs in
// both directions, so encoding and decoding cannot diverge.
//
// The suffix of a field function tells how it treats a missing or null field:
//
//   - no suffix: the field is required.
//   - Opt: the field is optional, and absence is distinct from every value.
//   - OmitZero: absence decodes as the zero value, and the zero value is not encoded.
//   - OrZero: absence decodes as the zero value, but the field is always encoded.
type coder struct {
	encoding  bool
	dst       []byte
	needComma bool // the next member must be preceded by a comma

	fields     []field
	fault      Fault
	faultField string // the field that caused fault
	// disabled lists features that were not negotiated. Their fields are ignored when decoding.
	disabled Features
}

// coderPool avoids allocating a coder and its field slice for every message.
var coderPool = sync.Pool{New: func() any { return &coder{fields: make([]field, 0, 16)} }}

// getCoder returns an empty coder from the pool.
func getCoder() *coder { return coderPool.Get().(*coder) }

// putCoder clears the coder's references to message data and returns it to the pool.
func putCoder(c *coder) {
	clear(c.fields[:cap(c.fields)])
	*c = coder{fields: c.fields[:0]}
	if cap(c.fields) <= maxKeys {
		coderPool.Put(c)
	}
}

// open prepares the coder to decode the JSON object in value. It returns false if value is not an object.
func (c *coder) open(value []byte) bool {
	var fault Fault
	c.fields, fault = scanObject(value, c.fields)
	return fault == FaultNone
}

// fail records a fault for the named field. Only the first fault is kept.
func (c *coder) fail(name string, f Fault) {
	if c.fault == FaultNone {
		c.fault, c.faultField = f, name
	}
}

// require records fault f for the named field unless ok is true. It does nothing when encoding.
func (c *coder) require(ok bool, name string, f Fault) {
	if !ok && !c.encoding {
		c.fail(name, f)
	}
}

// find returns a member's raw value, or nil if it is absent or null.
func (c *coder) find(name string) []byte {
	v := c.findIncludingNull(name)
	if len(v) > 0 && v[0] == 'n' {
		return nil
	}
	return v
}

// findIncludingNull returns a member's raw value, or nil if it is absent.
func (c *coder) findIncludingNull(name string) []byte {
	for i := range c.fields {
		if string(c.fields[i].key) == name {
			return c.fields[i].value
		}
	}
	return nil
}

// findRequired is like find, but records FaultMissing if there is no value.
func (c *coder) findRequired(name string) []byte {
	v := c.find(name)
	if v == nil {
		c.fail(name, FaultMissing)
	}
	return v
}

// key writes the name of a member.
func (c *coder) key(name string) {
	if c.needComma {
		c.dst = append(c.dst, ',')
	}
	c.needComma = true
	c.dst = append(append(append(c.dst, '"'), name...), '"', ':')
}

// str encodes or decodes a required string.
func (c *coder) str(name string, p *string) {
	if c.encoding {
		c.key(name)
		c.dst = appendQuoted(c.dst, *p)
	} else if v := c.findRequired(name); v != nil {
		c.readString(name, v, p)
	}
}

// strOmitZero encodes or decodes a string that is omitted when empty.
func (c *coder) strOmitZero(name string, p *string) {
	if c.encoding && *p == "" || !c.encoding && c.find(name) == nil {
		return
	}
	c.str(name, p)
}

// strOpt encodes or decodes an optional string.
func (c *coder) strOpt(name string, p *Opt[string]) {
	if c.present(name, &p.Set) {
		c.str(name, &p.Value)
	}
}

func (c *coder) readString(name string, v []byte, p *string) {
	if v[0] != '"' {
		c.fail(name, FaultField)
		return
	}
	*p = string(unquoteBytes(v))
}

// present reports whether an optional member is present. When decoding, it also stores the result in *set.
func (c *coder) present(name string, set *bool) bool {
	if !c.encoding {
		*set = c.find(name) != nil
	}
	return *set
}

type unsigned interface {
	~uint8 | ~uint16 | ~uint32 | ~uint64
}

// num encodes or decodes a required unsigned integer.
func num[T unsigned](c *coder, name string, p *T) {
	if c.encoding {
		c.key(name)
		c.dst = strconv.AppendUint(c.dst, uint64(*p), 10)
		return
	}
	v := c.findRequired(name)
	if v == nil {
		return
	}
	n, ok := parseUint(v)
	if !ok || n > uint64(^T(0)) {
		c.fail(name, FaultField)
		return
	}
	*p = T(n)
}

// numOpt encodes or decodes an optional unsigned integer.
func numOpt[T unsigned](c *coder, name string, p *Opt[T]) {
	if c.present(name, &p.Set) {
		num(c, name, &p.Value)
	}
}

// numOmitZero encodes or decodes an unsigned integer that is omitted when 0.
func numOmitZero[T unsigned](c *coder, name string, p *T) {
	if c.encoding && *p == 0 {
		return
	}
	numOrZero(c, name, p)
}

// numOrZero encodes or decodes an unsigned integer that defaults to 0 but is always written.
func numOrZero[T unsigned](c *coder, name string, p *T) {
	if c.encoding || c.find(name) != nil {
		num(c, name, p)
	}
}

// signed encodes or decodes a required int64.
func (c *coder) signed(name string, p *int64) {
	if c.encoding {
		c.key(name)
		c.dst = strconv.AppendInt(c.dst, *p, 10)
		return
	}
	v := c.findRequired(name)
	if v == nil {
		return
	}
	digits, negative := bytes.CutPrefix(v, []byte{'-'})
	n, ok := parseUint(digits)
	limit := uint64(1<<63 - 1)
	if negative {
		limit++
	}
	if !ok || n > limit || negative && n == 0 {
		c.fail(name, FaultField)
		return
	}
	if *p = int64(n); negative {
		*p = -*p
	}
}

// signedOpt encodes or decodes an optional int64.
func (c *coder) signedOpt(name string, p *Opt[int64]) {
	if c.present(name, &p.Set) {
		c.signed(name, &p.Value)
	}
}

// boolean encodes or decodes a required bool.
func (c *coder) boolean(name string, p *bool) {
	if c.encoding {
		c.key(name)
		c.dst = strconv.AppendBool(c.dst, *p)
		return
	}
	switch v := c.findRequired(name); string(v) {
	case "true":
		*p = true
	case "false":
		*p = false
	default:
		c.fail(name, FaultField)
	}
}

// booleanOrZero encodes or decodes a bool that defaults to false but is always written.
func (c *coder) booleanOrZero(name string, p *bool) {
	if c.encoding || c.find(name) != nil {
		c.boolean(name, p)
	}
}

// booleanOmitZero encodes or decodes a bool that is omitted when false.
func (c *coder) booleanOmitZero(name string, p *bool) {
	if !c.encoding || *p {
		c.booleanOrZero(name, p)
	}
}

// booleanOpt encodes or decodes an optional bool.
func (c *coder) booleanOpt(name string, p *Opt[bool]) {
	if c.present(name, &p.Set) {
		c.boolean(name, &p.Value)
	}
}

// enum encodes or decodes a required string that must be one of set.
func enum[T ~string](c *coder, name string, p *T, set ...T) {
	s := string(*p)
	c.str(name, &s)
	if *p = T(s); !c.encoding && c.fault == FaultNone && !slices.Contains(set, *p) {
		c.fail(name, FaultField)
	}
}

// enumOmitZero encodes or decodes an enum that is omitted when empty.
func enumOmitZero[T ~string](c *coder, name string, p *T, set ...T) {
	if c.encoding && *p == "" || !c.encoding && c.find(name) == nil {
		return
	}
	enum(c, name, p, set...)
}

// bytes encodes or decodes a required base64 field. A decoded value is never nil.
func (c *coder) bytes(name string, p *[]byte) {
	if c.encoding {
		c.key(name)
		c.dst = appendBase64(c.dst, *p)
	} else if v := c.findRequired(name); v != nil {
		c.readBytes(name, v, p)
	}
}

// bytesOpt encodes or decodes an optional base64 field. Nil means absent.
func (c *coder) bytesOpt(name string, p *[]byte) {
	if c.encoding && *p == nil || !c.encoding && c.find(name) == nil {
		return
	}
	c.bytes(name, p)
}

// bytesNullable encodes or decodes a required base64 field that may be null. Nil means null.
func (c *coder) bytesNullable(name string, p *[]byte) {
	switch {
	case !c.encoding && c.findIncludingNull(name) == nil:
		c.fail(name, FaultMissing)
	case c.encoding && *p == nil:
		c.key(name)
		c.dst = append(c.dst, "null"...)
	default:
		c.bytesOpt(name, p)
	}
}

func (c *coder) readBytes(name string, v []byte, p *[]byte) {
	out, ok := decodeBase64(make([]byte, 0, max(0, base64.StdEncoding.DecodedLen(len(v)-2))), v)
	if !ok {
		c.fail(name, FaultField)
		return
	}
	*p = out
}

// payloads encodes or decodes the "payloads" field, an array of base64 strings.
func (c *coder) payloads(p *Payloads) {
	const name = "payloads"
	if c.encoding {
		c.key(name)
		c.dst = append(c.dst, '[')
		first := true
		for payload := range p.All() {
			if !first {
				c.dst = append(c.dst, ',')
			}
			first = false
			c.dst = appendBase64(c.dst, payload)
		}
		c.dst = append(c.dst, ']')
		return
	}
	v := c.findRequired(name)
	if v == nil {
		return
	}
	// The decoded form is no larger than the JSON text, except for payloads under four bytes.
	out := Payloads{encoded: make([]byte, 0, len(v))}
	whole := eachItem(v, func(item []byte) bool {
		if out.count == MaxPayloads {
			c.fail(name, FaultTooMany)
			return false
		}
		at := len(out.encoded)
		var ok bool
		out.encoded, ok = decodeBase64(append(out.encoded, 0, 0, 0, 0), item)
		if ok {
			binary.BigEndian.PutUint32(out.encoded[at:], uint32(len(out.encoded)-at-payloadPrefix))
			out.count++
		}
		return ok
	})
	if !whole {
		c.fail(name, FaultField)
		return
	}
	*p = out
}

// object encodes or decodes a required nested object whose fields are listed by describe.
func (c *coder) object(name string, describe func(*coder)) {
	if c.encoding {
		c.key(name)
		c.encodeObject(describe)
	} else if v := c.findRequired(name); v != nil {
		c.decodeObject(name, v, &coder{}, describe)
	}
}

// encodeObject writes the fields listed by describe, enclosed in braces.
func (c *coder) encodeObject(describe func(*coder)) {
	c.dst = append(c.dst, '{')
	c.needComma = false
	describe(c)
	c.dst = append(c.dst, '}')
	c.needComma = true
}

// decodeObject decodes the nested object in value using sub. It reports a fault under the path "name.field".
func (c *coder) decodeObject(name string, value []byte, sub *coder, describe func(*coder)) bool {
	if value[0] != '{' || !sub.open(value) {
		c.fail(name, FaultField)
		return false
	}
	if describe(sub); sub.fault != FaultNone {
		c.fail(name+"."+sub.faultField, sub.fault)
	}
	return sub.fault == FaultNone
}

// list encodes or decodes a required array of objects. The slice grows only for valid items, so memory use is
// proportional to the input.
func list[T any](c *coder, name string, p *[]T, describe func(*coder, *T)) {
	if c.encoding {
		c.key(name)
		c.dst = append(c.dst, '[')
		for i := range *p {
			if i > 0 {
				c.dst = append(c.dst, ',')
			}
			c.encodeObject(func(c *coder) { describe(c, &(*p)[i]) })
		}
		c.dst = append(c.dst, ']')
		return
	}
	var sub coder
	c.decodeArray(name, func(v []byte) bool {
		var item T
		if !c.decodeObject(name, v, &sub, func(sub *coder) { describe(sub, &item) }) {
			return false
		}
		*p = append(*p, item)
		return true
	})
}

// listOmitZero encodes or decodes an array of objects that is omitted when empty.
func listOmitZero[T any](c *coder, name string, p *[]T, describe func(*coder, *T)) {
	if c.encoding && len(*p) == 0 || !c.encoding && c.find(name) == nil {
		return
	}
	list(c, name, p, describe)
}

// decodeArray calls yield for each element of a required array.
func (c *coder) decodeArray(name string, yield func(v []byte) bool) {
	if v := c.findRequired(name); v != nil && !eachItem(v, yield) {
		c.fail(name, FaultField)
	}
}

// numbers encodes or decodes a required array of unsigned integers.
func numbers[T unsigned](c *coder, name string, p *[]T) { limitedNumbers(c, name, p, math.MaxInt) }

// limitedNumbers is like numbers, but decoding fails if there are more than limit elements.
func limitedNumbers[T unsigned](c *coder, name string, p *[]T, limit int) {
	if c.encoding {
		c.key(name)
		c.dst = append(c.dst, '[')
		for i, n := range *p {
			if i > 0 {
				c.dst = append(c.dst, ',')
			}
			c.dst = strconv.AppendUint(c.dst, uint64(n), 10)
		}
		c.dst = append(c.dst, ']')
		return
	}
	c.decodeArray(name, func(v []byte) bool {
		n, ok := parseUint(v)
		if ok = ok && n <= uint64(^T(0)) && len(*p) < limit; ok {
			*p = append(*p, T(n))
		}
		return ok
	})
}

// strings encodes or decodes a required array of strings.
func (c *coder) strings(name string, p *[]string) { c.limitedStrings(name, p, math.MaxInt) }

// limitedStrings is like strings, but decoding fails if there are more than limit elements.
func (c *coder) limitedStrings(name string, p *[]string, limit int) {
	if c.encoding {
		c.key(name)
		c.dst = append(c.dst, '[')
		for i, s := range *p {
			if i > 0 {
				c.dst = append(c.dst, ',')
			}
			c.dst = appendQuoted(c.dst, s)
		}
		c.dst = append(c.dst, ']')
		return
	}
	c.decodeArray(name, func(v []byte) bool {
		if v[0] != '"' || len(*p) == limit {
			return false
		}
		*p = append(*p, string(unquoteBytes(v)))
		return true
	})
}

// limitedBytes encodes or decodes a required array of up to limit byte strings.
func (c *coder) limitedBytes(name string, p *[][]byte, limit int) {
	if c.encoding {
		c.key(name)
		size := 0
		for _, b := range *p {
			size += base64.StdEncoding.EncodedLen(len(b)) + len(`"",`)
		}
		c.dst = append(slices.Grow(c.dst, size), '[')
		for i, b := range *p {
			if i > 0 {
				c.dst = append(c.dst, ',')
			}
			c.dst = appendBase64(c.dst, b)
		}
		c.dst = append(c.dst, ']')
		return
	}
	c.decodeArray(name, func(v []byte) bool {
		var b []byte
		c.readBytes(name, v, &b)
		*p = append(*p, b)
		return c.fault == FaultNone && len(*p) <= limit
	})
}

// decodeUnion decodes a tagged union written as "tag" or {"tag": value}. ok is false if the member is absent or
// malformed; the latter also records a fault.
func (c *coder) decodeUnion(name string) (tag string, value []byte, ok bool) {
	v := c.find(name)
	if v == nil {
		return "", nil, false
	}
	if v[0] == '"' {
		return string(unquoteBytes(v)), nil, true
	}
	var sub coder
	if v[0] != '{' || !sub.open(v) || len(sub.fields) != 1 {
		c.fail(name, FaultField)
		return "", nil, false
	}
	return string(sub.fields[0].key), sub.fields[0].value, true
}

// decodeNumberUnion decodes a tagged union that is either one of words or {key: integer}.
func (c *coder) decodeNumberUnion(name, key string, words ...string) (tag string, n uint64) {
	tag, value, ok := c.decodeUnion(name)
	if !ok {
		return "", 0
	}
	if tag == key && value != nil {
		if n, ok = parseUint(value); ok {
			return tag, n
		}
	} else if value == nil && slices.Contains(words, tag) {
		return tag, 0
	}
	c.fail(name, FaultField)
	return "", 0
}

// encodeTaggedNumber writes the member "name": {"key": n}.
func (c *coder) encodeTaggedNumber(name, key string, n uint64) {
	c.key(name)
	c.encodeObject(func(c *coder) { num(c, key, &n) })
}

// decodeBase64 decodes a JSON string of canonical, padded standard base64 and appends the result to dst.
func decodeBase64(dst, value []byte) ([]byte, bool) {
	if value[0] != '"' {
		return dst, false
	}
	in := unquoteBytes(value)
	if bytes.IndexByte(in, '\n') >= 0 || bytes.IndexByte(in, '\r') >= 0 {
		return dst, false
	}
	dst, err := strictBase64.AppendDecode(dst, in)
	return dst, err == nil
}

var strictBase64 = base64.StdEncoding.Strict()

func appendBase64(dst, b []byte) []byte {
	return append(base64.StdEncoding.AppendEncode(append(dst, '"'), b), '"')
}

// validText replaces invalid UTF-8 in s with U+FFFD.
func validText(s string) string {
	if utf8.ValidString(s) {
		return s
	}
	return strings.ToValidUTF8(s, "\uFFFD")
}

// appendQuoted appends s as a JSON string, escaping only quotes, backslashes and control characters.
func appendQuoted(dst []byte, s string) []byte {
	const digits = "0123456789abcdef"
	s = validText(s)
	dst = append(dst, '"')
	start := 0
	for i := range len(s) {
		c := s[i]
		if c >= ' ' && c != '"' && c != '\\' {
			continue
		}
		dst = append(append(dst, s[start:i]...), '\\')
		start = i + 1
		switch c {
		case '"', '\\':
			dst = append(dst, c)
		case '\b':
			dst = append(dst, 'b')
		case '\f':
			dst = append(dst, 'f')
		case '\n':
			dst = append(dst, 'n')
		case '\r':
			dst = append(dst, 'r')
		case '\t':
			dst = append(dst, 't')
		default:
			dst = append(dst, 'u', '0', '0', digits[c>>4], digits[c&15])
		}
	}
	return append(append(dst, s[start:]...), '"')
}

// requestID returns the request_id field if it is a valid unsigned integer.
func (c *coder) requestID() (id Opt[uint64]) {
	id.Value, id.Set = parseUint(c.find("request_id"))
	return id
}
