package recordfilter

import (
	"context"
	"errors"
	"strings"
	"testing"
	"unicode/utf8"
)

const change = `{"schema":{"type":"struct","fields":[]},"payload":{"before":null,"op":"u","ok":true,"hash":18446744073709551615,"tags":["a",{"b":1}],
	"after":{"id":9007199254740993,"city":"Troms\u00f8","balance":"12.50","a.b *":2}}}`

func newRecord(key, value string) *Record {
	headers := map[string][]byte{"trace-id": []byte("7f"), "app.attempt": []byte("10"), "empty": {}}
	return &Record{Key: Part{Data: []byte(key)}, Value: Part{Data: []byte(value)}, Header: func(name string) []byte { return headers[name] }}
}

func TestFiltersCompareFields(t *testing.T) {
	for want, filters := range map[bool][]string{
		true: {
			``, `value.after.city = "Tromsø"`, `value.after.city=='Tromsø'`, `value.after.city != "Oslo"`, `key = "alice"`,
			`value.after.id = 9007199254740993`, `value.after.id = "9007199254740993"`, `value.after.balance > 9`,
			`value.after.balance <= 12.5`, `value.op >= "u"`, `value.ok = true`, `value.before = null`, `value.no.such = null`,
			`value.no != 1`, `value.tags[1].b = 1`, `value.tags.0 = "a"`, `value.after["a.b *"] < 3`, `value.tags CONTAINS "b"`,
			`header.trace-id = "7f"`, `header.app.attempt > 9`, `header["empty"] = ""`, `header.no = null`,
			`value.hash > 18446744073709551614`, `value.after contains "Tromsø"`, `value.payload.op = "u"`,
			`key = "x" and key = "y" or key = "alice"`, `not (key = "x" or key = "y") AND not not value.ok = true`,
		},
		false: {
			`value.after.city = "Oslo"`, `value.after.id = 9007199254740992`, `value.op > 1`, `value.op <= 1`, `value.no < 1`,
			`value.before != null`, `value.no contains ""`, `value contains "struct"`, `value.after contains "ø!"`, `header.empty = null`,
			`value.op.x = "u"`, `value.tags.x = "a"`, `key = "x" and (key = "y" or key = "alice")`, `not key = "alice" or key = "x"`,
		},
	} {
		for _, text := range filters {
			f, parseErr := Parse(text)
			if got, err := f.Match(t.Context(), newRecord("alice", change)); got != want || err != nil || parseErr != nil {
				t.Errorf("%s: got %t, %v, %v", text, got, parseErr, err)
			}
		}
	}
}

func TestRecordThatCannotBeDecodedIsAnErrorOnlyIfTheFilterNeedsIt(t *testing.T) {
	broken, tombstone := newRecord("k", "\x00\x00"), newRecord("k", "")
	broken.Value.Err, tombstone.Value.Data = errors.New("unknown schema"), nil
	for _, c := range []struct {
		record          *Record
		filter, wantErr string
	}{
		{broken, `key = "k"`, ""},
		{broken, `key = "k" or not value.a = 1`, "unknown schema"},
		{broken, `value contains "x"`, "unknown schema"},
		{newRecord("k", `{"a":`), `value contains "a"`, ""},
		{newRecord("k", `{"a":`), `value.a != 1`, "the value is not JSON"},
		{newRecord("k", strings.Repeat("[", 1<<20)+strings.Repeat("]", 1<<20)), `value[0] != 1`, "the value is not JSON"},
		{newRecord("k", `{}`), `key.a != 1`, "the key is not JSON"},
		{tombstone, `value = null and value.a = null`, ""},
	} {
		f, _ := Parse(c.filter)
		if got, err := f.Match(t.Context(), c.record); got != (c.wantErr == "") || err != nil && err.Error() != c.wantErr {
			t.Errorf("%s: got %t, %v, want the error %q", c.filter, got, err, c.wantErr)
		}
	}
}

func TestOnlyConnectsEnvelopeIsRemoved(t *testing.T) {
	for text, want := range map[string]string{
		`{"schema":{"type":"string"},"payload":"a"}`:       `"a"`,
		`{ "schema": null, "payload": {"a": 1} }`:          `{"a": 1}`,
		`{"payload":1,"schema":{"type":"int8"}}`:           `1`,
		`{"schema":"order.v1","payload":1}`:                "",
		`{"schema":{"type":"string"},"payload":1,"id":2}`:  "",
		`{"schema":{"type":"string"},"payload":"a"} other`: "",
		`{"schema":{"type":"string"}}`:                     "",
	} {
		if got, ok := ConnectPayload([]byte(text)); ok != (want != "") || ok && string(got) != want {
			t.Errorf("%s: got %s, %t", text, got, ok)
		}
	}
}

