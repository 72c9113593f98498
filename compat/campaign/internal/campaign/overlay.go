package campaign

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/felixlog/felix/compat/harness"
)

// Edit replaces the only occurrence of Old in File, which is relative to the repository's root.
type Edit struct{ File, Old, New string }

// WriteOverlay writes edited copies of the server's files to dir, and returns the argument for the go command's -overlay.
func WriteOverlay(dir string, edits ...Edit) (string, error) {
	copies := map[string]string{}
	for i, e := range edits {
		original := filepath.Join(harness.ModuleDir(), "..", e.File)
		source, err := os.ReadFile(cmp.Or(copies[original], original))
		if err != nil {
			return "", err
		}
		if n := bytes.Count(source, []byte(e.Old)); n != 1 {
			return "", fmt.Errorf("%s contains %q %d times, want once", e.File, e.Old, n)
		}
		// The underscore hides the copy from go mod tidy and go vet, since dir can be inside this module.
		copies[original] = filepath.Join(dir, fmt.Sprintf("_edited-%d.go", i))
		if err := os.WriteFile(copies[original], bytes.Replace(source, []byte(e.Old), []byte(e.New), 1), 0o600); err != nil {
			return "", err
		}
	}
	overlay := filepath.Join(dir, "overlay.json")
	mapping, err := json.Marshal(map[string]any{"Replace": copies})
	return overlay, errors.Join(err, os.WriteFile(overlay, mapping, 0o600))
}

// BuildServer builds the server with edits in dir, which must be absolute, and returns the path of the binary.
func BuildServer(ctx context.Context, dir string, edits ...Edit) (string, error) {
	overlay, err := WriteOverlay(dir, edits...)
	if err != nil {
		return "", err
	}
	server := filepath.Join(dir, "felix")
	build := exec.CommandContext(ctx, "go", "build", "-trimpath", "-overlay", overlay, "-o", server, "./cmd/felix")
	build.Dir, build.Env = filepath.Dir(harness.ModuleDir()), append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build: %w: %s", err, out)
	}
	return server, nil
}
