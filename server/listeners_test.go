package server

import (
	"errors"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/ports"
)

func TestDevelopmentListenersMoveOnlyWhileTheirPortsAreBusy(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		ctx := memnet.Context(t)
		l, err := config.Load(config.Sources{ReadFile: noFile, Flags: map[string]string{"data-dir": t.TempDir()}})
		udp, udpErr := memnet.Of(t).ListenPacket(ctx, "udp", "127.0.0.1:5000")
		tcp, tcpErr := ports.Listen(ctx, "127.0.0.1:8443")
		if err := errors.Join(err, udpErr, tcpErr); err != nil {
			t.Fatal(err)
		}
		expect := func(native, api string) {
			n, err := openNode(ctx, l.Config, nodeOptions{Logger: zap.NewNop(), DefaultListeners: l.DefaultListeners})
			if err != nil {
				t.Fatal(err)
			}
			if a := n.Addrs(); a.Native != native || a.API != api || a.Metrics != "127.0.0.1:8180" {
				t.Errorf("got %+v, want %s and %s", a, native, api)
			}
			if err := n.Close(ctx); err != nil {
				t.Fatal(err)
			}
		}
		expect("127.0.0.1:15000", "127.0.0.1:18443")
		if err := errors.Join(udp.Close(), tcp.Close()); err != nil {
			t.Fatal(err)
		}
		expect("127.0.0.1:5000", "127.0.0.1:8443")
	})
}

func TestOnlyDefaultListenersAlsoServeIPv6(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		ctx := memnet.Context(t)
		n, err := Start(ctx, Options{DataDir: t.TempDir(), Settings: map[string]string{"http.listen": "127.0.0.1:8082"}})
		testutil.Must(t, err)
		for port, want := range map[string]bool{
			"9092": true, "5000": true, "8443": true, "8180": true, "8081": true, "8082": false,
		} {
			conn, err := memnet.Of(t).DialContext(ctx, "tcp", "[::1]:"+port)
			if (err == nil) != want {
				t.Errorf("port %s: got %v", port, err)
			}
			if err == nil {
				conn.Close()
			}
		}
		if _, err := memnet.Of(t).ListenPacket(ctx, "udp", "[::1]:5000"); err == nil {
			t.Error("the native listener has no UDP socket on ::1")
		}
		testutil.Must(t, n.Close(ctx))
		if ports.InUse(ctx, "127.0.0.1:9092", false) || ports.InUse(ctx, "127.0.0.1:5000", true) {
			t.Error("a port is in use after the shutdown")
		}
	})
}

func TestBrokerKeepsRunningWithAnyListenerDisabled(t *testing.T) {
	for _, key := range []string{"kafka.listen", "quic_bind", "api_bind", "metrics_bind", "http.listen"} {
		t.Run(key, func(t *testing.T) {
			memnet.Test(t, func(t *testing.T) {
				ctx := memnet.Context(t)
				n, err := Start(ctx, Options{DataDir: t.TempDir(), Settings: map[string]string{key: ""}})
				testutil.Must(t, err)
				time.Sleep(2 * time.Minute) // the periodic tasks run
				testutil.Must(t, n.Close(ctx))
			})
		})
	}
}
