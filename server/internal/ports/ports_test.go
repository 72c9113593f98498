package ports

import (
	"context"
	"errors"
	"net"
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/network"
)

// lenientNetwork lets every bind succeed, as macOS does beside a listener on the wildcard address.
type lenientNetwork struct {
	net.ListenConfig
	net.Dialer
}

func (n *lenientNetwork) Listen(ctx context.Context, protocol, _ string) (net.Listener, error) {
	return n.ListenConfig.Listen(ctx, protocol, "127.0.0.1:0")
}

func TestPortIsInUseEvenIfItCanBeBound(t *testing.T) {
	n := new(lenientNetwork)
	ln, err := n.Listen(t.Context(), "tcp", "")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	for addr, want := range map[string]bool{ln.Addr().String(): true, "127.0.0.1:1": false} {
		if got := InUse(network.With(t.Context(), n), addr, false); got != want {
			t.Errorf("%s: got %t, want %t", addr, got, want)
		}
	}
}

// wildcardProgram is a machine like macOS, on which a program listens on all addresses and every bind succeeds.
type wildcardProgram struct{ net.ListenConfig }

func (*wildcardProgram) Listen(context.Context, string, string) (net.Listener, error) {
	return nil, nil
}

func (*wildcardProgram) DialContext(context.Context, string, string) (net.Conn, error) {
	conn, _ := net.Pipe()
	return conn, nil
}

func TestListenDoesNotTakeTheLocalClientsOfAnotherProgram(t *testing.T) {
	ctx := network.With(t.Context(), &wildcardProgram{})
	if _, err := Listen(ctx, "127.0.0.1:9092"); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("got %v, want the address in use", err)
	}
}
