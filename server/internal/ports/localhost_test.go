package ports

import (
	"context"
	"errors"
	"net"
	"strings"
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

func TestPortThatIsTakenOnOneFamilyIsBusy(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		ctx := memnet.Context(t)
		other, err := Listen(ctx, "[::1]:5000")
		testutil.Must(t, err)
		defer other.Close()
		if got := Choose(ctx, "127.0.0.1:5000", true); got != "127.0.0.1:15000" {
			t.Errorf("chose %s", got)
		}
		if _, err := ListenLocalhost(ctx, "127.0.0.1:5000"); !errors.Is(err, syscall.EADDRINUSE) {
			t.Errorf("got %v, want the address in use", err)
		}
		explicit, err := Listen(ctx, "127.0.0.1:5000") // the failed attempt has released it
		testutil.Must(t, err)
		explicit.Close()
	})
}

func TestListenerOnLocalhostServesBothFamilies(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		ctx := memnet.Context(t)
		for addr, wantIPv6 := range map[string]bool{"localhost:5000": true, "127.0.0.1:5001": false} {
			ln, err := Listen(ctx, addr)
			testutil.Must(t, err)
			other, err := Listen(ctx, IPv6Twin(ln.Addr().String()))
			if errors.Is(err, syscall.EADDRINUSE) != wantIPv6 {
				t.Errorf("a second listener on ::1 beside %s got %v", addr, err)
			}
			if err == nil {
				other.Close()
			}
			ln.Close()
		}
	})
}

type withoutIPv6 struct{ network.Network }

func (n withoutIPv6) Listen(ctx context.Context, family, addr string) (net.Listener, error) {
	if strings.HasPrefix(addr, "[") {
		return nil, syscall.EADDRNOTAVAIL
	}
	return n.Network.Listen(ctx, family, addr)
}

func TestHostWithoutIPv6ListensOnIPv4(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		ctx := network.With(t.Context(), withoutIPv6{memnet.Of(t)})
		if InUse(ctx, "127.0.0.1:9092", false) {
			t.Error("a free port is in use")
		}
		ln, err := ListenLocalhost(ctx, "127.0.0.1:9092")
		testutil.Must(t, err)
		ln.Close()
	})
}
