package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/felixlog/felix/internal/vfs"
)

// identityVersion is the only supported format version of meta/node.json.
const identityVersion = 1

// ErrLaterFormat means that a newer release wrote meta/node.json, so a repair must not remove it.
var ErrLaterFormat = errors.New("needs a newer release")

// identity is the content of meta/node.json, which names the node that owns the data directory.
type identity struct {
	Version int    `json:"version"`
	NodeID  string `json:"node_id"`
	Membership
}

func identityPath(dataDir string) string { return filepath.Join(dataDir, "meta", "node.json") }

// CheckOwner returns an error if the data directory belongs to another node. fresh reports that it has no owner yet.
// The caller then calls Claim once it is serving, which keeps that fsync from delaying the first clients.
func CheckOwner(dataDir, nodeID string) (fresh bool, err error) {
	path := identityPath(dataDir)
	id, err := readIdentity(path)
	if err != nil || id.NodeID == "" {
		return err == nil, err
	}
	if id.NodeID != nodeID {
		return false, fmt.Errorf("data directory %s belongs to node %q, not %q: set --node-id or --data-dir", dataDir,
			id.NodeID, nodeID)
	}
	return false, nil
}

// Owner returns the ID of the node that owns the data directory, or "" if none is recorded.
func Owner(dataDir string) (string, error) {
	id, err := readIdentity(identityPath(dataDir))
	return id.NodeID, err
}

// readIdentity returns the zero identity if the file does not exist.
func readIdentity(path string) (id identity, err error) {
	text, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return id, nil
	case err != nil:
		return id, fmt.Errorf("data directory: %w", err)
	}
	switch err := json.Unmarshal(text, &id); {
	case id.Version > identityVersion: // even if another field has a new type
		return identity{}, fmt.Errorf("%s has format version %d, which %w", path, id.Version, ErrLaterFormat)
	case err != nil:
		return identity{}, fmt.Errorf("%s: %w", path, err)
	case id.Version != identityVersion:
		return identity{}, fmt.Errorf("%s has format version %d, but this release supports only version %d", path,
			id.Version, identityVersion)
	case id.NodeID == "":
		return identity{}, fmt.Errorf("%s has no node ID", path)
	}
	return id, nil
}

// Claim durably records nodeID as the owner of the data directory.
func Claim(dataDir, nodeID string, m Membership) error {
	text, err := json.Marshal(identity{Version: identityVersion, NodeID: nodeID, Membership: m})
	if err != nil {
		return err
	}
	path := identityPath(dataDir)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("data directory: %w", err)
	}
	if err := WriteFile(path, append(text, '\n'), 0o600); err != nil {
		return err
	}
	return vfs.OS{}.SyncDir(dataDir)
}