func TestMalformedFilterIsRejectedWithItsPosition(t *testing.T) {
	for text, want := range map[string]string{
		`city = "Oslo"`:                    "at position 1: expected a field",
		`value.bø = Oslo`:                  "at position 12, after `value.bø =`: expected a text in quotes",
		`value.a = "Oslo`:                  "at position 11,",
		`value.a = 1.2.3`:                  "at position 11,",
		`value.a ~ 1`:                      "at position 9, after `value.a`: expected one of",
		`value. = 1`:                       "at position 7,",
		`value[a] = 1`:                     "at position 6,",
		`header = 1`:                       "at position 7,",
		`key < null`:                       "null requires",
		`(key = 1`:                         "at position 9,",
		`key = 1 && key = 2`:               "at position 9,",
		`key = 1 and`:                      "at position 12,",
		"value" + strings.Repeat(".a", 17): "the limit is 16 levels",
		strings.Repeat("(", 1<<20):         "the limit is 2048 bytes",
		strings.Repeat("key = 1 or ", 32) + "key = 1": "the limit is 32 comparisons",
	} {
		if _, err := Parse(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40s: got %v, want %q", text, err, want)
		}
	}
}

func FuzzFilter(f *testing.F) {
	f.Add(`not (value.after["a.b *"] < 3 or header.x contains 'a') and key[0] != null`, change)
	f.Add(`id = "a" or error contains "b"`, change)
	f.Fuzz(func(t *testing.T, text, value string) {
		filter, err := ParseForJobs(text)
		if e, ok := errors.AsType[*SyntaxError](err); err != nil && (!ok || e.Position < 1 || e.Position > len(text)+1) {
			t.Errorf("got %v", err)
		}
		Contains([]byte(value), []byte("ü"))
		_, _ = filter.Match(t.Context(), newRecord(value, value))
		ConnectPayload([]byte(value))
		field, err := ParseField(Member("value", text))
		if len(text) < maxBytes/8 && utf8.ValidString(text) && (err != nil || field.path[0] != text) {
			t.Errorf("the member %q became %+v, %v", text, field, err)
		}
	})
}

func TestContainsFindsTextThatJSONHasEscaped(t *testing.T) {
	const data = `{"city": "Z\u00fcrich", "url": "https:\/\/a\/x", "face": "\ud83d\ude00", "path": "c:\\u00e4\\"}`
	for text, want := range map[string]bool{
		`"city": "Zürich"`: true, `Z\u00fc`: true, "//a/x": true, "😀": true, `c:\u00e4\"}`: true, "ä": false,
	} {
		if got := Contains([]byte(data), []byte(text)); got != want {
			t.Errorf("%s: got %t", text, got)
		}
	}
}

func TestFilterStopsWithinARecordWhenItsSearchEnds(t *testing.T) {
	f, _ := Parse(`header.a = "x" or header.b = "x"`)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var read []string
	_, err := f.Match(ctx, &Record{Header: func(name string) []byte {
		read = append(read, name)
		cancel()
		return nil
	}})
	if !errors.Is(err, context.Canceled) || len(read) != 1 {
		t.Errorf("got %v after reading %v", err, read)
	}
}

func TestContainsFindsTextFromAnIndentedView(t *testing.T) {
	for _, data := range []string{
		`{"city":"Z\u00fcrich","note":"a, b","tags":[1,2],"x":"a,c"}`,
		"{\"city\" :\"Zürich\",\n\"note\": \"a, b\", \"tags\": [ 1 ,2 ], \"x\":\"a,c\"}",
	} {
		for text, want := range map[string]bool{
			`"city": "Zürich"`: true, `ity": "Zürich",   "note": "a, b`: true, `"tags": [    1,    2  ]`: true,
			`"note": "a,  b"`: false, `"city": "Oslo"`: false, `[1 2]`: false, `"x": "a, c"`: false, `a, c`: false,
		} {
			if got := Contains([]byte(data), []byte(text)); got != want {
				t.Errorf("%s in %s: got %t", text, data, got)
			}
		}
	}
	if Contains([]byte(`{"s":"rate,sales"}`), []byte(`rate, sales`)) {
		t.Error("the spaces of a string were ignored")
	}
	if Contains([]byte(`not JSON: "a":1`), []byte(`"a": 1`)) {
		t.Error("the spaces of plain text were ignored")
	}
}
