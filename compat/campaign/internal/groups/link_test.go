package groups

import (
	"errors"
	"io"
	"net"
	"testing"
)

func TestLinkDisconnectsAndReconnects(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	l := newLink()
	dial := func() (client, server net.Conn) {
		t.Helper()
		client, err := l.dial(t.Context(), "tcp", listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		server, err = listener.Accept()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { server.Close() })
		return client, server
	}
	first, _ := dial()
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	_, server := dial()
	if len(l.conns) != 1 {
		t.Errorf("%d open connections are known, want 1", len(l.conns))
	}
	l.disconnect()
	if _, err := server.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("read after disconnect returned %v, want EOF", err)
	}
	if _, err := l.dial(t.Context(), "tcp", listener.Addr().String()); !errors.Is(err, errLinkDown) {
		t.Errorf("dial while cut: %v", err)
	}
	l.reconnect()
	dial()
	if len(l.conns) != 1 {
		t.Errorf("%d tracked connections after reconnect, want 1", len(l.conns))
	}
}
