package format

import (
	"encoding/json"
	"errors"
	"math"
	"math/big"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

func optional(name, typ string) string {
	return `{"name":"` + name + `","type":["null",` + typ + `],"default":null}`
}

func logical(kind, name string) string { return `{"type":"` + kind + `","logicalType":"` + name + `"}` }

// expectStored checks that s stores value as want, or rejects it with an error that contains want.
func expectStored(t *testing.T, s *Schema, value, want string) {
	t.Helper()
	payload, err := s.EncodeLimited([]byte(value), "")
	if err != nil {
		if json.Valid([]byte(want)) || !strings.Contains(err.Error(), want) {
			t.Errorf("%.100s for %.200s: got %v, want %s", value, s.Text(), err, want)
		}
		return
	}
	got, err := s.Decode(payload)
	if string(got) != want {
		t.Errorf("%.100s for %.200s: stored %.100s, %v; want %s", value, s.Text(), got, err, want)
	}
	if again, err := s.Encode(got, ""); string(again) != string(payload) {
		t.Errorf("%.100s for %.200s: encoded %q, and then %q, %v", value, s.Text(), payload, again, err)
	}
}

// payment is an optional record that accepts an empty object, because all its fields have defaults.
func payment(typ string) string {
	return record(optional("payment",
		`{"type":"record","name":"Payment","fields":[`+optional("amount", typ)+`,`+optional("payer", `"string"`)+`]}`))
}

func TestAvroValueThatDoesNotFitIsRejectedByName(t *testing.T) {
	const fixedDecimal = `{"type":"fixed","name":"F","size":2,"logicalType":"decimal","precision":4,"scale":2}`
	const duration = `{"type":"fixed","name":"D","size":12,"logicalType":"duration"}`
	for _, c := range []struct{ typ, fits, misfit string }{
		{decimal(10, 2), `19.99`, `19.999`},
		{decimal(4, 2), `99.99`, `100.00`},
		{fixedDecimal, `-0.01`, `0.001`},
		{`{"type":"array","items":` + decimal(10, 2) + `}`, `[1.00]`, `[1.00,1.001]`},
		{`{"type":"map","values":` + decimal(10, 2) + `}`, `{"k":1.00}`, `{"k":1.001}`},
		{`"int"`, `2147483647`, `2147483648`},
		{`"long"`, `1`, `1.5`},
		{`"float"`, `"Infinity"`, `1e39`},
		{`"double"`, `1e+308`, `-1e309`},
		{`{"type":"array","items":"double"}`, `["NaN"]`, `[null]`},
		{`"string"`, `"é"`, `"\ud800"`},
		{`"string"`, `""`, "\"\xff\""},
		{`"bytes"`, `"ÿ"`, `"€"`},
		{`{"type":"map","values":"int"}`, `{"k":1}`, `{"k":1,"k":2}`},
		{enumE, `"A"`, `"B"`},
		{fixedF, `"ab"`, `"abc"`},
		{`"string"`, `"NaN"`, `NaN`},
		{`"double"`, `1.5`, `"1.5"`},
		{`{"type":"bytes","logicalType":"big-decimal"}`, `9.99`, `"9.99"`},
		{logical("string", "uuid"), `"123E4567-e89b-12d3-a456-426614174000"`, `"user-17"`},
		{logical("string", "uuid"), `"00000000-0000-0000-0000-000000000000"`, `"123e4567e89b12d3a456426614174000"`},
		{logical("int", "time-millis"), `86399999`, `86400000`},
		{logical("int", "time-millis"), `0`, `-1`},
		{logical("long", "time-micros"), `86399999999`, `86400000000`},
		{logical("int", "date"), `2932896`, `2932897`},
		{logical("int", "date"), `-719162`, `-719163`},
		{logical("long", "timestamp-millis"), `253402300799999`, `253402300800000`},
		{logical("long", "local-timestamp-millis"), `-62135596800000`, `-62135596800001`},
		{logical("long", "timestamp-micros"), `253402300799999999`, `253402300800000000`},
		{logical("long", "local-timestamp-micros"), `0`, `1700000000000000000`},
		{logical("long", "timestamp-nanos"), `9223372036854775807`, `9223372036854775808`},
		{duration, `"\u0001` + strings.Repeat(`\u0000`, 7) + `1234"`, `"P1Y2M3DT4H5M"`},
		{duration, `"` + strings.Repeat(`\u0000`, 12) + `"`, `"\u0000\u0000\u0000\u000012345678"`},
		{duration, `"` + strings.Repeat(`\u0000`, 12) + `"`, `"1234` + strings.Repeat(`\u0000`, 8) + `"`},
		{logical("long", "time-millis"), `86400000`, `0.5`}, // an invalid logical type is ignored
	} {
		s := mustParse(t, Avro, payment(c.typ))
		value := func(amount string) string { return `{"payment":{"amount":` + amount + `,"payer":"Ada"}}` }
		payload, err := s.Encode([]byte(value(c.fits)), "")
		if got, _ := s.Decode(payload); string(got) != value(c.fits) {
			t.Errorf("%s for %s: got %s, %v", c.fits, c.typ, got, err)
		}
		if payload, err := s.Encode([]byte(value(c.misfit)), ""); err == nil || !strings.Contains(err.Error(), "amount") {
			got, _ := s.Decode(payload)
			t.Errorf("%s for %s: got %s, %v; want an error that names the field", c.misfit, c.typ, got, err)
		}
	}
}

func TestAvroNullSelectsItsBranchBesideANumber(t *testing.T) {
	s := mustParse(t, Avro, `["null","double"]`)
	for _, value := range []string{`null`, `{"null":null}`} {
		if payload, err := s.Encode([]byte(value), ""); string(payload) != "\x00" {
			t.Errorf("%s: got %q, %v", value, payload, err)
		}
	}
}

func TestAvroDefaultsAreFilledInOrNamed(t *testing.T) {
	for _, c := range []struct{ typ, value, want string }{
		{`["long","double","null"]`, `1`, `{"a":{"long":1}}`},
		{`["bytes","string"]`, `"x"`, `{"a":{"bytes":"x"}}`},
		{`["null",{"type":"map","values":"null"}]`, `{"null":null}`, `{"a":{"map":{"null":null}}}`},
		{decimal(4, 2), `"\u0003\u00e7"`, `{"a":9.99}`},
		{`"double"`, `"1.5"`, `{"a":1.5}`},
		{`{"type":"record","name":"Q","fields":[` + optional("b", `"int"`) + `]}`, `{"c":1}`, `{"a":{"b":null}}`},
		{logical("string", "uuid"), `""`, `field "a" must be given, because its default is invalid`},
		{enumE, `"B"`, `field "a" must be given, because its default is invalid`},
		{`["n.R","null"]`, `{}`, "levels of nesting"},
	} {
		s, err := ParseLenient(Avro, record(`{"name":"a","type":`+c.typ+`,"default":`+c.value+`}`), nil)
		testutil.Must(t, err)
		expectStored(t, s, `{}`, c.want)
	}
}

func TestAvroFieldIsSetOnlyOnce(t *testing.T) {
	s := mustParse(t, Avro, record(`{"name":"a","type":"int","aliases":["b"]}`))
	for value, want := range map[string]string{
		`{"b":1}`: `{"a":1}`, `{"a":1,"b":2}`: `sets the field "a" twice`, `{"a":1,"c":2}`: `has the member "c"`,
		`{}`: `lacks the field "a"`, `{NaN:1}`: "needs quotes", "\ufeff" + `{"a":1}`: `{"a":1}`,
	} {
		expectStored(t, s, value, want)
	}
}

func TestAbsentAvroFieldIsNullOnlyByItsDefault(t *testing.T) {
	const field = `{"name":"a","type":["null","string"]`
	expectStored(t, mustParse(t, Avro, record(field+`,"default":null}`)), `{}`, `{"a":null}`)
	s := mustParse(t, Avro, record(field+`}`))
	expectStored(t, s, `{"a":null}`, `{"a":null}`)
	expectStored(t, s, `{}`, "write null, or give the field a default")
}

func TestAvroBytesOfAWholeRecordHaveNoLength(t *testing.T) {
	s := mustParse(t, Avro, `"bytes"`)
	payload, err := s.Encode([]byte(`"tea"`), "")
	if got, _ := s.Decoder().Decode([]byte("tea")); string(payload) != "tea" || string(got) != `"tea"` {
		t.Errorf("encoded %q, %v; decoded %s", payload, err, got)
	}
}

func TestAvroRecordIsNotRepairedWhileItIsDecoded(t *testing.T) {
	for _, c := range []struct{ schema, valid, invalid, want string }{
		{`"string"`, "\x04ö", "\x02\xf6", "UTF-8"},
		{`{"type":"map","values":"null"}`, "\x02\x04ö\x00", "\x02\x02\xf6\x00", "UTF-8"},
		{`"boolean"`, "\x01", "\x02", "does not match"},
	} {
		s := mustParse(t, Avro, c.schema)
		_, err := s.Decode([]byte(c.valid))
		testutil.Must(t, err)
		if got, err := s.Decode([]byte(c.invalid)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %s, %v", c.schema, got, err)
		}
	}
}

// avroValues holds schemas with every type, and a value for each.
var avroValues = []struct{ schema, value string }{
	{payment(decimal(10, 2)), `{"payment":{"amount":19.99,"payer":"Ada"}}`},
	{payment(decimal(10, 2)), `{"payment":{"n.Payment":{"amount":{"bytes":19.999}}}}`},
	{payment(`"float"`), `{"payment":{"amount":1.5e38}}`},
	{
		record(`{"name":"a","type":"int","aliases":["b"],"default":1},{"name":"d","type":"double","default":0},` +
			`{"name":"s","type":"string","default":""},{"name":"y","type":"bytes","default":""},` + optional("r", `"R"`)),
		`{"b":-2e3,"d":"-Infinity","s":"\ud83d\ude00\n","y":"\u00ff","r":{"d":0.1,"r":null}}`,
	},
	{
		`{"type":"array","items":["null","boolean","int","long","float","double",` + enumE + `,` + fixedF + `,"string"]}`,
		`[null,true,1,3000000000,0.5,{"double":1e300},"A",{"string":"ab"},"abc",{"F":"cd"},{"null":null}]`,
	},
	{
		`{"type":"map","values":["null",` + record(optional("map", `"int"`)) + `,{"type":"map","values":["n.R","long"]}]}`,
		`{"a":{"map":1},"b":{"map":{"k":2,"l":{}}},"c":{"R":{"map":null}},"":{}}`,
	},
	{
		`{"type":"array","items":[{"type":"fixed","name":"D","size":3,"logicalType":"decimal","precision":6,"scale":3},` +
			decimal(20, 0) + `,"double"]}`,
		`[-999.999,{"bytes":12345678901234567890},{"double":0.0001},1e2]`,
	},
	{
		record(optional("d", `{"type":"int","logicalType":"date"}`) + `,` +
			optional("t", `{"type":"int","logicalType":"time-millis"}`) + `,` +
			optional("u", `{"type":"long","logicalType":"time-micros"}`) + `,` +
			optional("m", `{"type":"long","logicalType":"timestamp-millis"}`) + `,` +
			optional("l", `{"type":"long","logicalType":"local-timestamp-micros"}`) + `,` +
			optional("n", `{"type":"long","logicalType":"timestamp-nanos"}`)),
		`{"d":-719162,"t":86399999,"u":0,"m":-62135596800000,"l":253402300799999999,` +
			`"n":{"long.timestamp-nanos":-1}}`,
	},
	{
		record(optional("s", `{"type":"string","logicalType":"uuid"}`) + `,` +
			optional("f", `{"type":"fixed","name":"U","size":16,"logicalType":"uuid"}`) + `,` +
			optional("p", `{"type":"fixed","name":"P","size":12,"logicalType":"duration"}`)),
		`{"s":"123E4567-e89b-12d3-a456-426614174000","f":"0123456789abcdef","p":"\u0001\u0000\u0000\u0000\u0002\u0000\u0000\u000089ab"}`,
	},
}

// If encoding succeeds, decoding must return every value that was given.
func FuzzAvroEncode(f *testing.F) {
	var schemas []*Schema
	for i, c := range avroValues {
		schemas = append(schemas, mustParse(f, Avro, c.schema))
		f.Add(uint8(i), c.value)
	}
	f.Fuzz(func(t *testing.T, index uint8, value string) {
		s := schemas[int(index)%len(schemas)]
		given, err := readJSON(value, maxDepth)
		if errors.Is(err, ErrTooLarge) {
			return // a huge exponent would only be slow
		}
		payload, encodeErr := s.Encode([]byte(value), "")
		if encodeErr != nil {
			return
		}
		decoded, decodeErr := s.Decode(payload)
		if decodeErr != nil {
			t.Fatalf("%s was encoded as %q: %v", value, payload, decodeErr)
		}
		if err != nil {
			return // the library also reads NaN and Infinity without quotes
		}
		got, err := readJSON(string(decoded), maxRecursion)
		if err != nil || !hasGivenValues(as[*avroSchema](s.codec).root, given, got) {
			t.Errorf("%s was stored as %s: %v", value, decoded, err)
		}
	})
}

// hasGivenValues reports whether the decoded value got of the type t has every value of given. It may also have defaults.
func hasGivenValues(t *avroType, given, got any) bool {
	switch {
	case t.kind == "union":
		return hasGivenBranch(t, given, got)
	case t.kind == "array":
		return is[[]any](given) && slices.EqualFunc(as[[]any](given), as[[]any](got),
			func(a, b any) bool { return hasGivenValues(t.element, a, b) })
	case t.kind == "record", t.kind == "map":
		for key, value := range as[map[string]any](given) {
			name, typ := key, t.element
			for _, f := range t.fields {
				if f.name == t.fieldNames[key] {
					name, typ = f.name, f.typ
				}
			}
			member, found := as[map[string]any](got)[name]
			if !found || !hasGivenValues(typ, value, member) {
				return false
			}
		}
		return is[map[string]any](given)
	case t.kind == "float", t.kind == "double":
		bits := map[string]int{"float": 32, "double": 64}[t.kind]
		a, errA := strconv.ParseFloat(as[string](given)+string(as[json.Number](given)), bits)
		b, errB := strconv.ParseFloat(as[string](got)+string(as[json.Number](got)), bits)
		return errA == nil && errB == nil && (a == b || math.IsNaN(a) && math.IsNaN(b))
	case is[json.Number](given) && is[json.Number](got):
		a, _ := new(big.Rat).SetString(string(as[json.Number](given)))
		b, _ := new(big.Rat).SetString(string(as[json.Number](got)))
		return a.Cmp(b) == 0
	default:
		return reflect.DeepEqual(given, got)
	}
}

// hasGivenBranch is hasGivenValues for a union. Both values may be wrapped in an object that names the branch.
func hasGivenBranch(t *avroType, given, got any) bool {
	isOptional := len(t.branches) == 2 && t.branches[0].kind == "null"
	for _, branch := range t.branches {
		value, selected := as[map[string]any](got)[branch.label()]
		if isOptional || branch.kind == "null" {
			value, selected = got, (got == nil) == (branch.kind == "null")
		}
		if !selected {
			continue
		}
		if hasGivenValues(branch, given, value) {
			return true
		}
		for key, inner := range as[map[string]any](given) {
			namesBranch := key == branch.label() || key == shortName(branch.label()) || strings.HasPrefix(key, branch.kind+".")
			return len(as[map[string]any](given)) == 1 && namesBranch && hasGivenValues(branch, inner, value)
		}
	}
	return false
}
