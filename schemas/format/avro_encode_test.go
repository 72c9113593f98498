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
)

func optional(name, typ string) string {
	return `{"name":"` + name + `","type":["null",` + typ + `],"default":null}`
}

// payment is an optional record that accepts an empty object, because all its fields have defaults.
func payment(typ string) string {
	return record(optional("payment",
		`{"type":"record","name":"Payment","fields":[`+optional("amount", typ)+`,`+optional("payer", `"string"`)+`]}`))
}

func TestAvroValueThatDoesNotFitIsRejectedByName(t *testing.T) {
	const fixedDecimal = `{"type":"fixed","name":"F","size":2,"logicalType":"decimal","precision":4,"scale":2}`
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
		`[null,true,1,3000000000,0.5,{"double":1e300},"A","ab","abc",{"F":"cd"},{"null":null}]`,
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
		`{"d":-2147483648,"t":2147483647,"u":86400000000,"m":-9223372036854775808,"l":9223372036854775807,` +
			`"n":{"long.timestamp-nanos":-1}}`,
	},
	{
		record(optional("s", `{"type":"string","logicalType":"uuid"}`) + `,` +
			optional("f", `{"type":"fixed","name":"U","size":16,"logicalType":"uuid"}`) + `,` +
			optional("p", `{"type":"fixed","name":"P","size":12,"logicalType":"duration"}`)),
		`{"s":"123E4567-e89b-12d3-a456-426614174000","f":"0123456789abcdef","p":"0123456789ab"}`,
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
			name, typ := t.memberFor(key)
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
