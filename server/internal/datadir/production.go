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

// IsProduction reports whether MarkProduction has marked the directory.
func IsProduction(dataDir string) bool {
	_, err := os.Lstat(productionPath(dataDir))
	return err == nil
}

// MarkProduction durably records that the directory is used outside development mode.
func MarkProduction(dataDir string) error {
	if IsProduction(dataDir) {
		return nil
	}
	const text = "While this file exists, Felix does not start here in development mode.\n"
	return WriteFile(productionPath(dataDir), []byte(text), 0o600)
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
	return fmt.Errorf("the data in %s was used outside development mode, or was restored or repaired from an unknown "+
		"source. Development mode would serve it without authentication: start the node with its configuration (see "+
		"docs/guides/production.md), or use an empty directory. If the data needs no protection, delete %s",
		dataDir, path)
}
