package format

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"math"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/avro"
)

// numberText captures the sign, integer part, fraction and exponent of a number. Each may be empty.
var numberText = regexp.MustCompile(`^\s*(?:\+|(-))?(\d*)(?:(\.\d+)|\.)?([eE][+-]?\d+)?\s*$`)

// nonFinite has the words for the numbers that JSON lacks, as Java, Python and Go write them.
var nonFinite = map[string]float64{
	"NaN": math.NaN(), "Infinity": math.Inf(1), "INF": math.Inf(1), "Inf": math.Inf(1),
	"-Infinity": math.Inf(-1), "-INF": math.Inf(-1), "-Inf": math.Inf(-1),
}

// exactNumberSteps covers the conversion of a short number to a fraction.
const exactNumberSteps = 8

// takesKindOf reports whether the JSON type of v is one that t may accept. t is not a union.
func (t *avroType) takesKindOf(v any) bool {
	switch v.(type) {
	case nil:
		return t.kind == "null"
	case bool:
		return t.kind == "boolean"
	case []any:
		return t.kind == "array"
	case map[string]any:
		return t.kind == "record" || t.kind == "map"
	case unquotedWord:
		return t.kind == "float" || t.kind == "double"
	case json.Number:
		return t.kind == "int" || t.kind == "long" || t.kind == "float" || t.kind == "double" || t.isNumberInBytes()
	default:
		return slices.Contains([]string{"string", "enum", "bytes", "fixed", "float", "double"}, t.kind)
	}
}

func describeKind(v any) string {
	switch v.(type) {
	case nil:
		return "null"
	case bool:
		return "a boolean"
	case []any:
		return "an array"
	case map[string]any:
		return "an object"
	case unquotedWord:
		return "NaN or an infinity"
	case json.Number:
		return "a number"
	default:
		return "a string"
	}
}

// scalar appends a value whose type contains no other, and takes its kind.
func (e *avroEncoder) scalar(t *avroType, v any) error {
	switch t.kind {
	case "null":
	case "boolean":
		if as[bool](v) {
			e.out = append(e.out, 1)
		} else {
			e.out = append(e.out, 0)
		}
	case "int", "long":
		return e.integer(t, as[json.Number](v))
	case "float", "double":
		return e.float(t, v)
	case "string":
		text := as[string](v)
		if t.attributes["logicalType"] == "uuid" && !uuidText.MatchString(text) {
			return misfitf("must be a uuid like 0b9f6c1e-3a52-4c7d-8e14-5d2a7f90c3b6, and cannot be %.64q", v)
		}
		e.out = appendSized(e.out, text)
	case "enum":
		symbols := as[[]any](t.attributes["symbols"])
		if err := e.spend(len(symbols) / symbolsPerStep); err != nil {
			return err
		}
		i := slices.Index(symbols, v)
		if i < 0 {
			return misfitf("must be a symbol of the enum %s, and cannot be %.64q", t.name, v)
		}
		e.out = binary.AppendVarint(e.out, int64(i))
	default:
		return e.bytes(t, v)
	}
	return nil
}

// uuidText matches only the form with hyphens and nothing around it, because Java's readers accept no other.
var uuidText = regexp.MustCompile(`^[[:xdigit:]]{8}(?:-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}$`)

// exactNumber returns the value of a JSON number.
func (e *avroEncoder) exactNumber(number json.Number) (*big.Rat, error) {
	_, exponentText, _ := strings.Cut(strings.ToLower(string(number)), "e")
	exponent, _ := strconv.Atoi(exponentText) // saturated on overflow
	if exponent > maxDecimalPrecision || exponent < -maxDecimalPrecision || len(number) > maxDecimalPrecision {
		return nil, tooLarge(maxDecimalPrecision, "digits in a number")
	}
	if err := e.spend(exactNumberSteps + (len(number)+max(exponent, -exponent))/encodedBytesPerStep); err != nil {
		return nil, err
	}
	r, _ := new(big.Rat).SetString(string(number)) // the reader has checked its syntax
	return r, nil
}

