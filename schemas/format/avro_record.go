package format

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json/jsontext"
	"errors"
	"math"
	"slices"
	"strconv"

	"github.com/twmb/avro"
)

var errMalformed = errors.New("the record is truncated or does not match the schema")

var errRecordNotUTF8 = errors.New("the record has a string that is not valid UTF-8")

func (s *avroSchema) decode(payload []byte) ([]byte, error) {
	if s.root.isUnframed() {
		payload = appendSized(nil, payload)
	}
	d := avroDecoder{in: payload, out: make([]byte, 0, 2*len(payload))}
	d.value(s.root, 0)
	if !d.require(len(d.in) == 0) {
		return nil, d.err
	}
	return d.out, nil
}

// avroDecoder converts Avro's binary encoding to JSON. Every value adds output, so the output limit also limits time.
type avroDecoder struct {
	in, out []byte
	err     error
	// members counts those of the record or map that has ended last, and firstMember is the name of its first.
	members     int
	firstMember string
}

// require records an error unless ok, and reports whether decoding can continue.
func (d *avroDecoder) require(ok bool) bool {
	if !ok {
		d.err = cmp.Or(d.err, errMalformed)
	}
	return d.err == nil
}

func (d *avroDecoder) long() int64 {
	v, n := binary.Varint(d.in)
	if d.require(n > 0) {
		d.in = d.in[n:]
	}
	return v
}

func (d *avroDecoder) read(n int64) (b []byte) {
	if d.require(n >= 0 && n <= int64(len(d.in))) {
		b, d.in = d.in[:n], d.in[n:]
	}
	return b
}

func (d *avroDecoder) value(t *avroType, depth int) {
	switch {
	case d.err != nil:
		return
	case depth > maxRecursion:
		d.err = tooLarge(maxRecursion, "levels of nesting")
		return
	case len(d.out) > maxDecodedBytes:
		d.err = tooLarge(maxDecodedBytes, "bytes of JSON")
		return
	}
	switch t.kind {
	case "null":
		d.out = append(d.out, "null"...)
	case "boolean":
		if b := d.read(1); d.err == nil && d.require(b[0] <= 1) {
			d.out = strconv.AppendBool(d.out, b[0] == 1)
		}
	case "int", "long":
		n := d.long()
		d.require(t.kind == "long" || n == int64(int32(n)))
		d.out = strconv.AppendInt(d.out, n, 10)
	case "float":
		if b := d.read(4); d.err == nil {
			d.float(float64(math.Float32frombits(binary.LittleEndian.Uint32(b))), 32)
		}
	case "double":
		if b := d.read(8); d.err == nil {
			d.float(math.Float64frombits(binary.LittleEndian.Uint64(b)), 64)
		}
	case "string":
		appendText(d, d.read(d.long()))
	case "bytes":
		d.bytes(t, d.read(d.long()))
	case "fixed":
		d.bytes(t, d.read(int64(t.number("size"))))
	case "enum":
		symbols, i := as[[]any](t.attributes["symbols"]), d.long()
		if d.require(i >= 0 && i < int64(len(symbols))) {
			d.out = appendJSON(d.out, symbols[i])
		}
	case "record":
		d.out = append(d.out, '{')
		for _, f := range t.fields {
			d.member(f.name, f.typ, depth)
		}
		d.out = closeJSON(d.out, '}')
		if d.members = len(t.fields); d.members > 0 {
			d.firstMember = t.fields[0].name
		}
	case "union":
		d.union(t, depth)
	case "array":
		d.blocks('[', ']', func() {
			d.value(t.element, depth+1)
			d.out = append(d.out, ',')
		})
	case "map":
		d.entries(t, depth)
	}
}

func (d *avroDecoder) entries(t *avroType, depth int) {
	count, first := 0, ""
	d.blocks('{', '}', func() {
		key := string(d.read(d.long()))
		if count++; count == 1 {
			first = key
		}
		d.member(key, t.element, depth)
	})
	d.members, d.firstMember = count, first
}

