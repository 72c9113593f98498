package client_test

import (
	"errors"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

// udpPath is a proxy that silently drops datagrams larger than maxBytes.
type udpPath struct {
	front    *net.UDPConn
	maxBytes atomic.Int64
	wg       sync.WaitGroup
}

// connectThroughPath starts a server and a client that talk only through a udpPath. By default, their idle timeouts
// never expire.
func connectThroughPath(
	t *testing.T, onConnection func(string, error), options ...func(*client.Config),
) (*testServer, *client.Client, *udpPath) {
	t.Helper()
	testutil.RequireQUIC(t)
	front, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	p, addr := &udpPath{front: front}, front.LocalAddr().String()
	p.maxBytes.Store(1472)
	t.Cleanup(func() {
		_ = front.Close()
		p.wg.Wait()
	})
	s := &testServer{t: t, Server: servertest.Start(t, servertest.WithSetting("client_advertise_addr", addr),
		servertest.WithSetting("FELIX_MAX_IDLE_TIMEOUT_MS", "3600000"))}
	target := net.UDPAddrFromAddrPort(netip.MustParseAddrPort(s.Addrs().Native))
	p.wg.Go(func() { p.serve(target) })
	return s, s.connect(func(c *client.Config) {
		c.Addrs, c.IdleTimeout, c.DialTimeout, c.OnConnection = []string{addr}, time.Hour, testTimeout, onConnection
		for _, option := range options {
			option(c)
		}
	}), p
}

// serve relays datagrams between clients and target until the proxy's socket is closed.
func (p *udpPath) serve(target *net.UDPAddr) {
	backs := map[netip.AddrPort]*net.UDPConn{}
	p.receive(p.front, func(b []byte, from netip.AddrPort) {
		if backs[from] == nil {
			back, err := net.DialUDP("udp", nil, target)
			if err != nil {
				return // the client retransmits
			}
			backs[from] = back
			p.wg.Go(func() {
				p.receive(back, func(b []byte, _ netip.AddrPort) { _, _ = p.front.WriteToUDPAddrPort(b, from) })
			})
		}
		_, _ = backs[from].Write(b)
	})
	for _, back := range backs {
		_ = back.Close()
	}
}

// receive calls forward for each datagram of at most maxBytes, until socket is closed.
func (p *udpPath) receive(socket *net.UDPConn, forward func([]byte, netip.AddrPort)) {
	for b := make([]byte, 2048); ; {
		n, from, err := socket.ReadFromUDPAddrPort(b)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err == nil && int64(n) <= p.maxBytes.Load() {
			forward(b[:n], from)
		}
	}
}

func TestDeliveryContinuesWhenPathMTUShrinks(t *testing.T) {
	t.Parallel()
	s, c, path := connectThroughPath(t, nil)
	stream, ctx := s.CreateStream("orders", 1), testContext(t)
	sub, err := c.Subscribe(ctx, stream, client.SubscribeOptions{})
	must(t, err)
	p, err := c.NewPublisher(stream, client.PublisherOptions{})
	must(t, err)
	for i := range 60 {
		if i == 50 { // path MTU discovery would have finished by now
			path.maxBytes.Store(1232) // IPv6 with an MTU of 1,280
		}
		_, err := p.Publish(ctx, client.Record{Value: make([]byte, 20_000)})
		must(t, err)
		readValues(t, sub, 1)
	}
}

func TestIdleSubscriberDetectsRestartWithoutIdleTimeout(t *testing.T) {
	t.Parallel()
	reset := make(chan struct{})
	onReset := sync.OnceFunc(func() { close(reset) })
	s, c, path := connectThroughPath(t, func(_ string, err error) {
		if _, ok := errors.AsType[*quic.StatelessResetError](err); ok {
			onReset()
		}
	})
	stream, ctx := s.CreateStream("orders", 1), testContext(t)
	sub, err := c.Subscribe(ctx, stream, client.SubscribeOptions{})
	must(t, err)
	path.maxBytes.Store(0) // as after a crash, the client receives no CONNECTION_CLOSE
	s.Restart()
	path.maxBytes.Store(1472)
	select {
	case <-reset:
	case <-ctx.Done():
		t.Fatal("the client received no stateless reset")
	}
	p, err := c.NewPublisher(stream, client.PublisherOptions{})
	must(t, err)
	_, err = p.Publish(ctx, client.Record{Value: []byte("v")})
	must(t, err)
	readValues(t, sub, 1)
}

func TestSilentConnectionTimesOut(t *testing.T) {
	t.Parallel()
	var timedOut atomic.Bool
	_, _, path := connectThroughPath(t, func(_ string, err error) {
		if errors.As(err, new(*quic.IdleTimeoutError)) {
			timedOut.Store(true)
		}
	}, func(c *client.Config) { c.IdleTimeout = 0 }) // the default
	path.maxBytes.Store(0)
	testutil.EventuallyWithin(t, testTimeout, "the idle timeout", timedOut.Load)
}
