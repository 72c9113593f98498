package pace

import (
	"testing"
	"time"
)

func TestSizerFollowsLink(t *testing.T) {
	s := Sizer{Target: 2 * time.Second, Max: 50_000_000}
	for _, tt := range []struct{ bytesPerSecond, transfers, want int64 }{
		{250_000, 1, 500_000}, {1e9, 3, s.Max}, {250_000, 1, 500_000}, {1000, 1, minBytes},
	} {
		for range tt.transfers {
			s.Observe(s.Size(), time.Duration(s.Size()*int64(time.Second)/tt.bytesPerSecond))
		}
		s.Observe(100, 0) // an empty response
		if got := s.Size(); got != tt.want {
			t.Errorf("at %d bytes per second: got %d, want %d", tt.bytesPerSecond, got, tt.want)
		}
	}
}
