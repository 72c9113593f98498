package format

import (
	"errors"
	"strings"
	"testing"
)

const (
	fixedF = `{"type":"fixed","name":"F","size":2}`
	enumE  = `{"type":"enum","name":"E","symbols":["A"]}`
)

// flawedAvroSchemas are accepted by Java, but not by the library.
var flawedAvroSchemas = []string{
	decimal(64, 127),
	decimal(5, -2),
	`{"type":"bytes","logicalType":"decimal"}`,
	`{"type":"bytes","logicalType":"decimal","precision":"4"}`,
	`{"type":"bytes","logicalType":"decimal","precision":4,"scale":null}`,
	`{"type":"fixed","name":"F","size":2,"logicalType":"decimal","precision":5}`,
	record(`{"name":"a","type":"int"},{"name":"b","type":"int","aliases":["a"]}`),
	record(`{"name":"a","type":"int","order":"DESCENDING"}`),
	record(`{"name":"a","type":"F"},{"name":"b","type":` + fixedF + `}`),
	record(`{"name":"a","type":` + fixedF + `},{"name":"b","type":` + fixedF + `}`),
}

func TestAvroFlawsThatJavaToleratesAreRepaired(t *testing.T) {
	for _, text := range flawedAvroSchemas {
		s := mustParse(t, Avro, text)
		if _, err := ParseLenient(Avro, s.Text(), nil); err != nil {
			t.Errorf("%s: the stored text %s does not parse: %v", text, s.Text(), err)
		}
	}
}

func TestAvroCommentsAreIgnored(t *testing.T) {
	s := mustParse(t, Avro, `/* "a */ {"type":"int", // b`+"\n"+`"url":"c://d/*\"*/"}`)
	if want := `{"type":"int","url":"c://d/*\"*/"}`; s.Text() != want {
		t.Errorf("got %s, want %s", s.Text(), want)
	}
}

func TestAvroDefaultsAndNamesAreValidatedAsInJava(t *testing.T) {
	field := func(typ, value string) string {
		return record(`{"name":"a","type":` + typ + `,"default":` + value + `}`)
	}
	for text, valid := range map[string]bool{
		field(enumE, `"unknown"`):    true,
		field(fixedF, `""`):          true,
		field(`"bytes"`, `"€"`):      true,
		field(`["null","int"]`, `1`): true,
		field(`"double"`, `"NaN"`):   true,
		field(`"int"`, `1.0`):        false,
		field(`"int"`, `2147483648`): false,
		field(enumE, `null`):         false,

		field(`{"type":"map","values":"int"}`, `{"k":"1"}`):                               false,
		field(`{"type":"record","name":"Q","fields":[{"name":"b","type":"null"}]}`, `{}`): false,

		`{"type":"enum","name":"E","symbols":["A"],"default":null}`: true,
		`{"type":"enum","name":"E","symbols":["A"],"default":"B"}`:  false,
		record(`{"name":"a-b","type":"int"}`):                       false,
	} {
		if _, err := Parse(Avro, text, nil); (err == nil) != valid {
			t.Errorf("%s: got %v, want valid=%v", text, err, valid)
		}
		if _, err := ParseLenient(Avro, text, nil); err != nil {
			t.Errorf("%s: want it to parse leniently: %v", text, err)
		}
	}
}

func TestAvroRepairKeepsOtherErrors(t *testing.T) {
	for _, text := range []string{
		record(`{"name":"a","type":"Missing"}`),
		record(`{"name":"a","type":"int","order":"UP"}`),
		record(`{"name":"a","type":"int","aliases":[1]}`),
		record(`{"name":"a","type":` + record("") + `}`),
		record(`{"name":"a","type":` + fixedF + `},{"name":"b","type":{"type":"fixed","name":"F","size":3}}`),
		`[` + decimal(1, 2) + `,"bytes"]`,
	} {
		if _, err := ParseLenient(Avro, text, nil); err == nil || errors.Is(err, ErrTooLarge) {
			t.Errorf("%s: got %v", text, err)
		}
	}
}

func TestInvalidLogicalTypeIsItsUnderlyingType(t *testing.T) {
	for _, c := range []struct{ text, json, payload string }{
		{decimal(2, 3), `"ab"`, "\x04ab"},
		{`{"type":"fixed","name":"F","size":2,"logicalType":"decimal","precision":5}`, `"ab"`, "ab"},
		{`{"type":"fixed","name":"F","size":2,"logicalType":"uuid"}`, `"ab"`, "ab"},
		{`{"type":"fixed","name":"F","size":2,"logicalType":"duration"}`, `"ab"`, "ab"},
		{`{"type":"int","logicalType":"decimal","precision":5,"scale":2}`, `1`, "\x02"},
		// A valid decimal is not affected by the repair of another.
		{
			record(`{"name":"a","type":` + decimal(5, -2) + `},{"name":"b","type":` + decimal(2, 1) + `}`),
			`{"a":"x","b":0.1}`, "\x02x\x02\x01",
		},
	} {
		s := mustParse(t, Avro, c.text)
		if got, err := s.Encode([]byte(c.json), ""); string(got) != c.payload {
			t.Errorf("%s: encoded %q, %v", c.text, got, err)
		}
		if got, err := s.Decode([]byte(c.payload)); string(got) != c.json {
			t.Errorf("%s: decoded %s, %v", c.text, got, err)
		}
	}
}

