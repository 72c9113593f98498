package httpproto

import (
	"io"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/stall"
)

// writeChunkBytes is the unit in which the progress of a response is measured.
const writeChunkBytes = 64 << 10

// transferStall applies only while another request waits for the memory of a transfer.
var transferStall = stall.Policy{Window: 2 * time.Second, MinBytes: 512 << 10}

var errStalled = errcode.New(errcode.Overloaded,
	"the body arrived too slowly while other requests needed its memory: send it again")

// transfer reports the progress of a request's body and of its response to the memory pool, which aborts a stalled one.
type transfer struct {
	http.ResponseWriter
	body                io.Reader
	memory              *budget.Reservation
	responding, stalled atomic.Bool
}

func newTransfer(w http.ResponseWriter, r *http.Request, memory *budget.Reservation) *transfer {
	t := &transfer{ResponseWriter: w, body: r.Body, memory: memory}
	memory.OnStall = t.abort
	return t
}

// abort interrupts a blocked Read or Write. Setting a deadline fails only if the connection is already closed.
func (t *transfer) abort() {
	t.stalled.Store(true)
	conn := http.NewResponseController(t.ResponseWriter)
	if t.responding.Load() {
		_ = conn.SetWriteDeadline(time.Now())
	} else {
		_ = conn.SetReadDeadline(time.Now())
	}
}

// receive calls read with a copy of r whose body is monitored.
func (t *transfer) receive(r *http.Request, read func(*http.Request) ([]byte, error)) ([]byte, error) {
	monitored := *r
	monitored.Body = io.NopCloser(t)
	t.memory.Transferring.Store(true)
	body, err := read(&monitored)
	t.memory.Transferring.Store(false)
	if t.stalled.Load() {
		t.Header().Set("Connection", "close") // the deadline may have cancelled the connection's context
		return nil, errStalled
	}
	return body, err
}

// Read reads the request's body.
func (t *transfer) Read(p []byte) (int, error) {
	n, err := t.body.Read(p)
	t.memory.Progress.Add(int64(n))
	return n, err
}

// Write writes the response's body.
func (t *transfer) Write(p []byte) (written int, _ error) {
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
