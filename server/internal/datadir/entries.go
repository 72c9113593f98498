package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/felixlog/felix/controller/raftstore"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/redo"
)

// OwnEntries lists the names that Felix has created in the subdirectory shards, journal, raft or meta, which may be
// missing. Each may be a volume, on which other programs create entries like lost+found, .snapshot or .DS_Store.
func OwnEntries(dataDir, subdirectory string) (names []string, _ error) {
	entries, err := os.ReadDir(filepath.Join(dataDir, subdirectory))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		if isOwnName(subdirectory, e.Name()) {
			names = append(names, e.Name())
		}
	}
	return names, nil
}

// HasEntries reports whether OwnEntries finds any.
func HasEntries(dataDir, subdirectory string) (bool, error) {
	names, err := OwnEntries(dataDir, subdirectory)
	return len(names) > 0, err
}

func isOwnName(subdirectory, name string) bool {
	switch subdirectory {
	case "shards":
		_, err := ids.ParseTopicID(name)
		return err == nil || log.IsRemoved(name) || strings.HasPrefix(name, "catalog") || redo.IsOwnName(name)
	case "journal":
		return strings.Contains(name, ".journal")
	case "raft":
		return raftstore.IsOwnName(name)
	default:
		return strings.HasPrefix(name, "node.json")
	}
}
