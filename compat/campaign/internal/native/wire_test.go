package native

import (
	"bytes"
	"fmt"
	"testing"
)

// The examples are from docs/reference/native-protocol.md.
func TestFramesMatchProtocolExamples(t *testing.T) {
	got := fmt.Sprintf("%x", publishRequest{
		request: 7, stream: "demo", key: []byte("k7"), idempotent: true, producer: 0x1122334455667788, sequence: 3,
		payloads: [][]byte{[]byte("hello")},
	}.appendTo(nil))
	// The tenant and namespace differ from the example, because this client hard-codes them.
	want := "464c583100010149" + "00000042" + "0000000000000007" + "02" + "1122334455667788" + "0000000000000003" + "00026b37" +
		"000764656661756c74" + "000764656661756c74" + "000464656d6f" + "00000001" + "00000005" + "68656c6c6f"
	if got != want {
		t.Errorf("publish\n got %s\nwant %s", got, want)
	}
	a, err := parseAck(0x0610, []byte("\x01\x00\x00\x00\x00\x00\x00\x00\x09\x00\x0cshard moving\x00\x05\x01\x00\x06moving\x00\x00\x00\x00\x00\x00\x00\x32"))
	if err != nil || a.request != 9 || a.err == nil || a.err.Error() != "shard_unavailable (retry): shard moving moving" {
		t.Errorf("ack %+v, %v", a, err)
	}
	a, err = parseAck(0x1090, []byte("\x00\x00\x00\x00\x00\x00\x00\x00\x07\x00\x00\x00\x02b2\x00\x0d10.0.0.5:5000\x00\x00\x00\x00\x00\x00\x00\x09\x00\x00\x00\x00\x00\x00\x00\x2a"))
	if err != nil || a.request != 7 || a.err != nil || a.offset != 42 {
		t.Errorf("ack %+v, %v", a, err)
	}
	e, err := parseEvents(0x0824,
		[]byte("\x00\x00\x00\x00\x00\x00\x00\x29\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x02\x00\x00\x00\x01a\x00\x00\x00\x02bc"))
	if err != nil || e.base != 41 || e.skipped != 1 || string(bytes.Join(e.values, []byte("|"))) != "a|bc" {
		t.Errorf("events %+v, %v", e, err)
	}
	for name, parse := range map[string]func() error{
		"short-ack":   func() error { _, err := parseAck(0x0010, make([]byte, 10)); return err },
		"long-ack":    func() error { _, err := parseAck(0x0010, make([]byte, 12)); return err },
		"other-flags": func() error { _, err := parseEvents(0x4004, make([]byte, 4)); return err },
		"false-count": func() error { _, err := parseEvents(0x0004, []byte{0xFF, 0xFF, 0xFF, 0xFF}); return err },
		"false-length": func() error {
			_,
				err := parseEvents(0x0004, []byte{0, 0, 0, 1, 0xFF, 0xFF, 0xFF, 0xFF, 1})
			return err
		},
		"trailing-byte": func() error { _, err := parseEvents(0x0004, make([]byte, 5)); return err },
	} {
		if parse() == nil {
			t.Errorf("%s: parsed without error", name)
		}
	}
}
