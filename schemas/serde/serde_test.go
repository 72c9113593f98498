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
	{sampleGUID, "", "", ""},
}

func TestSchemaIsNamedByPrefixOrHeader(t *testing.T) {
	for _, want := range framings {
		if id, _, payload := split([]byte(want.data), []byte(want.header)); id != want.id || string(payload) != want.payload {
			t.Errorf("%q: got %q and %q", want, id, payload)
		}
	}
}

func FuzzSplit(f *testing.F) {
	for _, c := range framings {
		f.Add([]byte(c.data), []byte(c.header))
	}
	f.Fuzz(func(t *testing.T, data, header []byte) {
		if _, _, payload := split(data, header); !bytes.HasSuffix(slices.Concat(header, data), payload) {
			t.Errorf("got the payload %q", payload)
		}
	})
}
