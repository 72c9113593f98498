package wire

import (
	"testing"
)

func TestScanRequestRejectsMalformedInput(t *testing.T) {
	flexibleMetadata := func(rest ...byte) []byte { return append([]byte{1, 1, 0, 0}, rest...) }
	cases := []struct {
		name    string
		key     int16
		version int16
		body    []byte
	}{
		{"array count exceeds the input", 3, 1, []byte{0, 0, 1, 0, 0, 1, 'a'}},
		{"array count negative", 3, 1, []byte{0xff, 0xff, 0xff, 0xfe}},
		{"compact count of 2^32-1", 3, 9, []byte{0xff, 0xff, 0xff, 0xff, 0x0f}},
		{"tag count of 2^32-1", 3, 9, flexibleMetadata(0xff, 0xff, 0xff, 0xff, 0x0f)},
		{"tag longer than the body", 3, 9, flexibleMetadata(1, 5, 100)},
		{"tag count in an empty ApiVersions", 18, 3, []byte{2, 'a', 2, 'b', 0x80, 0x80, 0x80, 0x80, 0x01}},
		{"overlong varint", 3, 9, []byte{0x80, 0x80, 0x80, 0x80, 0x80, 0x01}},
		{"string length negative", 17, 0, []byte{0xff, 0xfe}},
		{"compact string of 32,768 bytes", 10, 3, append([]byte{0x81, 0x80, 0x02}, make([]byte, 1<<15+2)...)},
		{"struct marker below -1", 75, 0, []byte{1, 0, 0, 0, 1, 0x80, 1, 0, 0, 0, 0, 0, 0}},
		{"no schema", 99, 0, nil},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			if _, err := ScanRequest(c.key, c.version, c.body); err == nil {
				t.Error("accepted")
			}
		})
	}
}

func TestScanRequestLimitsDecodedSize(t *testing.T) {
	// 8 MiB of the smallest elements: empty topic names of two bytes.
	body := make([]byte, 8<<20)
	body[1] = 0x3f
	body[2], body[3] = 0xff, 0x00
	if _, err := ScanRequest(3, 1, body); err == nil {
		t.Error("a Metadata request for four million topics was accepted")
	}
}
