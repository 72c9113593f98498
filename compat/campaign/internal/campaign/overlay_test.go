package campaign

import (
	"errors"
	"go/build"
	"testing"
)

func TestOverlayAddsNoPackageToTheModule(t *testing.T) {
	dir := t.TempDir()
	edit := Edit{File: "internal/version/version.go", Old: "package version\n", New: "package edited\n"}
	if _, err := WriteOverlay(dir, edit); err != nil {
		t.Fatal(err)
	}
	pkg, err := build.ImportDir(dir, 0)
	if _, ok := errors.AsType[*build.NoGoError](err); !ok {
		t.Errorf("got the Go files %v and the error %v, want no Go files", pkg.GoFiles, err)
	}
}
