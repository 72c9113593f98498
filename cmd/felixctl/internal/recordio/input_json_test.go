package recordio

import (
	"bytes"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/testutil"
)

var invalidRecords = map[string]string{
	`{"key":"k"}`:                     "has no value",
	`null`:                            "has no value",
	`{"value":"v","vaule":"w"}`:       `unknown field "vaule"`,
	`{"value":{"a":1}}`:               `"value" (must be a string or null)`,
	`{"value":"a","value":"b"}`:       "duplicate",
	`{"value":"a"} {"value":"b"}`:     "invalid JSON",
	`{`:                               "each line must be one record",
	`[{"value":"a"}]`:                 "not a JSON object",
	"{\"value\":\"caf\xe9\"}":         "invalid UTF-8",
	`{"value":"\ud800"}`:              "surrogate",
	`{"value":"a","value_base64":""}`: "only one of value and value_base64",
	`{"value":"","key":"","key_base64":"YQ=="}`:                        "only one of key and key_base64",
	`{"value_base64":"*"}`:                                             `invalid field "value_base64"`,
	`{"value":"","partition":-1}`:                                      "must not be negative",
	`{"value":"","partition":"1"}`:                                     `"partition" has the wrong type`,
	`{"value":"","headers":[{"value":"v"}]}`:                           "header 1: it has no name",
	`{"value":"","timestamp":"yesterday"}`:                             "invalid timestamp",
	`{"value":"","timestamp":"now","timestamp_ms":1}`:                  "invalid timestamp",
	`{"value":"{}","value_schema":{"id":"1"}}`:                         "pass --schema SUBJECT",
	`{"value":"","key":"{}","key_schema":{"id":"1"}}`:                  "pass --key-schema SUBJECT",
	`{"value":"","timestamp":"2020-01-01T00:00:00Z","timestamp_ms":1}`: "differ",
}

func TestInvalidJSONRecordNamesTheCause(t *testing.T) {
	for line, want := range invalidRecords {
		_, err := parseRecordJSON([]byte(line), false, false)
		if !strings.Contains(cli.ErrorText(err), want) || cli.ExitStatusOf(err) != cli.ExitUsage {
			t.Errorf("%s: got %v, want %q", line, err, want)
		}
	}
}

func TestJSONRecordKeepsNullAndEmptyApart(t *testing.T) {
	r, err := parseRecordJSON([]byte(`{"key_base64":"","value":null,"value_schema":{"id":"7","error":"unknown"},`+
		`"headers":[{"name":"","value":""},{"name":"a"}]}`), false, false)
	testutil.Must(t, err)
	if r.Key == nil || r.Value != nil || r.Headers[0].Value == nil || r.Headers[1].Value != nil || r.Partition != -1 ||
		!r.Timestamp.IsZero() {
		t.Errorf("got %#v", r)
	}
}

func TestEncodedFieldLosesItsSchemaHeader(t *testing.T) {
	line := []byte(`{"value":"1","headers":[{"name":"__key_schema_id"},{"name":"__value_schema_id"}]}`)
	for encodesKey, want := range map[bool]string{true: "__value_schema_id", false: "__key_schema_id"} {
		r, err := parseRecordJSON(line, encodesKey, !encodesKey)
		if err != nil || len(r.Headers) != 1 || r.Headers[0].Key != want {
			t.Errorf("got %+v, %v; want only %s", r, err, want)
		}
	}
}

// FuzzParseRecordJSON checks that an accepted record is the same after it has been printed and read again.
func FuzzParseRecordJSON(f *testing.F) {
	for line := range invalidRecords {
		f.Add([]byte(line))
	}
	f.Add([]byte(`{"partition":2,"timestamp_ms":-1,"key_base64":"/w==","value":"\u0000\u0085","headers":[{"name_base64":"/w=="}]}`))
	f.Add([]byte(`{"timestamp_ms":1700000000000000,"value":null}`))
	f.Add([]byte(`{"timestamp":"2020-01-01T00:00:00.5+02:00","value":""}`))
	f.Fuzz(func(t *testing.T, line []byte) {
		r, err := parseRecordJSON(line, false, false)
		if err != nil {
			return
		}
		r.Partition = max(r.Partition, 0)
		printed := appendJSON(nil, r)
		again, err := parseRecordJSON(printed, false, false)
		if err != nil {
			t.Fatalf("%s: %v", printed, err)
		}
		sameTime := again.Timestamp.UnixMilli() == r.Timestamp.UnixMilli()
		again.Timestamp = r.Timestamp
		if !sameTime || !reflect.DeepEqual(again, r) {
			t.Errorf("%s: got %+v, want %+v", printed, again, r)
		}
	})
}

func BenchmarkReadRecords(b *testing.B) {
	r := &Record{Record: kgo.Record{
		Topic: "orders", Key: []byte("\xffcustomer-12"), Value: bytes.Repeat([]byte("0123456789"), 10),
		Timestamp: time.UnixMilli(1e12), Headers: []kgo.RecordHeader{{Key: "a", Value: []byte("1")}, {Key: "a"}},
	}}
	for format, line := range map[string][]byte{"raw": append(r.Value, '\n'), "json": appendJSON(nil, r)} {
		b.Run(format, func(b *testing.B) {
			f := inputFlags{format: format, maxRecordBytes: MaxKafkaRecordBytes}
			a := &cli.App{Proc: cli.Process{In: bytes.NewReader(bytes.Repeat(line, b.N))}}
			b.ReportAllocs()
			b.ResetTimer()
			testutil.Must(b, f.eachRecord(a, nil, func(*kgo.Record, Line) error { return nil }))
		})
	}
}
