package client

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/network"
)

const (
	// silenceTimeout is how long a server in a cluster may be silent before the client turns to another one.
	silenceTimeout = 500 * time.Millisecond
	// maxRoundTrip limits the round-trip time that is added to the short timeouts in this file.
	maxRoundTrip = time.Second
	// queryRoundTrips is the number of round trips that a metadata request can take. Over TCP it may need a new stream,
	// with a TCP handshake, a TLS handshake, a hello and authentication. One more allows for jitter.
	queryRoundTrips = 6
	// redialTimeout replaces silenceTimeout when dialing a server that has already failed.
	redialTimeout = 50 * time.Millisecond
	// silenceCheckInterval is how often a connection to a cluster is checked for received packets.
	silenceCheckInterval = silenceTimeout / 4
	// discoveryInterval is how often the client asks the servers that it uses for the cluster's topology.
	discoveryInterval = 2 * time.Second
	// isolatedInterval replaces discoveryInterval while a server is isolated, but has not been replaced yet.
	isolatedInterval = 500 * time.Millisecond
	// rejectedInterval replaces discoveryInterval after a rejection, such as that of an expired token.
	rejectedInterval = 30 * time.Second

	// probeInterval is how often an idle connection is probed, so that a restart of its server is noticed.
	probeInterval = time.Second
)

var (
	errServerAvoided  = errors.New("server is silent or shutting down")
	errServerLost     = errors.New("server is silent, and the cluster reports it as unavailable")
	errServerIsolated = errors.New("server has lost contact with its cluster")
)

// noteServer records a server that a response has named. The second distinct node enables the failover logic.
func (c *Client) noteServer(node, addr string) {
	if node == "" {
		return
	}
	c.addServer(addr)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.firstNode == "" {
		c.firstNode = node
	}
	if node != c.firstNode && !c.closed && !c.clustered.Swap(true) {
		c.wg.Go(c.watchCluster)
	}
}

// watchCluster discovers new servers and leaves isolated ones until the client is closed. An isolated server is not
// silent, and it keeps naming itself as a leader, so only asking it reveals the problem.
func (c *Client) watchCluster() {
	for wait := discoveryInterval; await.Sleep(c.ctx, wait) == nil; {
		wait = discoveryInterval
		for _, cn := range c.newestConnections() {
			if cn.silent.Load() || cn.draining.Load() {
				continue
			}
			ctx, cancel := context.WithTimeout(c.ctx, 2*silenceTimeout+queryRoundTrips*cn.roundTripTime())
			if _, err := cn.topology(ctx); errors.As(err, new(*Error)) && !isFailover(err) {
				wait = rejectedInterval
			}
			cancel()
		}
		if c.leaveIsolated(c.ctx) {
			wait = isolatedInterval
		}
	}
}

func (c *Client) newestConnections() []*conn {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Values(c.newest))
}

// leaveIsolated disconnects from the isolated servers that another server reports as unavailable, and reports whether
// others remain. Those stay in use, because the rest of the cluster may be down.
func (c *Client) leaveIsolated(ctx context.Context) (remaining bool) {
	for _, cn := range c.newestConnections() {
		if !cn.isolated.Load() {
			continue
		}
		if !cn.isReportedDown(ctx) { // this also makes the other server the preferred one
			remaining = true
			continue
		}
		cn.notify(errServerIsolated)
		c.mu.Lock()
		clear(c.routes)
		clear(c.cacheRoutes)
		slots := slices.Collect(maps.Values(c.slots))
		c.mu.Unlock()
		for _, s := range slots {
			if open := s.cn.Load(); open != nil && open.addr == cn.addr {
				_ = open.q.CloseWithError(noError, errServerIsolated.Error())
			}
		}
	}
	return remaining
}

// chooseSeed dials the configured addresses in staggered order, as in Happy Eyeballs (RFC 8305), and prefers the first
// that connects. If none does, it returns the error of the last address.
func (c *Client) chooseSeed(ctx context.Context) error {
	var dials sync.WaitGroup
	defer dials.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	addrs := c.cfg.Addrs
	errs, finished := make([]error, len(addrs)), make(chan int, len(addrs))
	for started, failed := 0, 0; failed < len(addrs); {
		if i := started; i < len(addrs) {
			started++
			dials.Go(func() {
				_, errs[i] = c.connection(ctx, slotKey{addrs[i], roleRequests, 0})
				finished <- i
			})
		}
		select {
		case <-time.After(silenceTimeout):
		case i := <-finished:
			if errs[i] == nil {
				c.preferred = i // no other goroutine uses it before discovery
				return nil
			}
			failed++
		}
	}
	return errs[len(addrs)-1]
}

// backgroundDial is a connection attempt that continues after its callers have turned to other servers.
type backgroundDial struct {
	waitUntil time.Time
	done      chan struct{} // closed once cn and err are set
	cn        *conn
	err       error
}

