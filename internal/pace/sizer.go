package pace

import "time"

const (
	// InitialBytes is the first size of a Sizer. It takes a second at 2 Mbit/s.
	InitialBytes = 256 << 10
	minBytes     = 64 << 10
	// maxGrowth limits the trust in one measurement, because a link can pass a short burst faster than its rate.
	maxGrowth = 8
)

// Sizer chooses how many bytes to transfer at once, so that a transfer takes about Target. It starts small, and reaches
// Max within a few transfers on a fast link. It is not safe for concurrent use.
type Sizer struct {
	Target time.Duration
	Max    int64
	size   int64
}

// Size returns the bytes for the next transfer.
func (s *Sizer) Size() int64 {
	if s.size == 0 {
		return min(InitialBytes, s.Max)
	}
	return s.size
}

// Observe adapts the size to a completed transfer.
func (s *Sizer) Observe(bytes int64, took time.Duration) {
	took = max(took, s.Target/maxGrowth)
	size := int64(float64(bytes) * float64(s.Target) / float64(took))
	if took <= s.Target {
		size = max(size, s.Size()) // there may have been little to transfer
	}
	s.size = min(max(size, minBytes), s.Max)
}
