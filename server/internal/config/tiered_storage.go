package config

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/felixlog/felix/internal/objectstore"
)

// TieredStorageConfig configures the object store that holds the older records of tiered topics.
type TieredStorageConfig struct {
	URL                 string // "" if there is no store
	CacheBytes          int64
	UploadBytesPerSec   int64 // 0 unlimited
	DownloadBytesPerSec int64 // 0 unlimited
}

// OpenStore returns the configured store without accessing it, or nil if URL is empty.
func (t *TieredStorageConfig) OpenStore() (objectstore.Store, error) {
	if t.URL == "" {
		return nil, nil
	}
	store, err := objectstore.Open(t.URL)
	if err != nil {
		return nil, fmt.Errorf("tiered_storage.url: %w", err)
	}
	return store, nil
}

// Location returns the store's URL in a normal form, with any endpoint. It has no credentials, and is empty if URL is.
func (t *TieredStorageConfig) Location() string { return objectstore.Location(t.URL) }

// validate does not quote the URL in errors, because a mistaken one can contain credentials.
func (t *TieredStorageConfig) validate(dataDir string) error {
	if t.URL == "" {
		return nil
	}
	if !strings.HasPrefix(t.URL, "s3://") && !strings.HasPrefix(t.URL, "file://") {
		return errors.New("tiered_storage.url must have the form s3://BUCKET/PREFIX or file:///DIR")
	}
	// The node treats the contents of the shards directory as replicas, which it may delete.
	if dir, ok := objectstore.Directory(t.URL); ok && isWithin(dir, filepath.Join(dataDir, "shards")) {
		return errors.New("tiered_storage.url must be outside the shards directory of data_dir")
	}
	_, err := t.OpenStore()
	return err
}

// isWithin reports whether path is dir or is below it. It does not follow symbolic links.
func isWithin(path, dir string) bool {
	path, pathErr := filepath.Abs(path)
	dir, dirErr := filepath.Abs(dir)
	rel, relErr := filepath.Rel(dir, path)
	return errors.Join(pathErr, dirErr, relErr) == nil && filepath.IsLocal(rel)
}
