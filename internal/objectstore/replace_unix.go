//go:build unix

package objectstore

import (
	"path/filepath"

	"github.com/google/renameio/v2"
)

// createPending creates a temporary file beside file. Its name starts with a dot.
func createPending(file string) (pendingFile, error) {
	return renameio.NewPendingFile(file, renameio.WithPermissions(0o600), renameio.WithTempDir(filepath.Dir(file)))
}
