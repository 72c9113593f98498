//go:build unix

package objectstore

import "github.com/google/renameio/v2"

func replaceFile(dir, file string, data []byte) error {
	return renameio.WriteFile(file, data, 0o600, renameio.WithTempDir(dir))
}
