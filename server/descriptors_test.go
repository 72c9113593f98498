package server

import "testing"

func TestDivideDescriptors(t *testing.T) {
	for _, c := range []struct {
		total, files, connections int
		want                      descriptorLimits
	}{
		{minDescriptors, 1 << 20, 0, descriptorLimits{64, 4, 20}},
		{1024, 0, 10_000, descriptorLimits{256, 32, 544}},
		{1024, 100, 50, descriptorLimits{100, 32, 50}},
		{65_536, 0, 10_000, descriptorLimits{4096, 1024, 10_000}},
	} {
		if got := divideDescriptors(c.total, c.files, c.connections); got != c.want {
			t.Errorf("divideDescriptors(%d, %d, %d) = %+v, want %+v", c.total, c.files, c.connections, got, c.want)
		}
	}
}
