package objectstore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// maxAttempts limits the tries of a request that can be repeated. The pauses between them total less than a second.
const maxAttempts = 3

// bucket stores objects below a prefix of an S3 bucket.
type bucket struct {
	client       *minio.Client
	name, prefix string
}

func openS3(location string, environ []string) (Store, error) {
	env := parseEnviron(environ)
	u, err := url.Parse(cmp.Or(env["AWS_ENDPOINT_URL"], "https://s3.amazonaws.com"))
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || strings.Trim(u.Path, "/") != "" {
		return nil, errors.New("AWS_ENDPOINT_URL must have the form http(s)://host:port")
	}
	b := new(bucket)
	b.name, b.prefix, _ = strings.Cut(strings.TrimRight(location, "/")+"/", "/")
	if s3utils.CheckValidBucketName(b.name) != nil || strings.Contains(b.name, ":") {
		// The name is not quoted, because it may be the KEY:SECRET@ part of a URL.
		return nil, errors.New("s3://BUCKET/PREFIX must have a valid bucket name, and no credentials or port")
	}
	auth, err := newS3Auth(env)
	if err != nil {
		return nil, err
	}
	b.client, err = minio.New(u.Host, &minio.Options{
		Creds: auth.creds, Transport: auth,
		Secure: u.Scheme == "https", Region: awsRegion(env), MaxRetries: maxAttempts,
	})
	if err != nil {
		return nil, err
	}
	return b, nil
}

// Put implements Store. The service verifies the upload against its MD5 checksum.
func (b *bucket) Put(ctx context.Context, name string, data []byte) error {
	_, err := b.client.PutObject(ctx, b.name, b.prefix+name, bytes.NewReader(data), int64(len(data)),
		minio.PutObjectOptions{SendContentMd5: true, DisableMultipart: true})
	return opaque(err)
}

// Replace implements Store, with If-Match. In a bucket with versioning, it tries to delete the replaced version,
// because some services slow down or fail when one object has many thousands.
func (b *bucket) Replace(ctx context.Context, name string, old, data []byte) error {
	header, err := b.expect(ctx, name, old)
	if err != nil {
		return err
	}
	opts := minio.PutObjectOptions{SendContentMd5: true, DisableMultipart: true}
	opts.SetMatchETag(strings.Trim(header.Get("ETag"), `"`))
	_, err = b.client.PutObject(ctx, b.name, b.prefix+name, bytes.NewReader(data), int64(len(data)), opts)
	if isTokenRejected(minio.ToErrorResponse(err).Code) {
		return err // its status is 400, but the condition is not the cause
	}
	switch minio.ToErrorResponse(err).StatusCode {
	case http.StatusConflict:
		return fmt.Errorf("status 409 (%w): %w", err, ErrChanged)
	case http.StatusPreconditionFailed, http.StatusNotImplemented, http.StatusBadRequest:
		// If the content is still the same, the service does not understand the condition.
		if _, err = b.expect(ctx, name, old); err == nil {
			err = b.Put(ctx, name, data)
		}
	}
	if version := header.Get("X-Amz-Version-Id"); err == nil && version != "" && version != "null" {
		_ = b.client.RemoveObject(ctx, b.name, b.prefix+name, minio.RemoveObjectOptions{VersionID: version})
	}
	return opaque(err)
}

// expect returns the headers of an object, or ErrChanged unless it holds want.
func (b *bucket) expect(ctx context.Context, name string, want []byte) (http.Header, error) {
	var data []byte
	body, size, header, err := b.get(ctx, name, "")
	if err == nil {
		defer func() { _ = body.Close() }()
		data, err = readObject(body, size)
	}
	return header, checkContent(data, want, err)
}

// Upload implements Store.
func (b *bucket) Upload(ctx context.Context, name string, r io.Reader, size int64, sum [md5.Size]byte) error {
	if size < 0 {
		return fmt.Errorf("invalid object size %d", size)
	}
	body := newUploadBody(ctx, r, size)
	defer body.release()
	// The signature covers Content-MD5, so the payload needs no second hash.
	_, err := minio.Core{Client: b.client}.PutObject(ctx, b.name, b.prefix+name, body, size,
		base64.StdEncoding.EncodeToString(sum[:]), "", minio.PutObjectOptions{DisableContentSha256: true})
	return opaque(err)
}

