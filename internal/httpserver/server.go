package httpserver

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/errcode"
)

const (
	// SmallBytes is the size up to which the connection limit is enough to limit the memory of bodies.
	SmallBytes = 16 << 10
	// memoryWait limits the wait for the memory of a body.
	memoryWait = 10 * time.Second
)

// The errors of ReadBody.
var (
	ErrTooLarge   = errors.New("the request body is too large")
	ErrIncomplete = errors.New("the request body is incomplete, or did not arrive within 30 seconds")
	ErrNoMemory   = errors.New("the node has no memory for the request at present")
)

// New returns an HTTP/1.1 server with limits for slow clients. Its listener should come from connlimit.Listen. conf may
// be nil. A response must be written within a minute of its request.
func New(h http.Handler, conf *tls.Config, maxTokenBytes int, errorLog *zap.Logger) *http.Server {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	return &http.Server{
		Handler: h, TLSConfig: conf, Protocols: protocols, ConnContext: connlimit.ConnContext,
		ReadHeaderTimeout: 10 * time.Second, ReadTimeout: 30 * time.Second, WriteTimeout: time.Minute,
		IdleTimeout: 2 * time.Minute, MaxHeaderBytes: maxTokenBytes + 16<<10, ErrorLog: ErrorLog(errorLog, zap.InfoLevel),
	}
}

// IsChangeByWebPage reports whether a browser has sent r for a web page, and r is not only a read. Any page could
// otherwise use the credentials and the network access of its visitor. Browsers also send Origin with a form.
func IsChangeByWebPage(r *http.Request) bool {
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
	site := r.Header.Get("Sec-Fetch-Site")
	return !isRead && (r.Header.Get("Origin") != "" || site != "" && site != "none")
}

// Reserve adds bytes to memory, and waits for them for a limited time. Its error has the kind Overloaded.
func Reserve(ctx context.Context, pool *budget.Pool, memory *budget.Reservation, bytes int64) error {
	if pool.TryAcquire(memory, bytes) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, memoryWait)
	defer cancel()
	if pool.Acquire(ctx, memory, bytes) != nil {
		return errcode.Newf(errcode.Overloaded, "%w", ErrNoMemory)
	}
	return nil
}

// ReadBody returns the body of r, which may have up to maxBytes. Beyond SmallBytes, it grows memory by copies times the
// size as the data arrives. The caller must release memory.
func ReadBody(
	r *http.Request, maxBytes int, pool *budget.Pool, memory *budget.Reservation, copies int,
) ([]byte, error) {
	if r.Body == nil || r.Body == http.NoBody {
		return nil, nil
	}
	limit := maxBytes + 1 // the further byte shows that there are too many
	if r.ContentLength >= 0 {
		limit = int(min(r.ContentLength, int64(maxBytes))) + 1
	}
	var body []byte
	for size := min(SmallBytes, limit); r.ContentLength <= int64(maxBytes); size = min(2*size, limit) {
		if size > SmallBytes {
			ctx, cancel := context.WithTimeout(r.Context(), memoryWait)
			err := pool.Acquire(ctx, memory, int64(copies*(size-len(body))))
			cancel()
			if err != nil {
				return nil, ErrNoMemory
			}
		}
		body = slices.Grow(body, size-len(body))
		for len(body) < size {
			n, err := r.Body.Read(body[len(body):size])
			body = body[:len(body)+n]
			if errors.Is(err, io.EOF) && len(body) <= maxBytes {
				return body, nil
			} else if err != nil && !errors.Is(err, io.EOF) {
				return nil, ErrIncomplete
			}
		}
		if size == limit {
			break
		}
	}
	// Most clients read no response until they have sent the whole request. The read timeout limits this.
	pool.Release(memory)
	_, _ = io.Copy(io.Discard, r.Body)
	return nil, ErrTooLarge
}
