package tier

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/objectstore"
	"github.com/felixlog/felix/metadata"
)

const (
	// requestTimeout limits one request to the store, or the time for which an upload may make no progress.
	requestTimeout = 30 * time.Second
	// minBytesPerSecond extends the timeout of a large request.
	minBytesPerSecond = 256 << 10
	// listTimeout allows for the many requests of a long listing.
	listTimeout = 10 * time.Minute
	// maxParallelRequests limits the small requests that one operation has in flight.
	maxParallelRequests = 8
)

var (
	errMissing = errors.New("it is missing")
	errNoStore = errcode.New(errcode.StorageFailed, "this node has no object store: set tiered_storage.url and restart it")
)

// objectError is a failed request for an object. Clients may see its text, which has no file paths.
func objectError(verb, name string, err error) error {
	cause := err.Error()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err, cause = errMissing, errMissing.Error()
	case errors.Is(err, io.ErrUnexpectedEOF):
		err, cause = errCorrupt, errCorrupt.Error()
	case errors.As(err, new(*fs.PathError)):
		cause = errcode.ClientCause(err)
	}
	return newStoreError(fmt.Sprintf("cannot %s object %s: %s", verb, name, cause), err)
}

// withOffsets adds the offsets from base to end to an error about a missing or corrupt object, so that an operator can
// skip them. It keeps any offsets that err already has.
func withOffsets(err error, base, end ids.Offset) error {
	damage, ok := errors.AsType[*storeError](err)
	if !ok || !isDamage(err) || damage.hasOffsets {
		return err
	}
	damage = newStoreError(fmt.Sprintf("%s (offsets %d to %d)", damage.public, base, end-1), damage.cause)
	damage.hasOffsets = true
	return damage
}

func (e *entry) withOffsets(err error) error { return withOffsets(err, e.Offset, e.End) }

// storeError has a public text and kind, and also matches its cause.
type storeError struct {
	public     *errcode.Error
	cause      error
	hasOffsets bool // the text names the affected offsets
}

func newStoreError(text string, cause error) *storeError {
	return &storeError{public: errcode.New(errcode.StorageFailed, text), cause: cause}
}

func (e *storeError) Error() string        { return e.public.Error() }
func (e *storeError) Unwrap() error        { return e.public }
func (e *storeError) Is(target error) bool { return errors.Is(e.cause, target) }

// publicError returns the form of err whose text errcode.ClientMessage keeps.
func publicError(err error) error {
	if e, ok := errors.AsType[*storeError](err); ok {
		return e.public
	}
	return err
}

// isDamage reports whether err means that an object is missing or corrupt, so that a retry will not help.
func isDamage(err error) bool { return errors.Is(err, errMissing) || errors.Is(err, errCorrupt) }

// gapError describes offsets that the manifest does not cover.
func gapError(base, end ids.Offset) error {
	err := newStoreError(fmt.Sprintf("no object has the offsets %d to %d", base, end-1), errMissing)
	err.hasOffsets = true
	return err
}

// bucket reads and writes the objects of one shard. Names are relative to its directory.
type bucket struct {
	store objectstore.Store
	shard ids.ShardID
	dir   string
}

func withTimeout(ctx context.Context, bytes int64) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, requestTimeout+time.Duration(bytes/minBytesPerSecond)*time.Second)
}

func (b bucket) readAt(ctx context.Context, name string, p []byte, off int64) error {
	if b.store == nil {
		return errNoStore
	}
	ctx, cancel := withTimeout(ctx, int64(len(p)))
	defer cancel()
	if err := b.store.ReadAt(ctx, b.dir+name, p, off); err != nil {
		return objectError("read", b.dir+name, err)
	}
	return nil
}

func (b bucket) corrupt(name string) error { return objectError("read", b.dir+name, errCorrupt) }

func (b bucket) readManifest(ctx context.Context, t *metadata.Tier) (manifest, error) {
	if t.Manifest == "" {
		return nil, nil
	}
	data := make([]byte, manifestBytes(t.Objects))
	if err := b.readAt(ctx, t.Manifest, data, 0); err != nil {
		return nil, err
	}
	m, err := parseManifest(data, b.shard)
	if err != nil {
		return nil, b.corrupt(t.Manifest)
	}
	return m, nil
}

func (b bucket) readIndex(ctx context.Context, e *entry) (*index, error) {
	data := make([]byte, e.IndexBytes)
	if err := b.readAt(ctx, e.name(), data, e.Bytes-int64(len(data))); err != nil {
		return nil, err
	}
	return b.parseIndex(data, e)
}

// parseIndex also checks that the index is that of e's object.
func (b bucket) parseIndex(data []byte, e *entry) (*index, error) {
	x, err := parseIndex(data, b.shard)
	if err != nil || x.base() != e.Offset || x.end() < e.End || x.entry(e.objectID).Bytes != e.Bytes {
		return nil, b.corrupt(e.name())
	}
	return x, nil
}

// readUnlisted returns the index of an object that no manifest describes.
func (b bucket) readUnlisted(ctx context.Context, id objectID, size int64) (*index, error) {
	e := entry{objectID: id, Bytes: size}
	if size < trailerBytes {
		return nil, b.corrupt(e.name())
	}
	var trailer [trailerBytes]byte
	if err := b.readAt(ctx, e.name(), trailer[:], size-trailerBytes); err != nil {
		return nil, err
	}
	e.IndexBytes = binary.BigEndian.Uint32(trailer[:])
	if int64(e.IndexBytes) > min(size, maxIndexBytes) {
		return nil, b.corrupt(e.name())
	}
	return b.readIndex(ctx, &e)
}

func (b bucket) put(ctx context.Context, name string, data []byte) error {
	ctx, cancel := withTimeout(ctx, int64(len(data)))
	defer cancel()
	if err := b.store.Put(ctx, b.dir+name, data); err != nil {
		return objectError("write", b.dir+name, err)
	}
	return nil
}

// listing describes the objects in a directory, by name.
type listing map[string]listedObject

type listedObject struct {
	bytes   int64
	corrupt bool // a check has found that
}

func (b bucket) list(ctx context.Context) (listing, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	found, err := b.store.List(ctx, b.dir)
	if err != nil {
		return nil, objectError("list", b.dir, err)
	}
	objects := make(listing, len(found))
	for name, size := range found {
		objects[name[len(b.dir):]] = listedObject{bytes: size}
	}
	return objects, nil
}

func (b bucket) delete(ctx context.Context, names []string) error {
	return inParallel(ctx, names, func(ctx context.Context, name string) error {
		ctx, cancel := withTimeout(ctx, 0)
		defer cancel()
		if err := b.store.Delete(ctx, b.dir+name); err != nil {
			return objectError("delete", b.dir+name, err)
		}
		return nil
	})
}

// inParallel calls f for each item until one call fails.
func inParallel[T any](ctx context.Context, items []T, f func(context.Context, T) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxParallelRequests)
	for _, item := range items {
		g.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err
			}
			return f(ctx, item)
		})
	}
	return g.Wait()
}
