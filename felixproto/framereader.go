package felixproto

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
)

// frameReader is a buffered reader of one stream's frames. Its buffer grows with the data received, never with the
// length that a header declares. Buffers above smallFrameBytes are charged to a memory pool. It is not safe for
// concurrent use.
type frameReader struct {
	src    io.Reader
	pool   *buf.Pool
	memory *budget.Pool
	// newReservation returns an empty reservation for a large buffer.
	newReservation func() *budget.Reservation
	// setDeadline sets the read deadline for a large frame. The zero time clears it.
	setDeadline func(time.Time)

	ref        *buf.Ref // the buffer; nil until the first read
	start, end int      // range of unconsumed bytes in ref

	reservation *budget.Reservation // memory charged for ref; nil while the buffer is small
	deadline    time.Time           // read deadline of the current large frame
	// sizeHint is the size of the last large frame, up to maxSizeHint. The buffer grows to this size in one step,
	// which avoids repeated copying.
	sizeHint int
}

const (
	// initialBufferBytes is the initial size of the read buffer. Most requests fit in it.
	initialBufferBytes = 2 << 10
	// smallFrameBytes is the largest read buffer that needs no memory reservation.
	smallFrameBytes = 64 << 10
	// maxSizeHint limits how much is preallocated based on a stream's previous frame.
	maxSizeHint = 512 << 10
)

// next returns the next frame. The payload is valid until the following call. It returns io.EOF if the stream ends
// between frames, and a *wire.DecodeError for a malformed frame.
func (r *frameReader) next(ctx context.Context, maxPayload int) (wire.Header, []byte, error) {
	r.shrink()
	if r.reservation != nil {
		r.reservation.Transferring.Store(true)
	}
	if err := r.fill(ctx, wire.HeaderSize); err != nil {
		if errors.Is(err, io.ErrUnexpectedEOF) {
			err = &wire.DecodeError{Fault: wire.FaultShortHeader, Action: wire.AbortStream}
		}
		return wire.Header{}, nil, err
	}
	h, err := wire.ParseHeader(r.buffered(), maxPayload)
	if err != nil {
		return h, nil, err
	}
	total := wire.HeaderSize + int(h.Length)
	if err := r.fill(ctx, total); err != nil {
		if errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) {
			err = &wire.DecodeError{Fault: wire.FaultTruncated, Action: wire.AbortStream}
		}
		return h, nil, err
	}
	if r.reservation != nil {
		r.reservation.Transferring.Store(false)
	}
	payload := r.buffered()[wire.HeaderSize:total:total]
	r.start += total
	if total > smallFrameBytes {
		r.sizeHint = min(total, maxSizeHint)
	}
	return h, payload, nil
}

func (r *frameReader) buffered() []byte { return r.ref.Bytes()[r.start:r.end] }

// peek returns the next frame if it is completely buffered.
func (r *frameReader) peek(maxPayload int) (h wire.Header, payload []byte, ok bool) {
	if r.end-r.start < wire.HeaderSize {
		return h, nil, false
	}
	h, err := wire.ParseHeader(r.buffered(), maxPayload)
	rest := r.buffered()[wire.HeaderSize:]
	if err != nil || int(h.Length) > len(rest) {
		return h, nil, false
	}
	return h, rest[:h.Length:h.Length], true
}

// skip consumes the frame whose payload peek returned.
func (r *frameReader) skip(payload []byte) { r.start += wire.HeaderSize + len(payload) }

// grow enlarges the buffer to size, which is at most smallFrameBytes, so that one read can return more frames.
func (r *frameReader) grow(size int) {
	if r.ref == nil || len(r.ref.Bytes()) >= size {
		return
	}
	larger := r.pool.Get(size)
	n := copy(larger.Bytes(), r.buffered())
	r.ref.Release()
	r.ref, r.start, r.end = larger, 0, n
}

// isLarge reports whether shrink may release the buffer.
func (r *frameReader) isLarge() bool { return r.ref.Cap() > smallFrameBytes }

// shrink releases a large buffer once its unconsumed bytes fit in a small one.
func (r *frameReader) shrink() {
	if r.ref == nil {
		return
	}
	left := r.end - r.start
	switch {
	case r.isLarge() && left <= smallFrameBytes:
		old, at := r.ref, r.start
		r.ref = nil
		var kept *buf.Ref
		if left > 0 {
			kept = r.pool.Get(max(left, initialBufferBytes))
			copy(kept.Bytes(), old.Bytes()[at:at+left])
		}
		old.Release()
		r.close()
		r.ref, r.end = kept, left
	case left == 0:
		r.start, r.end = 0, 0
	}
}

// fill reads until at least n bytes are buffered.
func (r *frameReader) fill(ctx context.Context, n int) error {
	for r.end-r.start < n {
		if err := r.ensureSpace(ctx, n); err != nil {
			return err
		}
		b := r.ref.Bytes()
		got, err := r.src.Read(b[r.end:])
		r.end += got
		if r.reservation != nil {
			r.reservation.Progress.Add(int64(got))
		}
		if err != nil && r.end-r.start < n {
			if errors.Is(err, io.EOF) && r.end > r.start {
				return io.ErrUnexpectedEOF
			}
			return err
		}
	}
	return nil
}

// ensureSpace compacts or grows the buffer so that it can hold at least one more byte of an n-byte frame.
func (r *frameReader) ensureSpace(ctx context.Context, n int) error {
	if r.ref == nil {
		r.ref = r.pool.Get(initialBufferBytes)
	}
	b := r.ref.Bytes()
	if r.end < len(b) {
		return nil
	}
	if r.start > 0 {
		r.end = copy(b, b[r.start:r.end])
		r.start = 0
		return nil
	}
	// A large buffer ends with its frame. It never holds pipelined requests, so shrink can always release it.
	size := min(max(n, initialBufferBytes), max(2*len(b), r.sizeHint))
	if size > smallFrameBytes {
		if err := r.reserve(ctx, size); err != nil {
			return err
		}
	}
	larger := r.pool.Get(size)
	if r.reservation != nil {
		r.memory.Resize(r.reservation, int64(larger.Cap()))
	}
	copy(larger.Bytes(), b[:r.end])
	r.ref.Release()
	r.ref = larger
	return nil
}

// reserve grows the memory reservation to size bytes. Time spent waiting for memory extends the read deadline.
func (r *frameReader) reserve(ctx context.Context, size int) error {
	start := time.Now()
	if r.reservation == nil {
		r.reservation, r.deadline = r.newReservation(), start.Add(largeFrameTimeout)
		r.reservation.Transferring.Store(true)
	}
	if extra := int64(size) - r.reservation.Bytes(); extra > 0 {
		if err := r.memory.Acquire(ctx, r.reservation, extra); err != nil {
			return err
		}
	}
	r.deadline = r.deadline.Add(time.Since(start))
	r.setDeadline(r.deadline)
	return nil
}

// close releases the buffer and its reservation.
func (r *frameReader) close() {
	r.ref.Release()
	r.ref = nil
	r.start, r.end = 0, 0
	if r.reservation == nil {
		return
	}
	r.memory.Release(r.reservation)
	r.reservation = nil
	r.setDeadline(time.Time{})
}
