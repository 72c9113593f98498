package recordio

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/text/encoding/unicode"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// readRecords returns each record of in as LINE:KEY=VALUE, and the text on standard error.
func readRecords(f inputFlags, in string, message ...string) (records []string, warnings string, err error) {
	var stderr bytes.Buffer
	a := &cli.App{Proc: cli.Process{In: strings.NewReader(in), Err: &stderr}}
	err = f.eachRecord(a, message, func(r *kgo.Record, line Line) error {
		records = append(records, fmt.Sprintf("%d:%s=%s", line, r.Key, r.Value))
		return nil
	})
	return records, stderr.String(), err
}

func TestSavedFilesGiveTheSameRecords(t *testing.T) {
	utf16 := func(order unicode.Endianness) func(string) string {
		return func(s string) string {
			s, _ = unicode.UTF16(order, unicode.UseBOM).NewEncoder().String(strings.ReplaceAll(s, "\n", "\r\n"))
			return s
		}
	}
	for name, save := range map[string]func(string) string{
		"clean":            func(s string) string { return s },
		"byte order mark":  func(s string) string { return "\ufeff" + s },
		"CRLF":             func(s string) string { return strings.ReplaceAll(s, "\n", "\r\n") },
		"no last newline":  func(s string) string { return strings.TrimSuffix(s, "\n") },
		"blank last lines": func(s string) string { return s + "\n\r\n" },
		"UTF-16LE":         utf16(unicode.LittleEndian),
		"UTF-16BE":         utf16(unicode.BigEndian),
	} {
		for _, tt := range []struct {
			flags inputFlags
			in    string
			want  []string
		}{
			{inputFlags{}, "\né\n\n \n😀\n", []string{"1:=", "2:=é", "3:=", "4:= ", "5:=😀"}},
			{inputFlags{keyDelim: "\t"}, "a\té\n \n\t\n", []string{"1:a=é", "3:="}},
			{inputFlags{format: "json"}, `{"key":"a","value":"é"}` + "\n\n" + `{"value":"b"}` + "\n", []string{"1:a=é", "3:=b"}},
		} {
			tt.flags.maxRecordBytes = 100
			got, warnings, err := readRecords(tt.flags, save(tt.in))
			if err != nil || !slices.Equal(got, tt.want) || strings.Contains(warnings, "not UTF-8") {
				t.Errorf("%s, %q: got %q, %v, %q; want %q", name, tt.in, got, err, warnings, tt.want)
			}
		}
	}
}

func TestBinaryInputIsNeverSilentlyAltered(t *testing.T) {
	for _, tt := range []struct{ in, want, report string }{
		{"a\ncaf\xe9\n", "1:=a 2:=caf\xe9", "line 2 is not UTF-8"},
		{"a\x00\r\x00\n\x00", "1:=a\x00\r\x00 2:=\x00", "line 1 is not UTF-8"}, // UTF-16 without a mark
		{"\xff\xd8\xff\n", "1:=\xff\xd8\xff", "line 1 is not UTF-8"},
		{"a\rb\r", "1:=a\rb", "line 1 contains a CR"},
		{"\xff\xfea\x00", "1:=a", "from UTF-16"},
		{"\xff\xfea\x00\n\x00\x00\xd8a\x00", "1:=a", "line 2: the input starts with"},
	} {
		got, warnings, err := readRecords(inputFlags{maxRecordBytes: 100}, tt.in)
		if strings.Join(got, " ") != tt.want || !strings.Contains(fmt.Sprint(warnings, err), tt.report) {
			t.Errorf("%q: got %q, %q, %v", tt.in, got, warnings, err)
		}
		got, warnings, err = readRecords(inputFlags{maxRecordBytes: 100, whole: true}, tt.in)
		if !slices.Equal(got, []string{"0:=" + tt.in}) || warnings != "" || err != nil {
			t.Errorf("%q with --whole: got %q, %q, %v", tt.in, got, warnings, err)
		}
	}
}

func TestShortFirstLineIsSentBeforeMoreInputArrives(t *testing.T) {
	in, out := io.Pipe()
	go io.WriteString(out, "a\n")
	f := inputFlags{maxRecordBytes: 100}
	err := f.eachRecord(&cli.App{Proc: cli.Process{In: in}}, nil, func(*kgo.Record, Line) error { return out.Close() })
	if err != nil {
		t.Error(err)
	}
}

func TestDashMeansStandardInput(t *testing.T) {
	byArgument, _, _ := readRecords(inputFlags{maxRecordBytes: 8}, "a\n-\n", "-")
	byFlag, _, _ := readRecords(inputFlags{maxRecordBytes: 8, file: "-"}, "a\n-\n")
	if want := []string{"1:=a", "2:=-"}; !slices.Equal(byArgument, want) || !slices.Equal(byFlag, want) {
		t.Errorf("got %q and %q, want %q", byArgument, byFlag, want)
	}
}

func TestOversizedInputIsRejected(t *testing.T) {
	for _, tt := range []struct {
		in, want string
		whole    bool
	}{
		{"12345678", "", true},
		{"12345678\n1", "", false},
		{"123456789", "an input record exceeds the limit of 8 B", true},
		{"1\n123456789\n", "line 2: an input record exceeds the limit of 8 B", false},
	} {
		_, _, err := readRecords(inputFlags{maxRecordBytes: 8, whole: tt.whole}, tt.in)
		if cli.ErrorText(err) != tt.want || err != nil && cli.ExitStatusOf(err) != cli.ExitUsage {
			t.Errorf("%q: got %v, want %q", tt.in, err, tt.want)
		}
	}
}
