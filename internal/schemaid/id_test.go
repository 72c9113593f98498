package schemaid

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
)

const testGUID = "\x01" + "0123456789abcdef"

func TestParsing(t *testing.T) {
	describe := func(id ID, rest []byte, err error) string {
		if err != nil {
			return err.Error()
		}
		return fmt.Sprint(id, " ", string(rest))
	}
	missing, truncated, malformed := ErrMissing.Error(), ErrTruncated.Error(), ErrMalformedHeader.Error()
	for _, c := range []struct{ data, asPrefix, asHeader string }{
		{"\x00\x00\x00\x01\x07rest", "263 rest", "263 rest"},
		{"\x00\x00\x00\x00\x01", "1 ", "1 "},
		{"\x00\x7f\xff\xff\xff", "2147483647 ", "2147483647 "},
		{"\x00\x80\x00\x00\x00", missing, malformed},
		{"\x00\x00\x00\x00\x00", missing, malformed},
		{"\x02\x00\x00\x00\x01", missing, malformed},
		{"\x00\x00\x00\x01", truncated, malformed},
		{"\x00", truncated, malformed},
		{"tea", missing, malformed},
		{"", missing, malformed},
		{testGUID, "30313233-3435-3637-3839-616263646566 ", "30313233-3435-3637-3839-616263646566 "},
		{testGUID + "rest", "30313233-3435-3637-3839-616263646566 rest", "30313233-3435-3637-3839-616263646566 rest"},
		{testGUID[:16], missing, malformed},
		{"\x02" + testGUID[1:], missing, malformed},
	} {
		if got := describe(FromPrefix([]byte(c.data))); got != c.asPrefix {
			t.Errorf("prefix %q: got %q, want %q", c.data, got, c.asPrefix)
		}
		if got := describe(FromHeader([]byte(c.data))); got != c.asHeader {
			t.Errorf("header %q: got %q, want %q", c.data, got, c.asHeader)
		}
	}
}

// FuzzParse also checks that a Collector, with its fast path, agrees with the parsers.
func FuzzParse(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x00\x01x"), []byte(testGUID), true)
	f.Add([]byte("\x00\x00\x00\x00\x01x"), []byte{}, false)
	f.Add([]byte("\x00\x00"), []byte{1}, false)
	f.Fuzz(func(t *testing.T, data, header []byte, hasHeader bool) {
		data = append([]byte{}, data...) // not null
		input, parse, headers := data, FromPrefix, (*Headers)(nil)
		if hasHeader {
			input, parse, headers = header, FromHeader, &Headers{Value: append([]byte{}, header...)}
		}
		id, rest, err := parse(input)
		if used := len(input) - len(rest); err == nil &&
			(!bytes.HasSuffix(input, rest) || id.Number < 0 || used != numberBytes && used != guidBytes) {
			t.Fatalf("got %v and %q", id, rest)
		}
		var c Collector
		c.Reset(false, true)
		c.Add(0, nil, withID(1), nil)
		if hasHeader || !c.Repeats(Value, data) {
			c.Add(1, nil, data, headers)
		}
		if !errors.Is(c.Fault.Err, err) || err == nil && c.Uses[len(c.Uses)-1].ID != id {
			t.Fatalf("parsed %v, %v, but collected %+v", id, err, c)
		}
	})
}