func (e *avroEncoder) integer(t *avroType, number json.Number) error {
	n, err := number.Int64()
	if err != nil { // it may still be an integer, like 2e3 or 1.0
		r, err := e.exactNumber(number)
		if err != nil {
			return err
		}
		if !r.IsInt() || !r.Num().IsInt64() {
			return misfitf("must be an integer in the range of the type %s, and cannot be %.64s", t.kind, number)
		}
		n = r.Num().Int64()
	}
	if t.kind == "int" && n != int64(int32(n)) {
		return misfitf("must be an integer in the range of the type int, and cannot be %d", n)
	}
	if r, isTime := t.timeRange(); isTime && (n < r.first || n > r.last) {
		return misfitf("is a %s, which must be %s, from %d to %d, and cannot be %d: check its unit",
			t.attributes["logicalType"], r.meaning, r.first, r.last, n)
	}
	e.out = binary.AppendVarint(e.out, n)
	return nil
}

// timeRange holds the valid numbers of a logical type for dates or times.
type timeRange struct {
	kind, meaning string
	first, last   int64
}

// timeRanges limits dates to the years that Python, .NET and SQL can represent. Their readers fail on any other, and it
// is nearly always a number in the wrong unit.
var timeRanges = func() map[string]timeRange {
	const years, ofDay, daySeconds = "within the years 1 to 9999", "a time of day", 24 * 60 * 60
	first := time.Date(1, time.January, 1, 0, 0, 0, 0, time.UTC)
	last := time.Date(10000, time.January, 1, 0, 0, 0, -1, time.UTC)
	millis := timeRange{"long", years, first.UnixMilli(), last.UnixMilli()}
	micros := timeRange{"long", years, first.UnixMicro(), last.UnixMicro()}
	nanos := timeRange{"long", years, math.MinInt64, math.MaxInt64}
	return map[string]timeRange{
		"date":             {"int", years, first.Unix() / daySeconds, last.Unix() / daySeconds},
		"time-millis":      {"int", ofDay, 0, daySeconds*1e3 - 1},
		"time-micros":      {"long", ofDay, 0, daySeconds*1e6 - 1},
		"timestamp-millis": millis, "local-timestamp-millis": millis,
		"timestamp-micros": micros, "local-timestamp-micros": micros,
		"timestamp-nanos": nanos, "local-timestamp-nanos": nanos,
	}
}()

// timeRange reports whether t is a date or a time. The specification ignores a logical type on the wrong type.
func (t *avroType) timeRange() (_ timeRange, isTime bool) {
	r := timeRanges[as[string](t.attributes["logicalType"])]
	return r, r.kind == t.kind
}

func (e *avroEncoder) float(t *avroType, v any) error {
	bits := 64
	if t.kind == "float" {
		bits = 32
	}
	text := cmp.Or(string(as[json.Number](v)), as[string](v), string(as[unquotedWord](v)))
	f, isWord := nonFinite[text]
	if !isWord {
		if !is[json.Number](v) && !e.inDefault { // Java allows a quoted number as a default
			return misfitf(`is a %s, and cannot be the text %.64q: write a number without quotes, or "NaN"`, t.kind, text)
		}
		var err error
		if f, err = strconv.ParseFloat(text, bits); err != nil {
			return misfitf("is a %s, and %.64s is out of its range", t.kind, text)
		}
	}
	if t.kind == "float" {
		e.out = binary.LittleEndian.AppendUint32(e.out, math.Float32bits(float32(f)))
	} else {
		e.out = binary.LittleEndian.AppendUint64(e.out, math.Float64bits(f))
	}
	return nil
}

// isPrintedAs reports whether the shortest text of f has the value of number, which rounds to f.
func isPrintedAs(f float64, number json.Number) bool {
	digits := func(text string) string {
		mantissa, _, _ := strings.Cut(strings.ToLower(text), "e")
		return strings.Trim(strings.ReplaceAll(mantissa, ".", ""), "-0")
	}
	return digits(strconv.FormatFloat(f, 'e', -1, 64)) == digits(string(number))
}

