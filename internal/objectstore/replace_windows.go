package objectstore

import "errors"

func replaceFile(_, _ string, _ []byte) error {
	return errors.New("backups to a directory are not supported on Windows: use S3")
}
