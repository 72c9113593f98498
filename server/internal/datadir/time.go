package datadir

import (
	"os"
	"path/filepath"
	"strings"
	"time"
)

func timePath(dataDir string) string { return filepath.Join(dataDir, "time") }

// StoreTime records a time that has certainly passed, for the node's next run.
func StoreTime(dataDir string, passed time.Time) error {
	return WriteFile(timePath(dataDir), []byte(passed.UTC().Format(time.RFC3339Nano)+"\n"), 0o600)
}

// LoadTime returns the time of the last StoreTime. The node can run without it, so a damaged file counts as missing.
func LoadTime(dataDir string) (passed time.Time, ok bool) {
	text, err := os.ReadFile(timePath(dataDir))
	if err != nil {
		return time.Time{}, false
	}
	passed, err = time.Parse(time.RFC3339Nano, strings.TrimSpace(string(text)))
	return passed, err == nil
}
