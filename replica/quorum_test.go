package replica

import (
	"testing"

	"github.com/felixlog/felix/internal/ids"
)

func TestCommittedOffset(t *testing.T) {
	set := func(match ...ids.Offset) []progress {
		var out []progress
		for i, h := range match {
			out = append(out, progress{broker: ids.BrokerID(i), match: h})
		}
		return out
	}
	tests := []struct {
		name   string
		set    []progress
		quorum int
		want   ids.Offset
	}{
		{"one_of_one", set(7), 1, 7},
		{"two_of_three", set(9, 5, 7), 2, 7},
		{"three_of_three", set(9, 5, 7), 3, 5},
		{"three_of_five", set(1, 9, 9, 4, 3), 3, 4},
		{"equal_positions", set(4, 4, 4), 2, 4},
		{"set_too_small", set(4), 2, 0},
		{"empty_set", nil, 1, 0},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			if got := committedOffset(tc.set, tc.quorum); got != tc.want {
				t.Errorf("committedOffset = %d, want %d", got, tc.want)
			}
		})
	}
}
