package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// duplicatePath returns the file that marks a directory whose node ID another process was using. It holds that ID.
func duplicatePath(dataDir string) string { return filepath.Join(dataDir, "duplicate") }

// MarkDuplicate durably records that another process was running as nodeID. Without the mark, a service manager would
// restart this node until it finds the original stopped for a moment, and takes its place.
func MarkDuplicate(dataDir, nodeID string) error {
	return WriteFile(duplicatePath(dataDir), []byte(nodeID+"\n"), 0o600)
}

// CheckDuplicate returns an error if MarkDuplicate has marked the directory for nodeID.
func CheckDuplicate(dataDir, nodeID string) error {
	path := duplicatePath(dataDir)
	switch marked, err := os.ReadFile(path); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("data directory: %w", err)
	case strings.TrimSpace(string(marked)) != nodeID:
		return nil
	}
	return fmt.Errorf("data directory %s is refused, because it was started while another %s was running. "+
		"A new node needs its own ID and an empty directory. A copy of a cluster needs its own controllers and its "+
		"own Postgres database. Once it has them, or the other node is gone for good, delete %s",
		dataDir, nodeID, path)
}
