package ports

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"syscall"
)

// IPv6Twin returns the address with the same port on ::1 if addr is on 127.0.0.1, and otherwise "". Most machines
// resolve localhost to both.
func IPv6Twin(addr string) string {
	if port, ok := strings.CutPrefix(addr, "127.0.0.1:"); ok {
		return "[::1]:" + port
	}
	return ""
}

// ResolveLocalhost returns the address on 127.0.0.1 and true if addr's host is localhost, and otherwise addr and false.
// A listener on that name must also serve its IPv6Twin, because clients choose either.
func ResolveLocalhost(addr string) (string, bool) {
	if host, port, err := net.SplitHostPort(addr); err == nil && strings.EqualFold(host, "localhost") {
		return net.JoinHostPort("127.0.0.1", port), true
	}
	return addr, false
}

// IgnoreMissingIPv6 returns the error of binding an IPv6Twin only if the port is in use. Another program would then get
// some of the clients of localhost. Any other error means that the host lacks IPv6, which systems report in many ways.
func IgnoreMissingIPv6(err error) error {
	if errors.Is(err, syscall.EADDRINUSE) {
		return err
	}
	return nil
}

// ListenLocalhost is like Listen, but also serves the IPv6Twin of addr if the host has it. The listener's Addr is addr.
func ListenLocalhost(ctx context.Context, addr string) (net.Listener, error) {
	first, err := Listen(ctx, addr)
	if err != nil {
		return nil, err
	}
	twin := IPv6Twin(first.Addr().String())
	if twin == "" {
		return first, nil
	}
	second, err := Listen(ctx, twin)
	switch {
	case err == nil:
		return merge(first, second), nil
	case IgnoreMissingIPv6(err) == nil:
		return first, nil
	default:
		return nil, errors.Join(err, first.Close())
	}
}

// merged accepts the connections of several listeners.
type merged struct {
	listeners []net.Listener
	accepted  chan accepted
	closed    chan struct{}
	closeOnce sync.Once
	wg        sync.WaitGroup
}

type accepted struct {
	conn net.Conn
	err  error
}

func merge(listeners ...net.Listener) *merged {
	m := &merged{listeners: listeners, accepted: make(chan accepted), closed: make(chan struct{})}
	for _, ln := range listeners {
		m.wg.Go(func() { m.relay(ln) })
	}
	return m
}

// relay also passes on errors, so that the caller of Accept paces the retries.
func (m *merged) relay(ln net.Listener) {
	for {
		conn, err := ln.Accept()
		select {
		case m.accepted <- accepted{conn, err}:
		case <-m.closed:
			if conn != nil {
				_ = conn.Close()
			}
			return
		}
	}
}

func (m *merged) Accept() (net.Conn, error) {
	select {
	case a := <-m.accepted:
		return a.conn, a.err
	case <-m.closed:
		return nil, net.ErrClosed
	}
}

func (m *merged) Addr() net.Addr { return m.listeners[0].Addr() }

func (m *merged) Close() (err error) {
	m.closeOnce.Do(func() {
		close(m.closed)
		for _, ln := range m.listeners {
			err = errors.Join(err, ln.Close())
		}
	})
	m.wg.Wait()
	return err
}
