package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/stall"
	"github.com/felixlog/felix/internal/udp"
)

// Transport selects how a Client reaches servers. Both transports use the same address, TLS settings and token.
type Transport string

// Transports.
const (
	// TransportAuto uses QUIC, and falls back to TCP if QUIC gets no response. Cache calls prefer TCP.
	TransportAuto Transport = "auto"
	// TransportQUIC uses only QUIC, with one UDP socket for each connection.
	TransportQUIC Transport = "quic"
	// TransportTCP uses only TLS on TCP. It needs less CPU time than QUIC, but a socket for each shard that is
	// published or subscribed to.
	TransportTCP Transport = "tcp"
)

const (
	// fallbackDelay is the head start of the preferred transport, as in Happy Eyeballs (RFC 8305).
	fallbackDelay = 250 * time.Millisecond
	// fallbackMemory is how long TCP is preferred for new connections after a fallback.
	fallbackMemory = 5 * time.Minute
)

// link is an established connection of either transport.
type link struct {
	q       transport.Conn
	tcp     bool
	release func() // frees the socket after q has closed
}

// target is a server to dial.
type target struct {
	remotes []*net.UDPAddr // all addresses of its host
	tls     *tls.Config
}

// openLink connects to addr with the configured transport. DialTimeout starts after the lookup.
func (c *Client) openLink(ctx context.Context, addr string, role connRole) (link, error) {
	ctx = network.With(ctx, network.From(c.ctx))
	remotes, err := c.resolveAddrs(ctx, addr)
	if err != nil {
		return link{}, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, c.cfg.DialTimeout, errDialTimeout)
	defer cancel()
	host, _, _ := net.SplitHostPort(addr)
	to := target{remotes: remotes, tls: c.tlsFor(cmp.Or(host, "localhost"))} // an empty name would skip the check
	if role == roleCache {
		return c.dialEach(ctx, to, true)
	}
	if c.cfg.Transport != TransportAuto {
		return c.dialEach(ctx, to, c.cfg.Transport == TransportTCP)
	}
	until := c.preferTCPUntil.Load()
	preferTCP := until != nil && time.Now().Before(*until)
	l, err := c.raceTransports(ctx, to, preferTCP)
	if err == nil && l.tcp && !preferTCP {
		l = c.retryQUIC(ctx, l, to.tls)
	}
	switch {
	case err != nil:
	case !l.tcp:
		c.preferTCPUntil.Store(nil)
	case !preferTCP:
		c.preferTCPUntil.Store(new(time.Now().Add(fallbackMemory)))
	}
	return l, err
}

// retryQUIC replaces a TCP link if its server responds to a new QUIC handshake. TCP may have won only because the
// server started after the first QUIC packets were sent.
func (c *Client) retryQUIC(ctx context.Context, tcp link, conf *tls.Config) link {
	ctx, cancel := context.WithTimeout(ctx, fallbackDelay)
	defer cancel()
	remote, _ := tcp.q.RemoteAddr().(*net.TCPAddr)
	l, err := c.dialQUIC(ctx, net.UDPAddrFromAddrPort(remote.AddrPort()), conf)
	if err != nil {
		return tcp
	}
	_ = tcp.q.CloseWithError(noError, "")
	return l
}

// raceTransports starts the second transport when the first has failed or has used its head start. A rejection over
// QUIC is final. A failure over TCP is not, because another program may own that port.
func (c *Client) raceTransports(ctx context.Context, to target, tcpFirst bool) (link, error) {
	type result struct {
		link
		err error
	}
	var dials sync.WaitGroup
	defer dials.Wait()
	ctx, cancel := context.WithCancel(ctx)
	results, pending := make(chan result), 0
	defer func() {
		for cancel(); pending > 0; pending-- {
			if loser := <-results; loser.err == nil {
				_ = loser.q.CloseWithError(noError, "")
				loser.release()
			}
		}
	}()
	var err error
	for order := []bool{tcpFirst, !tcpFirst}; len(order)+pending > 0; {
		var headStart <-chan time.Time
		if len(order) > 0 {
			tcp := order[0]
			order, pending, headStart = order[1:], pending+1, time.After(fallbackDelay)
			dials.Go(func() {
				l, err := c.dialEach(ctx, to, tcp)
				results <- result{l, err}
			})
		}
		select {
		case <-headStart:
		case r := <-results:
			if pending--; r.err == nil || !r.tcp && !isUnreachable(r.err) {
				return r.link, r.err
			}
			if r.tcp && errors.Is(r.err, network.ErrRefused) && refusesUDP(ctx, to.remotes) {
				return link{}, r.err
			}
			if err == nil || !isUnreachable(r.err) || !r.tcp && isUnreachable(err) {
				err = r.err // the most informative error: a server's, and otherwise QUIC's
			}
		}
	}
	return link{}, err
}

