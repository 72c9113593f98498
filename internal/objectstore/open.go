package objectstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
)

// MaxObjectBytes limits the size of an object that Get returns.
const MaxObjectBytes = 2 << 30

// Store holds named objects. Names are slash-separated paths. It must be safe for concurrent use.
type Store interface {
	// Put stores an object atomically and durably.
	Put(ctx context.Context, name string, data []byte) error
	// Get returns an error that matches fs.ErrNotExist if there is no such object.
	Get(ctx context.Context, name string) ([]byte, error)
	// List returns the size of each object below dir, which ends with a slash.
	List(ctx context.Context, dir string) (map[string]int64, error)
	Delete(ctx context.Context, name string) error
}

// Help describes the arguments of Open, for the help text of commands.
const Help = `LOCATION is a directory or s3://BUCKET/PREFIX. S3 uses AWS_ENDPOINT_URL, AWS_REGION, AWS_ACCESS_KEY_ID,
AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN. Without a key, it uses ~/.aws/credentials or the IAM role.`

// Open returns the store at location, without accessing it. environ holds NAME=value pairs.
func Open(location string, environ []string) (Store, error) {
	if rest, ok := strings.CutPrefix(location, "s3://"); ok {
		return openS3(rest, environ)
	}
	if location == "" || strings.Contains(location, "://") {
		return nil, errors.New("the backup location must be a directory or s3://BUCKET/PREFIX")
	}
	return &directory{root: location}, nil
}

func readObject(r io.Reader, size int64) ([]byte, error) {
	if size < 0 || size > MaxObjectBytes {
		return nil, fmt.Errorf("invalid object size %d", size)
	}
	b := make([]byte, size)
	_, err := io.ReadFull(r, b)
	return b, err
}
