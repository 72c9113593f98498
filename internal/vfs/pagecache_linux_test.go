package vfs

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestContainsRequiresEveryPage(t *testing.T) {
	const written, size = 100_000, 64 << 20 // the rest is a hole, which is not cached until it is read
	file, err := OS{}.OpenFile(filepath.Join(t.TempDir(), "f"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	_, err = file.WriteAt(make([]byte, written), 0)
	if err := errors.Join(err, file.Truncate(size)); err != nil {
		t.Fatal(err)
	}
	f, _ := file.(*osFile)
	for _, tt := range []struct {
		off, n int64
		want   bool
	}{{0, written, true}, {4095, 2, true}, {written - 1, 1, true}, {1, size - 1, false}, {size / 2, 1, false}} {
		if got, resident := f.Contains(tt.off, tt.n), f.isResident(tt.off, tt.n); got != tt.want || resident != tt.want {
			t.Errorf("%d bytes at %d: Contains = %v, isResident = %v; want %v", tt.n, tt.off, got, resident, tt.want)
		}
	}
}
