package httpproto

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
)

func TestBatchSyntax(t *testing.T) {
	for _, tc := range []struct{ record, value, problem string }{
		{`{"VALUE":"a"}`, "a", ""},
		{`{"value":"a","value":"b","partition":null}`, "b", ""},
		{`{"value_base64":"YW\nJj"}`, "abc", ""},
		{`{"valueBase64":"YQ=="}`, "", `record 0: the body has the unknown field "valueBase64"`},
		{`{"value_base64":"?"}`, "", `needs a base64 string at ".value_base64"`},
		{`{"value":{}}`, "", `a JSON object where it needs a string, at ".value"`},
		{`{"delay_ms":1.5}`, "", `a JSON number where it needs a 64-bit integer, at ".delay_ms"`},
		{"{\"value\":\"\xff\"}", "", `"/records/0/value" is not UTF-8`},
		{`{"value":"\ud800"}`, "", "unpaired surrogate: send a record's binary data in"},
		{`{"value":""}]} {`, "", "after top-level value"},
		{`null`, "", "must be an object"},
		{`{"value":""},{"headers":[{"name":1}]}`, "", `record 1: the body has a JSON number where it needs a string, at ".name"`},
		{`{"headers":[{"value":"v"}]}`, "", "record 0: a header must have a name"},
		{`{"headers":{}}`, "", "must be arrays"},
		{`{"headers":null,"value":"a\n"}`, "a\n", ""},
		{`{"value":"a","value":null,"value_base64":"Yg=="}`, "b", ""},
		{`{"value":"","value_base64":"Yg=="}`, "", "set only one"},
		{`{"value":"a"}],"records":[{"value":"b"}`, "b", ""},
		{`{"value":""}],"records":null,"records":[`, "", "must have the form"},
		{`{"value":""},`, "", "not valid JSON"},
		{`{"key":"k"}`, "", "record 0: it has no value"},
		{`{"key":"k","value":null}`, "", ""},
		{`{"key":"k","value_base64":null}`, "", ""},
	} {
		records, err := parseRecords([]byte(`{"records":[`+tc.record+`]}`), 0, func() error { return nil })
		switch {
		case (err != nil) != (tc.problem != ""), err != nil && !strings.Contains(err.Error(), tc.problem):
			t.Errorf("%s: got %v, want %q", tc.record, err, tc.problem)
		case err == nil && string(records[0].value) != tc.value:
			t.Errorf("%s: got the value %q", tc.record, records[0].value)
		}
	}
}

func TestRecordsOfABatchShareNoFields(t *testing.T) {
	body := `{"records":[{"key":"k","value":"v","partition":1,"headers":[{"name":"h"}]},{"value":null}]}`
	records, err := parseRecords([]byte(body), 0, func() error { return nil })
	if err != nil || len(records[0].headers) != 1 || !reflect.DeepEqual(records[1], &newRecord{partition: -1}) {
		t.Errorf("got %v, %v", records, err)
	}
}

func TestConfluentsFormatStoresAnyJSONValueUnchanged(t *testing.T) {
	for _, value := range []string{`{"a":1,"a":2}`, `"\ud800"`, `[1e999]`} {
		body := `{"Records":[{"delayMs":1,"Value":` + value + `}]}`
		records, err := parseBatch([]byte(body), false, func() error { return nil })
		if err != nil || string(records[0].value) != value {
			t.Errorf("%s: got %v, %v", value, records, err)
		}
	}
}

func TestConfluentsFormatRejectsAKeyWithoutAValueAndOtherEncodings(t *testing.T) {
	for record, want := range map[string]string{
		`{}`: "<nil>", `{"key":"k","value":null}`: "<nil>", `{"key":"k"}`: "no value", `{"key":"k","valeu":1}`: "no value",
		`{"value":"Malmö"}`: "<nil>", "{\"value\":\"Malm\xf6\"}": "not UTF-8",
	} {
		_, err := parseBatch([]byte(`{"records":[`+record+`]}`), false, func() error { return nil })
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", record, err, want)
		}
	}
}

func BenchmarkDecode(b *testing.B) {
	batch := func(count int, record string) []byte {
		return []byte(`{"records":[` + strings.Repeat(record+",", count-1) + record + `]}`)
	}
	run := func(name string, body []byte, decode func([]byte) error) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			b.SetBytes(int64(len(body)))
			for b.Loop() {
				if err := decode(body); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
	text, reserve := strings.Repeat("x", 200), func() error { return nil }
	for _, count := range []int{1, 500} {
		record := `{"key":"k","value":"` + text + `","headers":[{"name":"n","value":"v"}]}`
		run(fmt.Sprint("records/", count), batch(count, record), func(body []byte) error {
			_, err := parseRecords(body, 0, reserve)
			return err
		})
		run(fmt.Sprint("confluent/", count), batch(count, `{"key":"k","value":{"a":"`+text+`"}}`), func(body []byte) error {
			_, err := parseBatch(body, false, reserve)
			return err
		})
	}
	run("claim", []byte(`{"wait_ms":20000,"encoding":"base64"}`), func(body []byte) error {
		return decodeStrictly(body, new(claimRequest))
	})
}
