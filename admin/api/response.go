package api

import (
	"bytes"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"time"

	"go.uber.org/zap"
)

// response is a handler's result: an HTTP status and an optional body to encode as JSON.
type response struct {
	status int
	body   any
}

// binaryBody is a response body that is sent unchanged.
type binaryBody []byte

const binaryType = "application/octet-stream"

// ok returns a 200 response.
func ok(body any) response { return response{http.StatusOK, body} }

func created(body any) response { return response{http.StatusCreated, body} }

func noContent() response { return response{status: http.StatusNoContent} }

// createdOrOK returns a 201 response, or 200 if an identical resource already existed.
func createdOrOK(body any, exists bool) response {
	if exists {
		return ok(body)
	}
	return created(body)
}

// write sends a response. It ignores write errors, which mean that the client has disconnected.
func (s *Server) write(w http.ResponseWriter, a response) {
	h := w.Header()
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	if a.body == nil {
		w.WriteHeader(a.status)
		return
	}
	if b, ok := a.body.(binaryBody); ok {
		h.Set("Content-Type", binaryType)
		h.Set("Content-Length", strconv.Itoa(len(b)))
		w.WriteHeader(a.status)
		writeBinary(w, b)
		return
	}
	h.Set("Content-Type", "application/json")
	out := &responseEncoder{w: w, status: a.status}
	if err := out.encode(a.body); err != nil {
		s.logger.Error("failed to encode response", zap.Error(err))
		if !out.wroteHeader {
			h.Del("Content-Type")
			w.WriteHeader(http.StatusInternalServerError)
		}
		return
	}
	out.finish()
}

// binaryPieceBytes is the amount of a binary body that a client must read within responseTimeout.
const binaryPieceBytes = 256 << 10

// writeBinary writes the data of a backup, which can be large, and shares its link with other such responses.
func writeBinary(w http.ResponseWriter, b []byte) {
	conn := http.NewResponseController(w)
	for piece := range slices.Chunk(b, binaryPieceBytes) {
		_ = conn.SetWriteDeadline(time.Now().Add(responseTimeout)) // a request from this process has no deadline
		if _, err := w.Write(piece); err != nil {
			return
		}
	}
}

// responseEncoder writes a JSON response. It sends long lists in chunks instead of buffering them whole.
type responseEncoder struct {
	w           http.ResponseWriter
	status      int
	buf         bytes.Buffer
	wroteHeader bool
}

// chunkBytes is the amount of output that responseEncoder buffers before flushing.
const chunkBytes = 64 << 10

func (o *responseEncoder) encode(body any) error {
	switch b := body.(type) {
	case listing:
		if err := o.encodeItems(`{"items":`, b.items); err != nil {
			return err
		}
		if b.nextCursor != "" {
			o.buf.WriteString(`,"next_cursor":`)
			if err := o.encodeValue(b.nextCursor); err != nil {
				return err
			}
		}
		o.buf.WriteByte('}')
	case lazyItems:
		if err := o.encodeItems("", b); err != nil {
			return err
		}
	default:
		if err := o.encodeValue(body); err != nil {
			return err
		}
	}
	o.buf.WriteByte('\n')
	return nil
}

// encodeItems writes the literal text before, followed by list as a JSON array. It flushes long lists in chunks.
func (o *responseEncoder) encodeItems(before string, list lazyItems) error {
	o.buf.WriteString(before)
	o.buf.WriteByte('[')
	first := true
	for item := range list {
		if !first {
			o.buf.WriteByte(',')
		}
		first = false
		if err := o.encodeValue(item); err != nil {
			return err
		}
		if o.buf.Len() >= chunkBytes && !o.flush() {
			return nil
		}
	}
	o.buf.WriteByte(']')
	return nil
}

func (o *responseEncoder) encodeValue(v any) error {
	e := json.NewEncoder(&o.buf)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return err
	}
	o.buf.Truncate(o.buf.Len() - 1) // drop the newline that Encode appends
	return nil
}

// flush returns false if the client has disconnected.
func (o *responseEncoder) flush() bool {
	if !o.wroteHeader {
		o.wroteHeader = true
		o.w.WriteHeader(o.status)
	}
	_, err := o.w.Write(o.buf.Bytes())
	o.buf.Reset()
	return err == nil
}

func (o *responseEncoder) finish() {
	if !o.wroteHeader {
		o.w.Header().Set("Content-Length", strconv.Itoa(o.buf.Len()))
	}
	o.flush()
}
