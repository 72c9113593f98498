package kafka

import (
	"testing"
)

func TestSaturatingAdd(t *testing.T) {
	const most = int64(^uint64(0) >> 1)
	for _, tt := range []struct{ offset, by, want int64 }{{5, 3, 8}, {5, -7, -2}, {5, most, most}, {most, most, most}, {0, -most - 1, -most - 1}} {
		if got := saturatingAdd(tt.offset, tt.by); got != tt.want {
			t.Errorf("%d by %d: got %d, want %d", tt.offset, tt.by, got, tt.want)
		}
	}
}
