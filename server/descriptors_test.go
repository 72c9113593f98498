package server

import "testing"

func TestDivideDescriptors(t *testing.T) {
	for _, c := range []struct {
		total, files, connections int
		nativeTCP                 bool
		want                      descriptorLimits
	}{
		{minDescriptors, 1 << 20, 0, false, descriptorLimits{64, 4, 16, 0, 2, 0}},
		{1024, 0, 10_000, false, descriptorLimits{256, 32, 512, 0, 8, 0}},
		{1024, 0, 10_000, true, descriptorLimits{256, 32, 448, 64, 8, 0}},
		{1024, 100, 50, false, descriptorLimits{100, 32, 50, 0, 8, 0}},
		{65_536, 0, 10_000, false, descriptorLimits{16_384, 1024, 10_000, 0, 512, 0}},
		{65_536, 0, 10_000, true, descriptorLimits{16_384, 1024, 10_000, 26_864, 512, 0}},
	} {
		if got := divideDescriptors(c.total, c.files, c.connections, c.nativeTCP, false); got != c.want {
			t.Errorf("divideDescriptors(%d, %d, %d) = %+v, want %+v", c.total, c.files, c.connections, got, c.want)
		}
	}
	want := descriptorLimits{256, 32, 392, 56, 8, 64}
	if got := divideDescriptors(1024, 0, 10_000, true, true); got != want {
		t.Errorf("with the HTTP API: got %+v, want %+v", got, want)
	}
}