func TestInlinedTextIgnoresReferencesAndSpelling(t *testing.T) {
	refs := []Source{{"e", `{"type":"enum","name":"m.E","doc":"d","aliases":["m.X","Y"],"symbols":["A"]}`}}
	want := mustParse(t, Avro, record(`{"name":"a","type":"m.E","order":"ascending"},{"name":"b","type":"m.E"},
		{"name":"c","type":{"type":"double","doc":"dropped"},"default":1.50,"x":[1]}`), refs...).inlined
	const generated = `{"type":"record","name":"R","namespace":"n","fields":[{"name":"a","type":
		{"type":"enum","name":"E","namespace":"m","doc":"d","symbols":["A"],"aliases":["Y","X"]}},
		{"name":"b","type":"m.E"},{"x":[1],"name":"c","type":"double","default":1.5}]}`
	for _, text := range []string{generated, want} {
		if got := mustParse(t, Avro, text).inlined; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	for old, changed := range map[string]string{
		`"doc":"d"`: `"doc":"e"`, `"X"`: `".X"`, `1.5`: `2.5`, `[1]`: `[1.0]`, `"n"`: `"o"`,
		`["A"]`: `["A"],"default":"A"`, `"b"`: `"b","order":"ignore"`, `"a"`: `"a","aliases":["z"]`,
		`"double"`: `{"type":"double","y":1}`,
	} {
		if mustParse(t, Avro, strings.Replace(generated, old, changed, 1)).inlined == want {
			t.Errorf("changing %s to %s has no effect", old, changed)
		}
	}
}

func TestInlinedTextDoesNotExpand(t *testing.T) {
	for _, text := range []string{
		avroDiamond(""),
		`{"type":"fixed","size":1,"name":"` + series(500, "n") + `.F","aliases":["a"` + series(500, `,"a@"`) + `]}`,
	} {
		if got := len(mustParse(t, Avro, text).inlined); got > 2*len(text) {
			t.Errorf("%.40s: %d bytes became %d", text, len(text), got)
		}
	}
}

func TestAvroVerdictsMatchJava(t *testing.T) {
	fixed := func(name, attributes string) string {
		return `{"type":"fixed","name":"` + name + `",` + attributes + `}`
	}
	const a, b = `{"name":"a","type":"int"}`, `{"name":"b","type":"int"}`
	for _, c := range []struct {
		writer, reader string
		want           bool
	}{
		{decimal(10, 2), decimal(14, 4), true},
		{fixed("m.F", `"size":1`), `[` + fixed("m.F", `"size":2`) + `,` + fixed("n.F", `"size":1`) + `]`, true},
		{fixed("m.F", `"size":1`), `[` + fixed("n.F", `"size":2`) + `]`, false},
		{fixed("m.F", `"size":1`), fixed("m.G", `"size":1,"aliases":["F"]`), true},
		{fixed("m.F", `"size":1`), fixed("n.G", `"size":1,"aliases":["m.F"]`), true},
		{fixed("m.F", `"size":1`), fixed("n.G", `"size":1,"aliases":["F"]`), false},
		{fixed("F", `"size":1`), fixed("G", `"size":1,"aliases":["F"]`), true},
		{fixed("F", `"size":1`), fixed("n.G", `"size":1,"aliases":["F"]`), false},
		{record(a + "," + b), record(`{"name":"b","type":"int","aliases":["a"]}`), false},
		{record(a), record(`{"name":"a","type":"int","aliases":["a"]}`), false},
		{enumE, `{"type":"enum","name":"E","symbols":["B"],"default":1}`, false},
	} {
		if got := mustParse(t, Avro, c.reader).CanRead(mustParse(t, Avro, c.writer)); (len(got) == 0) != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestBigDecimalIsPrintedAsANumber(t *testing.T) {
	s := mustParse(t, Avro, `{"type":"bytes","logicalType":"big-decimal"}`)
	for payload, want := range map[string]string{
		"\x08\x04\x00\xe0\x04": "2.24", "\x06\x02\xfb\x02": "-0.5", "\x06\x02\x07\x03": "700",
		"\x04ab": `"ab"`, "\x08\x02\x07\x00x": `"\u0002\u0007\u0000x"`, // not decimals
	} {
		got, err := s.Decoder().Decode([]byte(payload))
		if err != nil || string(got) != want {
			t.Errorf("%q: got %s, %v; want %s", payload, got, err, want)
		}
		if want[0] == '"' {
			continue
		}
		encoded, err := s.Encode([]byte(want), "")
		if again, _ := s.Decode(encoded); err != nil || string(again) != want {
			t.Errorf("%s: got %s, %v after encoding it", want, again, err)
		}
	}
}