// refusesUDP reports whether every address rejects a datagram with an ICMP error. QUIC cannot see that error, because
// its socket is not connected, and would wait for its timeout.
func refusesUDP(ctx context.Context, remotes []*net.UDPAddr) bool {
	if network.From(ctx) != nil {
		return false // a simulated network has no ICMP
	}
	for _, remote := range remotes {
		conn, err := net.DialUDP("udp", nil, remote)
		if err != nil {
			continue // QUIC cannot reach it either, as with an IPv6 address on an IPv4 host
		}
		stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
		_ = conn.SetDeadline(time.Now().Add(fallbackDelay))
		probe := []byte{0} // too short for a server to respond
		if _, err = conn.Write(probe); err == nil {
			_, err = conn.Read(probe)
		}
		stop()
		_ = conn.Close()
		if !errors.Is(err, network.ErrRefused) {
			return false
		}
	}
	return true
}

// isUnreachable reports whether a dial failed without a response from a server.
func isUnreachable(err error) bool {
	if failed, ok := errors.AsType[*quic.TransportError](err); ok {
		return !failed.Remote && failed.ErrorCode == quic.InternalError // a local firewall rejected the packet
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Op != "remote error" // a TLS alert
	}
	timeout, ok := errors.AsType[net.Error](err)
	return ok && timeout.Timeout() || errors.Is(err, errDialTimeout) || errors.Is(err, context.Canceled)
}

// dialEach tries each address with an equal share of the remaining time.
func (c *Client) dialEach(ctx context.Context, to target, tcp bool) (l link, err error) {
	dial := c.dialQUIC
	if tcp {
		dial = c.dialTCP
	}
	deadline, _ := ctx.Deadline()
	for i, remote := range to.remotes {
		share := time.Until(deadline) / time.Duration(len(to.remotes)-i)
		part, cancel := context.WithTimeoutCause(ctx, share, errDialTimeout)
		next, nextErr := dial(part, remote, to.tls)
		if nextErr != nil && part.Err() != nil {
			nextErr = context.Cause(part)
		}
		cancel()
		if nextErr == nil {
			return next, nil
		}
		if err == nil || isUnreachable(err) {
			err = nextErr
		}
	}
	return link{tcp: tcp}, err
}

func (c *Client) dialTCP(ctx context.Context, remote *net.UDPAddr, conf *tls.Config) (link, error) {
	q, err := transport.DialTCP(ctx, remote.String(), transport.TCPOptions{
		TLS: conf, IdleTimeout: c.cfg.IdleTimeout, HandshakeTimeout: c.cfg.DialTimeout,
		MaxStreams: int(c.quic.MaxIncomingUniStreams), ReceiveBufferBytes: c.cfg.StreamWindowBytes,
	})
	return link{q: q, tcp: true, release: func() {}}, err
}

// dialQUIC gives each connection its own UDP socket, so that connections receive in parallel.
func (c *Client) dialQUIC(ctx context.Context, remote *net.UDPAddr, conf *tls.Config) (link, error) {
	socket, err := network.BinderOr(ctx, &net.ListenConfig{}).ListenPacket(ctx, "udp", ":0")
	if err != nil {
		return link{}, err
	}
	packets, err := udp.New(socket)
	if err != nil {
		return link{}, errors.Join(err, socket.Close())
	}
	endpoint := &quic.Transport{Conn: packets}
	release := func() { _, _ = endpoint.Close(), socket.Close() }
	q, err := endpoint.Dial(ctx, remote, conf, c.quic)
	if err != nil {
		release()
		return link{}, err
	}
	return link{q: transport.QUIC(q), release: release}, nil
}

// isHostPort reports whether an address that a server has sent is a host name or an IP address with a port number.
func isHostPort(addr string) bool {
	host, port, err := net.SplitHostPort(addr)
	_, portErr := strconv.ParseUint(port, 10, 16)
	return err == nil && portErr == nil && host != ""
}

// resolveAddrs returns all addresses for a host:port.
func (c *Client) resolveAddrs(ctx context.Context, addr string) ([]*net.UDPAddr, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	number, err := net.DefaultResolver.LookupPort(ctx, "udp", port)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)() // Close waits for the dial
	defer stall.Pause(c.ctx)()
	ips, err := network.LookupHost(ctx, host)
	if err != nil {
		return nil, err
	}
	out := make([]*net.UDPAddr, len(ips))
	for i, ip := range ips {
		parsed, err := netip.ParseAddr(ip)
		if err != nil {
			return nil, &net.DNSError{Name: host, Err: "no such host", IsNotFound: true}
		}
		out[i] = net.UDPAddrFromAddrPort(netip.AddrPortFrom(parsed.Unmap(), uint16(number)))
	}
	return out, nil
}
