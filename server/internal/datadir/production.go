package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// productionPath returns the file whose presence marks a directory that was used outside development mode.
func productionPath(dataDir string) string { return filepath.Join(dataDir, "production") }

// MarkProduction durably records that the directory is used outside development mode.
func MarkProduction(dataDir string) error {
	path := productionPath(dataDir)
	if _, err := os.Lstat(path); err == nil {
		return nil
	}
	return WriteFile(path, []byte("While this file exists, Felix does not start here in development mode.\n"), 0o600)
}

// CheckDevelopment returns an error if the directory was ever used outside development mode. A node that has lost its
// configuration would otherwise serve that data without authentication.
func CheckDevelopment(dataDir string) error {
	path := productionPath(dataDir)
	switch _, err := os.Lstat(path); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("data directory: %w", err)
	}
	return fmt.Errorf("data directory %s, or the source of its backup, was used outside development mode, which "+
		"would serve its records without authentication: start the node with its configuration (see "+
		"docs/guides/production.md), or use an empty directory. If the data needs no protection, delete %s",
		dataDir, path)
}
