package network

import (
	"context"
	"net"
)

// Binder opens listening sockets. *net.ListenConfig implements it.
type Binder interface {
	Listen(ctx context.Context, network, addr string) (net.Listener, error)
	ListenPacket(ctx context.Context, network, addr string) (net.PacketConn, error)
}

// Dialer opens connections. *net.Dialer implements it.
type Dialer interface {
	DialContext(ctx context.Context, network, addr string) (net.Conn, error)
}

// Network is a replacement for the operating system's network.
type Network interface {
	Binder
	Dialer
}

type contextKey struct{}

// With returns a context that carries n. If n is nil, the context selects the operating system's network.
func With(ctx context.Context, n Network) context.Context {
	return context.WithValue(ctx, contextKey{}, n)
}

// From returns the network that ctx carries, or nil.
func From(ctx context.Context) Network {
	n, _ := ctx.Value(contextKey{}).(Network)
	return n
}

// BinderOr returns the network that ctx carries, or system if there is none.
func BinderOr(ctx context.Context, system *net.ListenConfig) Binder {
	if n := From(ctx); n != nil {
		return n
	}
	return system
}

// DialerOr returns the network that ctx carries, or system if there is none.
func DialerOr(ctx context.Context, system *net.Dialer) Dialer {
	if n := From(ctx); n != nil {
		return n
	}
	return system
}
