package server

import (
	"errors"
	"testing"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/network/memnet"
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
