package recordio

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func TestFormats(t *testing.T) {
	at := time.Date(2026, 3, 4, 5, 6, 7, 8_000_000, time.UTC)
	full := &kgo.Record{
		Topic: "t", Partition: 3, Offset: 42, Key: []byte("k"), Value: []byte("v\x1b<"), Timestamp: at,
		Headers: []kgo.RecordHeader{{Key: "a", Value: []byte("1")}, {Key: "b", Value: nil}},
	}
	control := &kgo.Record{
		Topic: "t", Key: []byte("\x9bk"), Value: []byte("v\x1b[2J"), Timestamp: at,
		Headers: []kgo.RecordHeader{{Key: "h", Value: []byte("\a")}},
	}
	null := &kgo.Record{Topic: "t", Timestamp: at, Value: nil, Key: []byte{0xff}}
	tests := []struct {
		name, format string
		terminal     bool
		record       *kgo.Record
		want         string
	}{
		{"raw_piped", "raw", false, full, "v\x1b<\n"},
		{"raw_terminal", "raw", true, full, `v\x1b<` + "\n"},
		{"offsets", "offsets", true, full, "3:42\t" + `v\x1b<` + "\n"},
		{"template", `%t %p %o %k %s %K %S %T %h\n`, false, full, "t 3 42 k v\x1b< 1 3 1772600767008 a=1,b=\n"},
		{"template_terminal", `%k=%s\t%h` + "\x1b[0m\n", true, control, `\x9bk=v\x1b[2J` + "\t" + `h=\a` + "\x1b[0m\n"},
		{"template_time", `%d\t%%\\`, false, full, "2026-03-04T05:06:07.008Z\t%\\"},
		{"template_null", `%k|%s|%S`, false, null, "\xff||-1"},
		{"lone_percent", `100%`, false, full, "100%"},
		{
			"json", "json", true, full,
			`{"topic":"t","partition":3,"offset":42,"timestamp":"2026-03-04T05:06:07.008Z","timestamp_ms":1772600767008,` +
				`"key":"k","value":"v\u001b<","headers":[{"name":"a","value":"1"},{"name":"b","value":null}]}` + "\n",
		},
		{
			"json_controls", "json", false, &kgo.Record{
				Topic: "t", Timestamp: at, Key: []byte("\x7f"), Value: []byte("£\u009b2J"),
			},
			`{"topic":"t","partition":0,"offset":0,"timestamp":"2026-03-04T05:06:07.008Z","timestamp_ms":1772600767008,` +
				`"key":"\u007f","value":"£\u009b2J","headers":[]}` + "\n",
		},
		{
			"json_bytes_and_null", "json", false, null,
			`{"topic":"t","partition":0,"offset":0,"timestamp":"2026-03-04T05:06:07.008Z","timestamp_ms":1772600767008,` +
				`"key":null,"key_base64":"/w==","value":null,"headers":[]}` + "\n",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f, err := NewFormatter(tt.format, tt.terminal)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tt.want, string(f(nil, &Record{Record: *tt.record}))); diff != "" {
				t.Error(diff)
			}
		})
	}
	for _, bad := range []string{"csv", "%x", `%p\q`} {
		if _, err := NewFormatter(bad, false); err == nil || cli.ExitStatusOf(err) != cli.ExitUsage {
			t.Errorf("%q: got %v, want an error with status %d", bad, err, cli.ExitUsage)
		}
	}
}
