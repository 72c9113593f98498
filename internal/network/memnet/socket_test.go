package memnet

import (
	"errors"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/testutil"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestStreamHasLatencyBackpressureAndAnEnd(t *testing.T) {
	Test(t, func(t *testing.T) {
		n, start := Of(t), time.Now()
		n.SetLatency(time.Second)
		ln, err := n.Listen(t.Context(), "tcp", "127.0.0.1:0")
		must(t, err)
		near, err := n.DialContext(t.Context(), "tcp", ln.Addr().String())
		must(t, err)
		far, err := ln.Accept()
		must(t, err)
		go func() {
			_, _ = near.Write(make([]byte, streamBufferBytes+1))
			_ = near.Close()
		}()
		if got, err := io.ReadAll(far); err != nil || len(got) != streamBufferBytes+1 {
			t.Errorf("read %d bytes, %v", len(got), err)
		}
		testutil.ExpectElapsed(t, start, 2*time.Second) // the last byte waits for the first to be read
		must(t, ln.Close())
		if _, err := n.DialContext(t.Context(), "tcp", ln.Addr().String()); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("dial after close: %v", err)
		}
	})
}

func TestDroppedPacketsDoNotArrive(t *testing.T) {
	Test(t, func(t *testing.T) {
		n := Of(t)
		n.DropPackets(func(_ string, size int) bool { return size > 2 })
		socket, err := n.ListenPacket(t.Context(), "udp", ":0")
		must(t, err)
		for _, packet := range []string{"lost", "ok"} {
			_, err := socket.WriteTo([]byte(packet), socket.LocalAddr())
			must(t, err)
		}
		b := make([]byte, 10)
		if size, _, err := socket.ReadFrom(b); err != nil || string(b[:size]) != "ok" {
			t.Errorf("got %q, %v", b[:size], err)
		}
		must(t, socket.Close())
		if _, _, err := socket.ReadFrom(b); !errors.Is(err, net.ErrClosed) {
			t.Errorf("read after close: %v", err)
		}
	})
}