// appendText prints a string. It does not replace invalid UTF-8, because that JSON would encode another record.
func appendText[T string | []byte](d *avroDecoder, text T) {
	var err error
	if d.out, err = jsontext.AppendQuote(d.out, text); err != nil {
		d.err = cmp.Or(d.err, errRecordNotUTF8)
	}
}

func (d *avroDecoder) member(name string, t *avroType, depth int) {
	if d.err == nil {
		appendText(d, name)
		d.out = append(d.out, ':')
		d.value(t, depth+1)
		d.out = append(d.out, ',')
	}
}

// union prints an optional value plainly. Other unions name their branch, so that encode selects the same one.
func (d *avroDecoder) union(t *avroType, depth int) {
	i := d.long()
	if !d.require(i >= 0 && i < int64(len(t.branches))) {
		return
	}
	branch := t.branches[i]
	if t.isOptional() || branch.kind == "null" {
		start := len(d.out)
		d.value(branch, depth+1)
		if d.looksTagged(branch, d.out[start:]) {
			d.out = append(slices.Insert(d.out, start, append(appendJSON([]byte("{"), branch.label()), ':')...), '}')
		}
		return
	}
	d.out = append(d.out, '{')
	d.member(branch.label(), branch, depth)
	d.out = closeJSON(d.out, '}')
}

// looksTagged reports whether encode would take the only member of an optional value for the name of a branch. text is
// the JSON of that value, which has just been decoded.
func (d *avroDecoder) looksTagged(branch *avroType, text []byte) bool {
	isObject := branch.kind == "record" || branch.kind == "map"
	if d.err != nil || !isObject || d.members != 1 {
		return false
	}
	return string(text) == `{"null":null}` || branch.hasTag(d.firstMember) && bytes.HasSuffix(text, []byte("}}"))
}

func (d *avroDecoder) blocks(opening, closing byte, item func()) {
	d.out = append(d.out, opening)
	for n := d.long(); n != 0 && d.err == nil; n = d.long() {
		if n < 0 {
			n = -n
			d.long() // the block's size in bytes
		}
		for ; n > 0 && d.err == nil; n-- {
			item()
		}
	}
	d.out = closeJSON(d.out, closing)
}

func (d *avroDecoder) float(f float64, bits int) {
	switch size := math.Abs(f); {
	case math.IsNaN(f):
		d.out = append(d.out, `"NaN"`...)
	case math.IsInf(f, 1):
		d.out = append(d.out, `"Infinity"`...)
	case math.IsInf(f, -1):
		d.out = append(d.out, `"-Infinity"`...)
	case size >= 1e-6 && size < 1e21:
		d.out = strconv.AppendFloat(d.out, f, 'f', -1, bits)
	default:
		d.out = strconv.AppendFloat(d.out, f, 'g', -1, bits)
	}
}

// bytes prints a decimal as a number, and other bytes as one code point each.
func (d *avroDecoder) bytes(t *avroType, b []byte) {
	var unscaled []byte
	var scale int64
	switch {
	case t.isDecimal():
		unscaled, scale = b, int64(t.number("scale"))
	case t.isBigDecimal(): // each value has its own scale, which is negative for trailing zeros
		inner := avroDecoder{in: b}
		unscaled = inner.read(inner.long())
		if scale = inner.long(); !inner.require(len(inner.in) == 0) {
			unscaled = nil
		}
	}
	if len(unscaled) > 0 && len(unscaled) <= maxDigits && scale >= -maxDigits && scale <= maxDigits {
		d.out = append(d.out, avro.RatFromBytes(unscaled, int(scale)).FloatString(max(int(scale), 0))...)
		return
	}
	runes := make([]rune, len(b))
	for i, c := range b {
		runes[i] = rune(c)
	}
	d.out = appendJSON(d.out, string(runes))
}
