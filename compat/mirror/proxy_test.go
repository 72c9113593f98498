package mirror

import (
	"io"
	"net"
	"sync"
	"testing"
)

// proxy forwards TCP connections, unchanged, to a server that can be replaced.
type proxy struct {
	listener net.Listener
	wg       sync.WaitGroup

	mu     sync.Mutex
	server string
	conns  []net.Conn
}

func startProxy(t *testing.T) *proxy {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	p := &proxy{listener: listener}
	p.wg.Go(func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			p.forward(t, client)
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		p.switchTo("")
		p.wg.Wait()
	})
	return p
}

func (p *proxy) addr() string { return p.listener.Addr().String() }

func (p *proxy) forward(t *testing.T, client net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	server, err := new(net.Dialer).DialContext(t.Context(), "tcp", p.server)
	if err != nil {
		_ = client.Close()
		return
	}
	p.conns = append(p.conns, client, server)
	for from, to := range map[net.Conn]net.Conn{client: server, server: client} {
		p.wg.Go(func() {
			_, _ = io.Copy(to, from) // ends when either side closes
			_ = to.Close()
		})
	}
}

// switchTo closes all connections, and forwards new ones to server. If server is empty, it closes those too.
func (p *proxy) switchTo(server string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.conns {
		_ = c.Close()
	}
	p.server, p.conns = server, nil
}