// await returns the connection, or nil if the dial has failed or is still in progress at waitUntil.
func (d *backgroundDial) await(ctx context.Context) *conn {
	select {
	case <-d.done: // much cheaper than the full select
		return d.cn
	default:
	}
	select {
	case <-d.done:
		return d.cn
	case <-time.After(time.Until(d.waitUntil)):
	case <-ctx.Done():
	}
	return nil
}

// responsiveConnection is like connection, but in a cluster it fails quickly if the server is silent or draining.
func (c *Client) responsiveConnection(ctx context.Context, k slotKey) (*conn, error) {
	if !c.clustered.Load() {
		return c.connection(ctx, k)
	}
	s, err := c.slot(k)
	if err != nil {
		return nil, err
	}
	if cn := s.cn.Load(); cn != nil && cn.alive() {
		if cn.silent.Load() || cn.draining.Load() {
			return nil, &ConnectionError{Addr: k.addr, Err: errServerAvoided}
		}
		return cn, nil
	}
	d := c.startDial(k, s)
	if d == nil {
		return nil, ErrClosed
	}
	select {
	case <-d.done:
		return d.cn, d.err
	case <-time.After(time.Until(d.waitUntil)):
		host, _, _ := net.SplitHostPort(k.addr)
		if _, lookingUp := c.clock.Paused(); lookingUp && network.IsName(host) {
			return nil, &ConnectionError{Addr: k.addr, Err: network.LookupEnded(ctx, host)}
		}
		return nil, &ConnectionError{Addr: k.addr, Err: errDialTimeout}
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// startDial returns the slot's dial in progress, starting one if necessary. It returns nil if the client is closed.
func (c *Client) startDial(k slotKey, s *connSlot) *backgroundDial {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.dial != nil || c.closed {
		return s.dial
	}
	wait, redialWait := silenceTimeout, redialTimeout
	if k.role == roleCache {
		wait, redialWait = fallbackDelay, 0 // the caller already has a connection to this server
	}
	if s.cn.Load() != nil || s.failures.Load() > 0 {
		wait = redialWait
	}
	d := &backgroundDial{waitUntil: time.Now().Add(wait), done: make(chan struct{})}
	s.dial = d
	c.wg.Go(func() {
		d.cn, d.err = c.connection(c.ctx, k)
		c.mu.Lock()
		defer c.mu.Unlock()
		s.dial = nil
		close(d.done)
	})
	return d
}

// roundTripTime returns the recent round-trip time, including the queues of a busy link. It is rounded down, so that it
// is 0 on a local network.
func (cn *conn) roundTripTime() time.Duration {
	return min(cn.q.RTT(), maxRoundTrip).Truncate(silenceCheckInterval / 2)
}

// silenceLimit returns how long the server may be silent. A distant server cannot respond to a probe within
// silenceTimeout, and a lost probe takes another round trip.
func (cn *conn) silenceLimit() time.Duration { return silenceTimeout + 2*cn.roundTripTime() }

// monitor probes the server until the connection closes.
//
// In a cluster, new requests avoid a silent server. Requests in flight are abandoned only when another server confirms
// the failure, because their outcome becomes unknown. Silence is counted in checks, so that a pause of this process is
// not blamed on the server.
func (cn *conn) monitor() {
	ctx := cn.q.Context()
	for wait := silenceCheckInterval; await.Sleep(ctx, wait) == nil && !cn.c.clustered.Load(); wait = probeInterval {
		if !cn.q.Probe() {
			return
		}
	}
	var (
		received uint64
		silence  time.Duration
	)
	for await.Sleep(ctx, silenceCheckInterval) == nil {
		silence += silenceCheckInterval
		if n := cn.q.Received(); n != received {
			received, silence = n, 0
		}
		if silence%probeInterval == silenceTimeout/2 && !cn.q.Probe() {
			return
		}
		cn.silent.Store(silence >= cn.silenceLimit())
		if cn.silent.Load() && cn.isReportedDown(ctx) && cn.q.Received() == received {
			cn.notify(errServerLost)
			_ = cn.q.CloseWithError(noError, errServerLost.Error())
		}
	}
}

// isReportedDown reports whether another server omits cn's server from the cluster's topology.
func (cn *conn) isReportedDown(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*silenceTimeout+queryRoundTrips*cn.roundTripTime())
	defer cancel()
	remote := cn.q.RemoteAddr().String()
	except := []string{cn.addr, remote}
	for _, other := range cn.c.newestConnections() {
		if other.isolated.Load() {
			except = append(except, other.addr)
		}
	}
	other, err := cn.c.connectExcept(ctx, roleRequests, 0, except...)
	if err != nil {
		return false
	}
	servers, err := other.topology(ctx)
	return err == nil &&
		!slices.ContainsFunc(servers, func(s Server) bool { return s.Addr == remote || s.Addr == cn.addr })
}

// isFailover reports whether err is expected while a shard's leadership changes.
func isFailover(err error) bool {
	if e, ok := errors.AsType[*Error](err); ok {
		return slices.Contains([]Code{CodeShardUnavailable, CodeNotLeader, CodeLeadershipLost, CodeDraining}, e.Code)
	}
	return errors.As(err, new(*ConnectionError))
}
