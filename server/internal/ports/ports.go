package ports

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"
	"time"

	"github.com/felixlog/felix/internal/network"
)

const dialTimeout = 200 * time.Millisecond

// TryBind checks that addr can be bound on TCP, and also on UDP if udp is set.
func TryBind(ctx context.Context, addr string, udp bool) error {
	return tryBind(ctx, &net.ListenConfig{}, addr, udp)
}

func tryBind(ctx context.Context, binder network.Binder, addr string, udp bool) error {
	ln, err := binder.Listen(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	if err := ln.Close(); err != nil || !udp {
		return err
	}
	socket, err := binder.ListenPacket(ctx, "udp", addr)
	if err != nil {
		return err
	}
	return socket.Close()
}

// InUse reports whether another program listens on a loopback address or its IPv6Twin: on TCP or, if udp is set,
// on UDP.
func InUse(ctx context.Context, addr string, udp bool) bool {
	if twin := IPv6Twin(addr); twin != "" && InUse(ctx, twin, udp) {
		return true
	}
	if errors.Is(tryBind(ctx, network.BinderOr(ctx, &net.ListenConfig{}), addr, udp), syscall.EADDRINUSE) {
		return true
	}
	return responds(ctx, addr)
}

// Listen binds a TCP address. Unlike net.Listen, it treats 0.0.0.0 as IPv4 only, and fails with EADDRINUSE on every
// platform if another program serves a loopback address. The name localhost means both 127.0.0.1 and ::1.
func Listen(ctx context.Context, addr string) (net.Listener, error) {
	if resolved, isLocalhost := ResolveLocalhost(addr); isLocalhost {
		return ListenLocalhost(ctx, resolved)
	}
	family := "tcp"
	if at, err := netip.ParseAddrPort(addr); err == nil {
		if at.Addr().Is4() {
			family = "tcp4"
		}
		if at.Addr().IsLoopback() && at.Port() != 0 && responds(ctx, addr) {
			return nil, &net.OpError{Op: "listen", Net: family, Addr: net.TCPAddrFromAddrPort(at), Err: syscall.EADDRINUSE}
		}
	}
	return network.BinderOr(ctx, &net.ListenConfig{}).Listen(ctx, family, addr)
}

// responds reports whether a program accepts TCP connections on addr. Binding cannot show that on macOS, where it
// succeeds beside a program that listens on the wildcard address, and takes that program's local clients.
func responds(ctx context.Context, addr string) bool {
	conn, err := network.DialerOr(ctx, &net.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", addr)
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}

// Choose returns a substitute for a default address that is in use, such as port 15000 for 5000, or else addr. The
// candidates are fixed, so that a node returns to the same port and the nodes of a cluster do not compete.
func Choose(ctx context.Context, addr string, udp bool) string {
	const offset, step, attempts = 10000, 10, 10
	at, err := netip.ParseAddrPort(addr)
	if err != nil || !InUse(ctx, addr, udp) {
		return addr
	}
	for i := range uint16(attempts) {
		if next := netip.AddrPortFrom(at.Addr(), at.Port()+offset+i*step).String(); !InUse(ctx, next, udp) {
			return next
		}
	}
	return addr
}
