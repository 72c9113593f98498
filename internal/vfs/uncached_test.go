//go:build !windows

package vfs

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
)

func TestUncachedReadsNeedNoAlignment(t *testing.T) {
	name, data := filepath.Join(t.TempDir(), "f"), bytes.Repeat([]byte("0123456"), 50_000)
	if err := os.WriteFile(name, data, 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := OpenUncached(OS{}, name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for _, off := range []int{0, 48, DirectAlignment, len(data) - 5, len(data), 2 * len(data)} {
		for _, size := range []int{1, 5, DirectAlignment, directReadBytes + 1, len(data)} {
			got, want := make([]byte, size), data[min(off, len(data)):min(off+size, len(data))]
			n, err := f.ReadAt(got, int64(off))
			if !bytes.Equal(got[:n], want) || errors.Is(err, io.EOF) != (n < size) {
				t.Errorf("%d bytes at %d: got %d, want %d, error %v", size, off, n, len(want), err)
			}
		}
	}
}
