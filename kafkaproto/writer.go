package kafkaproto

import (
	"cmp"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/broker"
)

// maxVectors is the maximum number of buffers in one writev call (IOV_MAX).
const maxVectors = 1024

// writeBatch is a sequence of completed responses that are written together.
type writeBatch struct {
	resps   []*response
	vecs    net.Buffers // the unwritten data; a nil buffer stands for the next element of regions
	backing [][]byte    // backing array of vecs, kept for reuse because writing advances vecs
	bytes   int         // total size of resps
	written int         // bytes written to a raw socket

	regions       []*broker.Region
	regionWritten int // bytes of regions[0]

	// State of a write to a raw socket. fn is writeNonblocking, bound once to avoid allocations.
	fn      func(fd uintptr) bool
	err     error
	vectors []unix.Iovec // scratch space for writeSocket
}

var writeBatchPool = sync.Pool{New: func() any {
	o := new(writeBatch)
	o.fn = o.writeNonblocking
	return o
}}

// complete stores r in slot s; r is nil if the request has no response. If the head of the queue is then complete, it
// writes as much as the socket accepts and leaves the rest to a new goroutine. It never blocks on the client, so any
// goroutine may call it, including another connection's reader.
func (c *conn) complete(s *slot, r *response) {
	if r != nil {
		r.seal()
	}
	c.mu.Lock()
	if r != nil {
		c.unsentBytes += r.size()
	}
	s.resp, s.done, s.delayed = r, true, nil
	ready := c.startWritingLocked()
	c.mu.Unlock()
	if ready {
		c.write()
	}
}

// cork postpones writes so that the responses to pipelined requests are sent together. Only the reader may call it.
func (c *conn) cork() {
	if c.readerCorked {
		return
	}
	c.readerCorked = true
	c.mu.Lock()
	c.corked = true
	c.mu.Unlock()
}

// uncork undoes cork and flushes. Only the reader may call it.
func (c *conn) uncork() {
	if !c.readerCorked {
		return
	}
	c.readerCorked = false
	c.mu.Lock()
	c.corked = false
	c.mu.Unlock()
	c.flush()
}

// flush writes the completed responses unless another goroutine is already writing.
func (c *conn) flush() {
	c.mu.Lock()
	ready := c.startWritingLocked()
	c.mu.Unlock()
	if ready {
		c.write()
	}
}

// startWritingLocked makes the caller the connection's writer, if there is something to write and no writer.
func (c *conn) startWritingLocked() bool {
	if c.writing || c.slots.Len() == 0 || !c.slots.Front().done || c.corked && !c.closed.Load() {
		return false
	}
	c.writing = true
	return true
}

// write sends completed responses without blocking and hands off to writeBlocking if the socket is full. The caller
// must be the connection's writer.
func (c *conn) write() {
	o := writeBatchPool.Get().(*writeBatch)
	for c.collectCompleted(o) {
		switch {
		case c.closed.Load():
		case c.raw == nil || !c.tryWrite(o):
			c.srv.wg.Go(func() { c.writeBlocking(o) })
			return
		}
		c.releaseBatch(o)
	}
	writeBatchPool.Put(o)
}

// writeBlocking writes o and any responses completed meanwhile, waiting for the client as needed.
func (c *conn) writeBlocking(o *writeBatch) {
	c.writeAll(o)
	c.releaseBatch(o)
	for c.collectCompleted(o) {
		c.writeAll(o)
		c.releaseBatch(o)
	}
	writeBatchPool.Put(o)
}

// collectCompleted moves the completed responses at the head of the queue to o. If there are none, it returns false
// and the caller stops being the writer.
func (c *conn) collectCompleted(o *writeBatch) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for s := c.slots.Front(); s != nil && s.done; s = c.slots.Front() {
		if s.resp != nil {
			o.resps = append(o.resps, s.resp)
			o.bytes += s.resp.size()
		}
		c.slots.Remove(&s.node)
		c.srv.metrics.inFlight.Add(-1)
		*s = slot{}
		slotPool.Put(s)
	}
	if len(o.resps) == 0 {
		c.writing = false
		c.progress.Signal()
		return false
	}
	o.layOut()
	return true
}

// layOut sets o.vecs and o.regions to the unwritten part of o.resps.
func (o *writeBatch) layOut() {
	o.vecs, o.regions, o.regionWritten = o.backing[:0], nil, 0
	for _, r := range o.resps {
		o.vecs, o.regions = r.appendTo(o.vecs, o.regions)
	}
	o.backing = o.vecs
	o.consume(o.written)
}

