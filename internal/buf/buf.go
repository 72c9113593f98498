package buf

import (
	"math/bits"
	"sync"
	"sync/atomic"

	"github.com/felixlog/felix/internal/invariant"
)

const (
	minClassBits = 9  // 512 B: smaller requests share this class
	maxClassBits = 23 // 8 MiB: larger buffers are allocated at their exact size and not pooled
	classCount   = maxClassBits - minClassBits + 1
)

// Ref is a reference-counted buffer. Pool.Get and Wrap return it with one reference.
type Ref struct {
	data  []byte // its length is the requested size
	refs  atomic.Int32
	class int8 // -1: not pooled
	pool  *Pool
	free  func() // see OnRelease
}

// Bytes returns the buffer's contents. The slice is valid until the caller releases its reference.
func (r *Ref) Bytes() []byte { return r.data }

// Cap returns the capacity of the buffer in bytes.
func (r *Ref) Cap() int { return cap(r.data) }

// Shrink reduces the buffer's length to n. The caller must hold the only reference.
func (r *Ref) Shrink(n int) { r.data = r.data[:n] }

// Retain adds a reference and returns r. The caller must already hold one. It does nothing if r is nil.
func (r *Ref) Retain() *Ref {
	if r != nil {
		r.refs.Add(1)
	}
	return r
}

// Release drops one reference. Dropping the last one returns the buffer to its pool. It does nothing if r is nil.
func (r *Ref) Release() {
	if r == nil {
		return
	}
	switch n := r.refs.Add(-1); {
	case n == 0:
		if r.pool != nil {
			r.pool.put(r)
		} else if r.free != nil {
			r.free()
		}
	case n < 0:
		panic("buf: released more often than retained")
	}
}

// Wrap returns an unpooled Ref for b, with one reference.
func Wrap(b []byte) *Ref {
	r := &Ref{data: b, class: -1}
	r.refs.Store(1)
	return r
}

// OnRelease returns a Ref without a buffer, with one reference. Dropping the last reference calls free.
func OnRelease(free func()) *Ref {
	r := Wrap(nil)
	r.free = free
	return r
}

// Pool reuses buffers in power-of-two size classes from 512 B to 8 MiB.
type Pool struct {
	limit     int64 // maximum total size of idle buffers
	idleBytes atomic.Int64
	classes   [classCount]class
}

// class is the free list for one buffer size.
type class struct {
	mu   sync.Mutex
	free []*Ref
	_    [32]byte // padding against false sharing
}

// NewPool returns a pool that retains at most limit bytes of idle buffers.
func NewPool(limit int64) *Pool { return &Pool{limit: limit} }

// Get returns a buffer of n bytes with one reference. Its content is arbitrary. n must not be negative.
func (p *Pool) Get(n int) *Ref {
	c := classOf(n)
	if c < 0 {
		r := &Ref{data: make([]byte, n), class: -1}
		r.refs.Store(1)
		return r
	}
	cl := &p.classes[c]
	cl.mu.Lock()
	if last := len(cl.free) - 1; last >= 0 {
		r := cl.free[last]
		cl.free[last] = nil
		cl.free = cl.free[:last]
		cl.mu.Unlock()
		p.idleBytes.Add(-int64(cap(r.data)))
		r.data = r.data[:n]
		r.refs.Store(1)
		return r
	}
	cl.mu.Unlock()
	r := &Ref{data: make([]byte, n, 1<<(minClassBits+c)), class: int8(c), pool: p}
	r.refs.Store(1)
	return r
}

// IdleBytes returns the total capacity of the buffers that are waiting to be reused.
func (p *Pool) IdleBytes() int64 { return p.idleBytes.Load() }

func (p *Pool) put(r *Ref) {
	size := int64(cap(r.data))
	if invariant.Enabled {
		poison(r.data[:cap(r.data)])
	}
	if p.idleBytes.Add(size) > p.limit {
		p.idleBytes.Add(-size)
		return
	}
	cl := &p.classes[r.class]
	cl.mu.Lock()
	cl.free = append(cl.free, r)
	cl.mu.Unlock()
}

// classOf returns the class whose buffers hold n bytes, or -1 when n is too large to pool.
func classOf(n int) int {
	if n <= 1<<minClassBits {
		return 0
	}
	c := bits.Len(uint(n-1)) - minClassBits
	if c >= classCount {
		return -1
	}
	return c
}
