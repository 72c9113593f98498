package httpserver

import (
	"errors"
	"io"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/stall"
)

// writeChunkBytes is the unit in which the progress of a response is measured.
const writeChunkBytes = 64 << 10

// StallPolicy applies only while another request waits for the memory of a transfer.
var StallPolicy = stall.Policy{Window: 2 * time.Second, MinBytes: 512 << 10}

// ErrStalled is the error of a body that was aborted.
var ErrStalled = errors.New("the body arrived too slowly while other requests needed its memory: send it again")

// Transfer reports the progress of a request's body and of its response to the memory pool, which aborts a stalled one.
type Transfer struct {
	http.ResponseWriter
	body                io.Reader
	memory              *budget.Reservation
	responding, stalled atomic.Bool
}

// NewTransfer monitors a request whose memory comes from a pool with StallPolicy. Write the response to the result.
func NewTransfer(w http.ResponseWriter, r *http.Request, memory *budget.Reservation) *Transfer {
	t := &Transfer{ResponseWriter: w, body: r.Body, memory: memory}
	memory.OnStall = t.abort
	return t
}

// abort interrupts a blocked Read or Write. Setting a deadline fails only if the connection is already closed.
func (t *Transfer) abort() {
	t.stalled.Store(true)
	conn := http.NewResponseController(t.ResponseWriter)
	if t.responding.Load() {
		_ = conn.SetWriteDeadline(time.Now())
	} else {
		_ = conn.SetReadDeadline(time.Now())
	}
}

// ReadBody is like the function ReadBody, but also returns ErrStalled.
func (t *Transfer) ReadBody(r *http.Request, maxBytes int, pool *budget.Pool, copies int) ([]byte, error) {
	if r.Body == nil || r.Body == http.NoBody {
		return nil, nil
	}
	monitored := *r
	monitored.Body = io.NopCloser(t)
	t.memory.Transferring.Store(true)
	body, err := ReadBody(&monitored, maxBytes, pool, t.memory, copies)
	t.memory.Transferring.Store(false)
	if t.stalled.Load() {
		t.Header().Set("Connection", "close") // the deadline may have cancelled the connection's context
		return nil, ErrStalled
	}
	return body, err
}

// Read reads the request's body.
func (t *Transfer) Read(p []byte) (int, error) {
	n, err := t.body.Read(p)
	t.memory.Progress.Add(int64(n))
	return n, err
}

// Write writes the response's body.
func (t *Transfer) Write(p []byte) (written int, _ error) {
	t.responding.Store(true)
	t.memory.Transferring.Store(true)
	defer t.memory.Transferring.Store(false)
	for chunk := range slices.Chunk(p, writeChunkBytes) {
		n, err := t.ResponseWriter.Write(chunk)
		written += n
		t.memory.Progress.Add(int64(n))
		if err != nil {
			return written, err
		}
	}
	return written, nil
}
