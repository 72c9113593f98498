package serde

import (
	"bytes"
	"slices"
	"testing"
)

const sampleGUID = "\x010123456789abcdef"

var framings = []struct{ data, header, id, payload string }{
	{"text", "", "", ""},
	{"\x00\x00\x00\x00\x00\x00\x00\x07", "", "", ""},
	{"\x00\x00\x00\x01\x00v", "", "256", "v"},
	{"v", "\x00\x00\x00\x00\x07", "7", "v"},
	{"v", sampleGUID + "\x00", "30313233-3435-3637-3839-616263646566", "\x00v"},
	{sampleGUID + "v", "", "30313233-3435-3637-3839-616263646566", "v"},
	{"\x00\x00\x00\x00\x01v", "x", "", ""},
}

func TestSchemaIsNamedByPrefixOrHeader(t *testing.T) {
	for _, want := range framings {
		got, _ := Split(Value, []byte(want.data), append([]byte(nil), want.header...))
		if got.ID != want.id || string(got.Payload) != want.payload {
			t.Errorf("%q: got %q and %q", want, got.ID, got.Payload)
		}
	}
}

func TestTombstoneHasNoSchemaDespiteItsHeader(t *testing.T) {
	if got, found := Split(Value, nil, []byte(sampleGUID)); found {
		t.Errorf("got %q", got.ID)
	}
}

func FuzzSplit(f *testing.F) {
	for _, c := range framings {
		f.Add([]byte(c.data), []byte(c.header))
	}
	f.Fuzz(func(t *testing.T, data, header []byte) {
		if got, _ := Split(Value, data, header); !bytes.HasSuffix(slices.Concat(header, data), got.Payload) {
			t.Errorf("got the payload %q", got.Payload)
		}
	})
}
