package wire

import (
	"math"
	"testing"
)

// TestFlags compares every flag combination with an explicit list of the valid ones.
func TestFlags(t *testing.T) {
	legal := map[Layout]map[Flags]bool{
		LayoutJSON:       {0: true},
		LayoutPublish:    {0x0001: true, 0x0041: true, 0x0009: true, 0x0049: true, 0x0109: true, 0x0149: true},
		LayoutPublishAck: {},
		LayoutEvents:     {},
		LayoutMessage:    {0x8000: true},
	}
	for _, f := range []Flags{0x8001, 0x8009, 0x8109} {
		legal[LayoutPublish][f] = true
	}
	for _, owner := range []Flags{0, 0x0080} {
		for _, parts := range []Flags{0, 0x0200, 0x0600, 0x1000} {
			legal[LayoutPublishAck][0x0010|owner|parts] = true
		}
	}
	for _, base := range []Flags{0x0002, 0x0004} {
		for _, offsets := range []Flags{0, 0x0020, 0x0820} {
			for _, more := range []Flags{0, 0x2000, 0x4000, 0x6000} {
				legal[LayoutEvents][base|offsets|more] = true
				legal[LayoutEvents][base|offsets|more|0x8000] = true
			}
		}
	}
	for f := range Flags(math.MaxUint16) {
		layout, ok := f.Layout()
		if ok != legal[layout][f] {
			t.Fatalf("%v: layout %d, legal %v", f, layout, ok)
		}
		if ok {
			delete(legal[layout], f)
		}
	}
	for layout, left := range legal {
		if len(left) != 0 {
			t.Errorf("layout %d: valid flags rejected: %v", layout, left)
		}
	}
	if s := Flags(0x0a41).String(); s != "0x0a41" {
		t.Errorf("written as %s", s)
	}
}