// releaseBatch releases the responses in o after they were written or dropped, and resets o.
func (c *conn) releaseBatch(o *writeBatch) {
	for i, r := range o.resps {
		r.release()
		o.resps[i] = nil
	}
	c.mu.Lock()
	c.unsentBytes -= o.bytes
	c.progress.Signal()
	c.mu.Unlock()
	clear(o.backing[:cap(o.backing)])
	if cap(o.backing) > maxVectors {
		o.backing = nil
	}
	o.resps, o.vecs, o.regions, o.bytes, o.written, o.err = o.resps[:0], nil, nil, 0, 0, nil
}

// tryWrite writes o without blocking and reports whether it finished. On error it closes the connection and returns
// true.
func (c *conn) tryWrite(o *writeBatch) bool {
	err := c.raw.Write(o.fn)
	if err == nil {
		err = o.err
	}
	switch {
	case err == nil:
		return len(o.vecs) == 0
	case errors.Is(err, unix.EAGAIN), errors.Is(err, broker.ErrEvicted):
		return false
	default:
		c.close(err)
		return true
	}
}

// writeNonblocking is the RawConn.Write callback. It always returns true, so that the runtime never waits for the
// socket.
func (o *writeBatch) writeNonblocking(fd uintptr) bool {
	for len(o.vecs) > 0 {
		var n int
		if o.vecs[0] == nil {
			n, o.err = o.regions[0].SendTo(int(fd), o.regionWritten)
		} else {
			n, o.vectors, o.err = writeSocket(int(fd), o.vecs, o.vectors)
		}
		if n > 0 {
			o.written += n
			o.consume(n)
		}
		switch {
		case errors.Is(o.err, unix.EINTR):
		case o.err != nil:
			return true
		}
	}
	return true
}

// consume removes n written bytes from the front of o.vecs.
func (o *writeBatch) consume(n int) {
	for n > 0 {
		if o.vecs[0] == nil {
			sent := min(n, o.regions[0].Len()-o.regionWritten)
			n -= sent
			if o.regionWritten += sent; o.regionWritten == o.regions[0].Len() {
				o.vecs, o.regions, o.regionWritten = o.vecs[1:], o.regions[1:], 0
			}
		} else if head := len(o.vecs[0]); n >= head {
			n -= head
			o.vecs = o.vecs[1:]
		} else {
			o.vecs[0] = o.vecs[0][n:]
			n = 0
		}
	}
}

// writeAll writes o, waiting for the client.
func (c *conn) writeAll(o *writeBatch) {
	var err error
	switch t, isTLS := c.nc.(*tls.Conn); {
	case isTLS:
		err = writeTLS(t, o.vecs)
	case c.raw != nil:
		_, err = c.writeUnlessStalled(c.nc, func(int64) (int64, error) { return c.writeRaw(o) })
	default:
		_, err = c.writeUnlessStalled(c.nc, func(int64) (int64, error) { return o.vecs.WriteTo(c.nc) })
	}
	if err != nil {
		c.close(err)
	}
}

// writeRaw writes o until it is complete or the write deadline expires, and returns the number of bytes written. It
// loads the regions if they leave the page cache or the deadline expires, so that a slow client cannot keep a deleted
// segment on the disk.
func (c *conn) writeRaw(o *writeBatch) (int64, error) {
	before := o.written
	for {
		err := c.raw.Write(func(fd uintptr) bool { return o.writeNonblocking(fd) && !errors.Is(o.err, unix.EAGAIN) })
		err = cmp.Or(err, o.err)
		evicted := errors.Is(err, broker.ErrEvicted)
		if evicted || errors.Is(err, os.ErrDeadlineExceeded) {
			if err := c.loadRegions(o); err != nil {
				return 0, err
			}
		}
		if !evicted {
			return int64(o.written - before), err
		}
	}
}

// loadRegions loads the regions of o and of the next response. Later responses have none; see fetchOp.sendfile.
func (c *conn) loadRegions(o *writeBatch) error {
	resps := slices.Clip(o.resps)
	c.mu.Lock()
	if s := c.slots.Front(); s != nil && s.resp != nil {
		resps = append(resps, s.resp) // only the writer uses a completed response
	}
	c.mu.Unlock()
	for _, r := range resps {
		if err := r.loadRegions(); err != nil {
			return err
		}
	}
	o.layOut()
	return nil
}
