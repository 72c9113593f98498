package harness

import (
	"context"
	"errors"
	"io"
	"log" //nolint:depguard // httputil takes this logger
	"net"
	"net/http"
	"net/http/httputil"
	"sync"
	"time"
)

// S3Proxy forwards HTTP requests to an S3 server, and injects faults. It is safe for concurrent use.
type S3Proxy struct {
	Addr string

	server    http.Server
	transport http.Transport
	forward   httputil.ReverseProxy
	serving   sync.WaitGroup

	mu    sync.Mutex
	cut   bool
	delay time.Duration
	// changed is closed and replaced when the fault changes.
	changed chan struct{}
	conns   map[net.Conn]bool
}

// StartS3Proxy listens on a free port of ip, and forwards to the host and port in target. The caller must close it.
func StartS3Proxy(ip, target string) (*S3Proxy, error) {
	listener, err := net.Listen("tcp", ip+":0")
	if err != nil {
		return nil, err
	}
	p := &S3Proxy{Addr: listener.Addr().String(), changed: make(chan struct{}), conns: map[net.Conn]bool{}}
	p.transport.DisableCompression, p.transport.MaxIdleConnsPerHost = true, 64
	p.forward = httputil.ReverseProxy{
		// The Host header stays, because it is signed.
		Rewrite:   func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", target },
		Transport: &p.transport, ErrorLog: log.New(io.Discard, "", 0),
	}
	p.server.Handler, p.server.ConnState = http.HandlerFunc(p.serve), p.track
	p.serving.Go(func() { _ = p.server.Serve(listener) }) // fails only after Close
	return p, nil
}

// Cut closes all connections, including those with a request in flight, and closes new ones until Restore.
func (p *S3Proxy) Cut() { p.set(true, 0) }

// Stall holds new requests until Restore, which forwards them.
func (p *S3Proxy) Stall() { p.set(false, 24*time.Hour) }

// Delay holds each new request for d.
func (p *S3Proxy) Delay(d time.Duration) { p.set(false, d) }

// Restore ends the fault.
func (p *S3Proxy) Restore() { p.set(false, 0) }

// Close stops the proxy.
func (p *S3Proxy) Close() error {
	err := p.server.Close()
	p.Cut()
	p.serving.Wait()
	p.transport.CloseIdleConnections()
	return err
}

func (p *S3Proxy) set(cut bool, delay time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cut, p.delay = cut, delay
	if cut {
		for c := range p.conns {
			_ = c.Close()
		}
	}
	close(p.changed)
	p.changed = make(chan struct{})
}

func (p *S3Proxy) track(c net.Conn, state http.ConnState) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case state == http.StateClosed:
		delete(p.conns, c)
	case p.cut:
		_ = c.Close()
	default:
		p.conns[c] = true
	}
}

func (p *S3Proxy) serve(w http.ResponseWriter, r *http.Request) {
	if p.hold(r.Context()) == nil {
		p.forward.ServeHTTP(w, r)
	}
}

// hold waits for the current delay. It fails if the request must be dropped.
func (p *S3Proxy) hold(ctx context.Context) error {
	for arrived := time.Now(); ; {
		p.mu.Lock()
		cut, delay, changed := p.cut, p.delay, p.changed
		p.mu.Unlock()
		if cut {
			return errors.New("the connection is cut")
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(delay - time.Since(arrived)):
			return nil
		case <-changed:
		}
	}
}
