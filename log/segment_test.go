package log

import (
	"errors"
	"testing"
)

func TestSegmentHeader(t *testing.T) {
	for _, h := range []segmentHeader{
		{base: 0, created: 5}, {base: 1 << 40, created: 1 << 50}, {
			base: 10, created: 1, compacted: true, end: 30, cleanEnd: 20,
		},
	} {
		b := appendSegmentHeader(nil, h)
		if len(b) != segmentHeaderBytes {
			t.Fatalf("%d bytes", len(b))
		}
		got, _, err := parseSegmentHeader(b)
		if err != nil || got != h {
			t.Errorf("%+v, %v; want %+v", got, err, h)
		}
		for at := range b {
			bad := append([]byte(nil), b...)
			bad[at] ^= 4
			if _, _, err := parseSegmentHeader(bad); err == nil {
				t.Errorf("flip at byte %d was not detected", at)
			}
		}
	}
	if _, _, err := parseSegmentHeader(make([]byte, 100)); !errors.Is(err, errBlankHeader) {
		t.Errorf("zeroed header: %v", err)
	}
	if _, _, err := parseSegmentHeader(nil); !errors.Is(err, errBlankHeader) {
		t.Errorf("empty file: %v", err)
	}
	if off, ok := parseOffsetName("00000000000000000042.log", segmentSuffix); !ok || off != 42 {
		t.Error(off, ok)
	}
	for _, name := range []string{"42.log", "0000000000000000004x.log", "-0000000000000000042.log", "00000000000000000042.index", "99999999999999999999.log"} {
		if _, ok := parseOffsetName(name, segmentSuffix); ok {
			t.Errorf("%q was accepted as a segment name", name)
		}
	}
}
