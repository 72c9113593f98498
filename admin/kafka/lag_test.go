package kafka

import (
	"testing"
)

func TestFormatRanges(t *testing.T) {
	for _, tt := range []struct {
		in   []int32
		want string
	}{{nil, ""}, {[]int32{3}, "3"}, {[]int32{0, 1}, "0-1"}, {[]int32{0, 1, 2, 5, 7, 8}, "0-2,5,7-8"}} {
		if got := FormatRanges(tt.in); got != tt.want {
			t.Errorf("%v: got %q, want %q", tt.in, got, tt.want)
		}
	}
}