// get starts a GET request. byteRange is the Range header, or empty for the whole object.
func (b *bucket) get(ctx context.Context, name, byteRange string) (io.ReadCloser, int64, http.Header, error) {
	var opts minio.GetObjectOptions
	if byteRange != "" {
		opts.Set("Range", byteRange)
	}
	body, info, header, err := minio.Core{Client: b.client}.GetObject(ctx, b.name, b.prefix+name, opts)
	// The client also reports NoSuchKey for a 404 without an S3 error document, which may come from a proxy.
	if resp := minio.ToErrorResponse(err); resp.Code == minio.NoSuchKey && resp.XMLName.Local != "" {
		return nil, 0, nil, fmt.Errorf("object %s: %w", name, fs.ErrNotExist)
	}
	return body, info.Size, header, opaque(err)
}

func isPastEnd(err error) bool {
	return minio.ToErrorResponse(err).StatusCode == http.StatusRequestedRangeNotSatisfiable
}

// Get implements Store.
func (b *bucket) Get(ctx context.Context, name string) ([]byte, error) {
	body, size, _, err := b.get(ctx, name, "")
	if err != nil {
		return nil, err
	}
	defer func() { _ = body.Close() }()
	return readObject(body, size)
}

// ReadAt implements Store.
func (b *bucket) ReadAt(ctx context.Context, name string, p []byte, off int64) error {
	if off < 0 {
		return fmt.Errorf("invalid offset %d", off)
	}
	if len(p) == 0 { // a range cannot be empty
		_, err := b.Size(ctx, name)
		return err
	}
	end := off + int64(len(p))
	body, length, header, err := b.get(ctx, name, fmt.Sprintf("bytes=%d-%d", off, end-1))
	if isPastEnd(err) {
		return errTooShort(name, end)
	} else if err != nil {
		return err
	}
	defer func() { _ = body.Close() }()
	first, size, err := parseRange(header, length)
	switch {
	case err != nil:
		return err
	case size < end:
		return errTooShort(name, end)
	case first != off:
		return fmt.Errorf("object %s: the service ignored the requested range", name)
	}
	// The object is long enough, so a short body is a broken connection.
	_, err = io.ReadFull(body, p)
	return opaque(err)
}

// Size implements Store. It requests the first byte, because a response to HEAD does not distinguish a missing object
// from a missing bucket.
func (b *bucket) Size(ctx context.Context, name string) (int64, error) {
	body, length, header, err := b.get(ctx, name, "bytes=0-0")
	if isPastEnd(err) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	defer func() { _ = body.Close() }()
	_, size, err := parseRange(header, length)
	if err == nil {
		_, err = io.CopyN(io.Discard, body, min(size, 1)) // a store may know an object's size but have lost its data
	}
	return size, opaque(err)
}

// parseRange returns the offset of a response body of the given length, and the size of the whole object.
func parseRange(header http.Header, length int64) (first, size int64, err error) {
	text := header.Get("Content-Range")
	if text == "" && length >= 0 {
		return 0, length, nil
	}
	var last int64
	if _, err := fmt.Sscanf(text, "bytes %d-%d/%d", &first, &last, &size); err != nil {
		return 0, 0, fmt.Errorf("invalid Content-Range %q", text)
	}
	return first, size, nil
}

// List implements Store.
func (b *bucket) List(ctx context.Context, dir string) (map[string]int64, error) {
	sizes := map[string]int64{}
	for o := range b.client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{
		Prefix: b.prefix + dir, Recursive: true,
	}) {
		if o.Err != nil {
			return nil, opaque(o.Err)
		}
		sizes[strings.TrimPrefix(o.Key, b.prefix)] = o.Size
	}
	return sizes, ctx.Err()
}

// listPageObjects is the most that S3 returns for one request.
const listPageObjects = 1000

// ListPage implements Store.
func (b *bucket) ListPage(ctx context.Context, dir, after string) (objects []Object, more bool, _ error) {
	opts := minio.ListObjectsOptions{Prefix: b.prefix + dir, Recursive: true, MaxKeys: listPageObjects}
	if after != "" {
		opts.StartAfter = b.prefix + after
	}
	for o := range b.client.ListObjectsIter(ctx, b.name, opts) {
		name := strings.TrimPrefix(o.Key, b.prefix)
		switch n := len(objects); {
		case o.Err != nil:
			return nil, false, opaque(o.Err)
		case n > 0 && name <= objects[n-1].Name:
			// Callers would take the objects that come too late for missing ones.
			return nil, false, errors.New("the service does not list objects in order, as S3's directory buckets do not")
		case name > after:
			objects = append(objects, Object{name, o.Size})
		}
		if len(objects) == listPageObjects {
			return objects, true, nil
		}
	}
	return objects, false, ctx.Err()
}

// Delete implements Store.
func (b *bucket) Delete(ctx context.Context, name string) error {
	return opaque(b.client.RemoveObject(ctx, b.name, b.prefix+name, minio.RemoveObjectOptions{}))
}
