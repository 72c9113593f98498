package storetest

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/felixlog/felix/internal/objectstore"
)

// Op is a kind of request.
type Op string

// The kinds of request.
const (
	OpPut    Op = "put" // Put, Replace and Upload
	OpGet    Op = "get" // Get and ReadAt
	OpSize   Op = "size"
	OpList   Op = "list" // the name is the directory
	OpDelete Op = "delete"
)

// Memory is an objectstore.Store in memory. Its methods are safe for concurrent use.
type Memory struct {
	*content
	hook func(ctx context.Context, op Op, name string, do func() error) error // guarded by mu
}

type content struct {
	bytesRead atomic.Int64
	pageSize  atomic.Int64

	mu      sync.Mutex
	objects map[string][]byte // the values are never modified
}

var _ objectstore.Store = (*Memory)(nil)

// NewMemory returns an empty store.
func NewMemory() *Memory { return &Memory{content: &content{objects: map[string][]byte{}}} }

// View returns a store with the same objects and a hook of its own, as for one of several nodes.
func (m *Memory) View() *Memory { return &Memory{content: m.content} }

// SetHook installs a function that runs around every request, without locks. It calls do to perform the request; it
// may delay, fail before or after do, or keep do and call it later (a late PUT; the body has already been read by
// then). nil removes it.
//
// do ignores ctx. A request whose context has already ended fails without reaching the hook.
func (m *Memory) SetHook(hook func(ctx context.Context, op Op, name string, do func() error) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hook = hook
}

// Objects returns a copy of all objects. It bypasses the hook.
func (m *Memory) Objects() map[string][]byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	objects := make(map[string][]byte, len(m.objects))
	for name, data := range m.objects {
		objects[name] = bytes.Clone(data)
	}
	return objects
}

// Set stores a copy of data, or deletes the object if data is nil. It bypasses the hook.
func (m *Memory) Set(name string, data []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if data == nil {
		delete(m.objects, name)
	} else {
		m.objects[name] = bytes.Clone(data)
	}
}

// BytesRead returns the number of bytes that Get and ReadAt have returned so far.
func (m *Memory) BytesRead() int64 { return m.bytesRead.Load() }

// request runs do through the hook. do runs with m.mu held.
func (m *Memory) request(ctx context.Context, op Op, name string, do func() error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	locked := func() error {
		m.mu.Lock()
		defer m.mu.Unlock()
		return do()
	}
	m.mu.Lock()
	hook := m.hook
	m.mu.Unlock()
	if hook == nil {
		return locked()
	}
	return hook(ctx, op, name, locked)
}

// query is a request with a result. The result is passed indirectly, so that a late do cannot reach the caller.
func query[T any](ctx context.Context, m *Memory, op Op, name string, do func() (T, error)) (zero T, _ error) {
	var result atomic.Pointer[T]
	err := m.request(ctx, op, name, func() error {
		v, err := do()
		if err == nil {
			result.Store(&v)
		}
		return err
	})
	if err != nil {
		return zero, err
	}
	if v := result.Load(); v != nil {
		return *v, nil
	}
	return zero, errors.New("storetest: the hook returned nil for a read that did not succeed")
}

func (m *Memory) lookupLocked(name string) ([]byte, error) {
	data, ok := m.objects[name]
	if !ok {
		return nil, fmt.Errorf("object %s: %w", name, fs.ErrNotExist)
	}
	return data, nil
}

// Put implements objectstore.Store.
func (m *Memory) Put(ctx context.Context, name string, data []byte) error {
	return m.Upload(ctx, name, bytes.NewReader(data), int64(len(data)), md5.Sum(data))
}

// Replace implements objectstore.Store.
func (m *Memory) Replace(ctx context.Context, name string, old, data []byte) error {
	return m.request(ctx, OpPut, name, func() error {
		if current, ok := m.objects[name]; !ok || !bytes.Equal(current, old) {
			return objectstore.ErrChanged
		}
		m.objects[name] = bytes.Clone(data)
		return nil
	})
}

// Upload implements objectstore.Store.
func (m *Memory) Upload(ctx context.Context, name string, r io.Reader, size int64, sum [md5.Size]byte) error {
	data, err := io.ReadAll(io.LimitReader(r, size))
	if err != nil {
		return err
	}
	return m.request(ctx, OpPut, name, func() error {
		if int64(len(data)) != size {
			return fmt.Errorf("upload %s: got %d of %d bytes", name, len(data), size)
		}
		if md5.Sum(data) != sum {
			return fmt.Errorf("upload %s: MD5 mismatch", name)
		}
		m.objects[name] = data
		return nil
	})
}

// Get implements objectstore.Store.
func (m *Memory) Get(ctx context.Context, name string) ([]byte, error) {
	data, err := query(ctx, m, OpGet, name, func() ([]byte, error) { return m.lookupLocked(name) })
	m.bytesRead.Add(int64(len(data)))
	return bytes.Clone(data), err
}

// ReadAt implements objectstore.Store.
func (m *Memory) ReadAt(ctx context.Context, name string, p []byte, off int64) error {
	if off < 0 {
		return fmt.Errorf("invalid offset %d", off)
	}
	end := off + int64(len(p))
	data, err := query(ctx, m, OpGet, name, func() ([]byte, error) {
		data, err := m.lookupLocked(name)
		if err != nil || end == off {
			return nil, err
		}
		if int64(len(data)) < end {
			return nil, fmt.Errorf("object %s has fewer than %d bytes: %w", name, end, io.ErrUnexpectedEOF)
		}
		return data[off:end], nil
	})
	m.bytesRead.Add(int64(copy(p, data)))
	return err
}

// Size implements objectstore.Store.
func (m *Memory) Size(ctx context.Context, name string) (int64, error) {
	data, err := query(ctx, m, OpSize, name, func() ([]byte, error) { return m.lookupLocked(name) })
	return int64(len(data)), err
}

// List implements objectstore.Store.
func (m *Memory) List(ctx context.Context, dir string) (map[string]int64, error) {
	return query(ctx, m, OpList, dir, func() (map[string]int64, error) {
		sizes := map[string]int64{}
		for name, data := range m.objects {
			if strings.HasPrefix(name, dir) {
				sizes[name] = int64(len(data))
			}
		}
		return sizes, nil
	})
}

// SetPageSize sets the number of objects that ListPage returns. The default is S3's 1,000.
func (m *Memory) SetPageSize(n int) { m.pageSize.Store(int64(n)) }

// ListPage implements objectstore.Store.
func (m *Memory) ListPage(ctx context.Context, dir, after string) ([]objectstore.Object, bool, error) {
	objects, err := query(ctx, m, OpList, dir, func() (objects []objectstore.Object, _ error) {
		for name, data := range m.objects {
			if strings.HasPrefix(name, dir) && name > after {
				objects = append(objects, objectstore.Object{Name: name, Bytes: int64(len(data))})
			}
		}
		return objects, nil
	})
	slices.SortFunc(objects, func(a, b objectstore.Object) int { return strings.Compare(a.Name, b.Name) })
	n := min(len(objects), int(cmp.Or(m.pageSize.Load(), 1000)))
	return objects[:n], n < len(objects), err
}

// Delete implements objectstore.Store.
func (m *Memory) Delete(ctx context.Context, name string) error {
	return m.request(ctx, OpDelete, name, func() error {
		delete(m.objects, name)
		return nil
	})
}
