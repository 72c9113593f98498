package objectstore

import "errors"

func createPending(string) (pendingFile, error) {
	return nil, errors.New("writing to a directory is not supported on Windows: use S3")
}
