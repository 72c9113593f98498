package transport

import (
	"context"
	"errors"
	"net"
	"net/netip"

	"github.com/felixlog/felix/internal/network"
)

// listenAttempts is how many ports Listen tries if it may choose one.
const listenAttempts = 32

// Listen binds a UDP socket to addr and, if withTCP is set, a TCP listener to the same port number.
func Listen(ctx context.Context, addr string, withTCP bool) (udp net.PacketConn, tcp net.Listener, err error) {
	family := ""
	if at, err := netip.ParseAddrPort(addr); err == nil && at.Addr().Is4() {
		family = "4"
	}
	lc := net.ListenConfig{KeepAlive: -1} // newSocket configures it
	lc.SetMultipathTCP(false)             // it lacks some socket options
	binder := network.BinderOr(ctx, &lc)
	for range listenAttempts {
		bound := addr
		if withTCP { // first, because Linux then chooses a port that outgoing connections avoid
			if tcp, err = binder.Listen(ctx, "tcp"+family, addr); err != nil {
				return nil, nil, err
			}
			bound = tcp.Addr().String()
		}
		if udp, err = binder.ListenPacket(ctx, "udp"+family, bound); err == nil {
			return udp, tcp, nil
		}
		if !withTCP {
			break
		}
		err = errors.Join(err, tcp.Close())
		if _, port, _ := net.SplitHostPort(addr); port != "0" && port != "" {
			break
		}
	}
	return nil, nil, err
}