// bytes appends a value of the type bytes or fixed.
func (e *avroEncoder) bytes(t *avroType, v any) error {
	text, isText := v.(string)
	if !isText {
		r, err := e.exactNumber(as[json.Number](v))
		if err != nil {
			return err
		}
		return e.decimal(t, r)
	}
	if t.isNumberInBytes() && !e.inDefault {
		// In Avro's JSON encoding, a string like "9.99" is the raw bytes of another number.
		if err := e.spend(exactNumberSteps); err != nil {
			return err
		}
		return t.quotedDecimalError(text)
	}
	raw, ok := latin1(text)
	switch {
	case !ok:
		return misfitf("has one character for each byte, so none can be above U+00FF")
	case t.kind == "fixed" && len(raw) != t.number("size"):
		return misfitf("must have the %d bytes of %s, and has %d", t.number("size"), t.name, len(raw))
	case t.attributes["logicalType"] == "duration" && t.kind == "fixed" && exceedsDates(raw):
		return misfitf("is a duration of over 10,000 years: write its months, days and milliseconds as " +
			"4 little-endian bytes each")
	case t.isDecimal():
		if err := e.spend(t.number("scale") / encodedBytesPerStep); err != nil {
			return err
		}
		return e.decimal(t, avro.RatFromBytes(raw, t.number("scale")))
	case t.kind == "fixed":
		e.out = append(e.out, raw...)
	default:
		e.out = appendSized(e.out, raw)
	}
	return nil
}

// exceedsDates reports whether the bytes of a duration span more than all valid dates. Any text does, such as ISO 8601.
func exceedsDates(duration []byte) bool {
	const durationBytes, years = 12, 10_000
	if len(duration) != durationBytes {
		return false // the specification ignores the logical type
	}
	months, days := binary.LittleEndian.Uint32(duration), binary.LittleEndian.Uint32(duration[4:])
	return months > years*12 || days > years*366
}

// latin1 returns the bytes of a string in Avro's JSON encoding, which has one code point for each.
func latin1(text string) (raw []byte, ok bool) {
	raw = make([]byte, 0, len(text))
	for _, r := range text {
		if r > math.MaxUint8 {
			return nil, false
		}
		raw = append(raw, byte(r))
	}
	return raw, true
}

// decimal appends r with the library. It compiles each type at its first use.
func (e *avroEncoder) decimal(t *avroType, r *big.Rat) (err error) {
	// A decimal is padded to its fixed size, and multiplied by its scale.
	if err := e.spend(t.number("size")/encodedBytesPerStep + t.number("scale")/encodedBytesPerStep); err != nil {
		return err
	}
	compiled, ok := e.schema.decimals.Load(t)
	if !ok {
		if compiled, err = compileAvro(t, avro.WithLaxNames(nil)); err != nil {
			return err
		}
		e.schema.decimals.Store(t, compiled)
	}
	out, err := as[*avro.Schema](compiled).AppendEncode(e.out, r)
	switch {
	case err == nil:
		e.out = out
		return nil
	case t.isDecimal(): // the library's error has the value as a fraction
		return misfitf("has too many digits: its type allows %d before the decimal point, and %d after it",
			t.number("precision")-t.number("scale"), t.number("scale"))
	default:
		return misfitf("has too many digits for a big-decimal")
	}
}

// quotedDecimalError returns the error for a string in place of a decimal, with the numbers that it may stand for.
func (t *avroType) quotedDecimalError(text string) error {
	advice := "write a number without quotes, like 1234.56"
	if len(text) > maxDigits {
		return misfitf("is a decimal: %s", advice)
	}
	if parts := numberText.FindStringSubmatch(text); parts != nil && parts[2]+parts[3] != "" {
		sign, integer, fraction, exponent := parts[1], parts[2], parts[3], parts[4]
		advice = "write " + sign + cmp.Or(strings.TrimLeft(integer, "0"), "0") + fraction + exponent + " without quotes"
	}
	raw, isBytes := latin1(text)
	hasSize := len(raw) > 0 && (t.kind != "fixed" || len(raw) == t.number("size"))
	if scale := t.number("scale"); isBytes && hasSize && t.isDecimal() && scale <= maxDigits {
		advice += ", or " + avro.RatFromBytes(raw, scale).FloatString(scale) + " if you mean the string's raw bytes"
	}
	return misfitf("is a decimal, and cannot be the string %q: %s", text, advice)
}
