package httpserver

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/testcert"
	"github.com/felixlog/felix/internal/testutil"
)

// pipeListener accepts one pipe. A pipe has no buffer, so the server's writes block as soon as the client stops reading.
type pipeListener struct {
	conns chan net.Conn
	close func()
}

func (l pipeListener) Accept() (net.Conn, error) {
	if c, ok := <-l.conns; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (l pipeListener) Close() error { l.close(); return nil }
func (pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

// sendRequest starts a TLS server whose handler takes the given time, and sends a request to it.
func sendRequest(t *testing.T, takes time.Duration) (*Closer, *bufio.Reader) {
	t.Helper()
	conf := &tls.Config{
		Certificates: []tls.Certificate{testcert.NewCA().Server().TLS}, MinVersion: tls.VersionTLS13,
		SessionTicketsDisabled: true, // the client would not read a ticket before it finishes the handshake
	}
	server := New(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		select {
		case <-time.After(takes):
		case <-r.Context().Done():
			panic(http.ErrAbortHandler)
		}
	}), conf, 0, zap.NewNop())
	closer := NewCloser(server)
	near, far := net.Pipe()
	t.Cleanup(func() { _ = near.Close() })
	conns := make(chan net.Conn, 1)
	conns <- far
	go func() { _ = server.ServeTLS(pipeListener{conns, sync.OnceFunc(func() { close(conns) })}, "", "") }()
	client := tls.Client(near, &tls.Config{InsecureSkipVerify: true}) //nolint:gosec // test certificate
	_, err := io.WriteString(client, "GET / HTTP/1.1\r\nHost: felix\r\n\r\n")
	testutil.Must(t, err)
	synctest.Wait()
	return closer, bufio.NewReader(client)
}

func readResponse(r *bufio.Reader) error {
	resp, err := http.ReadResponse(r, nil)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

func closeWithin(t *testing.T, closer *Closer, timeout time.Duration) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	start := time.Now()
	err := closer.Close(ctx)
	if took := time.Since(start); took > timeout {
		t.Errorf("Close took %v, with a deadline of %v", took, timeout)
	}
	return err
}

func TestTLSClientThatDoesNotReadCannotDelayCloseBeyondItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		closer, responses := sendRequest(t, 0)
		testutil.Must(t, readResponse(responses))
		synctest.Wait()
		if err := closeWithin(t, closer, time.Second); err != nil {
			t.Errorf("got %v, although no request was in flight", err)
		}
	})
}

func TestCloseWaitsForARequestUntilItsDeadline(t *testing.T) {
	for takes, want := range map[time.Duration]error{time.Second: nil, time.Hour: context.DeadlineExceeded} {
		synctest.Test(t, func(t *testing.T) {
			closer, responses := sendRequest(t, takes)
			responded := make(chan bool, 1)
			go func() {
				responded <- readResponse(responses) == nil
				_, _ = io.Copy(io.Discard, responses) // accepts the alert
			}()
			if err := closeWithin(t, closer, 10*time.Second); !errors.Is(err, want) {
				t.Errorf("a request of %v: got %v, want %v", takes, err, want)
			}
			if got := <-responded; got != (want == nil) {
				t.Errorf("a request of %v: got a response: %v", takes, got)
			}
		})
	}
}
