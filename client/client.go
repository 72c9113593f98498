package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/stall"
)

// NoOffset means that no offset is available, because the stream is ephemeral or the server acknowledged before
// writing.
const NoOffset int64 = -1

// Stream identifies a stream in the client's tenant.
type Stream struct {
	// Name is the stream's Kafka topic name, such as "orders" or "shop.orders".
	Name string
	// Namespace is usually empty. If it is set, Name is a name within that namespace, as in the REST API: the topic
	// "shop.orders" is also Stream{Namespace: "shop", Name: "orders"}.
	Namespace string
}

// String returns the stream's Kafka topic name, or "namespace/name" if it has none. Both are valid as Name.
func (s Stream) String() string {
	s = s.withDefaults()
	return ids.StreamName(s.Namespace, s.Name)
}

func (s Stream) withDefaults() Stream {
	if s.Namespace == "" {
		s.Namespace, s.Name = ids.ParseStreamName(s.Name)
	}
	return s
}

// clampInt64 converts an unsigned wire value to int64, saturating at math.MaxInt64.
func clampInt64(n uint64) int64 { return int64(min(n, math.MaxInt64)) }

// Client manages the connections to a Felix server or cluster. It is safe for concurrent use.
type Client struct {
	cfg  Config
	tls  *tls.Config
	quic *quic.Config

	ctx    context.Context //nolint:containedctx // lifetime of all goroutines; canceled by Close
	cancel context.CancelCauseFunc

	preferTCPUntil atomic.Pointer[time.Time] // set when TransportAuto falls back
	clock          stall.Clock               // paused during lookups, which may run in the background of a request

	// These pools hold channels and timers. They are not global, because using one outside the testing/synctest bubble
	// that created it is a fatal error.
	publishWaiters  sync.Pool // of *waiter
	responseWaiters sync.Pool // of *responseWaiter

	shares connShares

	ttlExcess atomic.Int64   // a time.Duration; see RateLimiter.restartWindow
	clustered atomic.Bool    // responses have named more than one node
	wg        sync.WaitGroup // senders, background dials and discovery; incremented under mu

	mu        sync.Mutex
	closed    bool                  // guarded by mu
	slots     map[slotKey]*connSlot // guarded by mu
	servers   []string              // guarded by mu: known server addresses, starting with Config.Addrs
	preferred int                   // guarded by mu: index in servers of the address to try first
	routes    map[Stream]*route     // guarded by mu: routing cache with at most maxRoutes entries
	children  map[aborter]struct{}  // guarded by mu: publishers and subscriptions
	newest    map[string]*conn      // guarded by mu: the most recent live connection to each address
	lastID    uint64                // guarded by mu: last request ID

	firstNode    string                    // guarded by mu: the first node ID that a response named
	cacheRoutes  map[wire.CacheScope]route // guarded by mu: at most maxRoutes entries
	tails        map[streamShard]tail      // guarded by mu: at most maxRoutes entries
	routeFetches map[Stream]*routeFetch    // guarded by mu
	mostShards   map[Stream]uint32         // guarded by mu: the highest shard count seen; at most maxRoutes entries

	// acquiring, guarded by mu, has a channel for each lock acquisition in progress, which is closed when that ends. The
	// value is the Done channel of the caller's context.
	acquiring map[chan struct{}]<-chan struct{}
}

// aborter is a Publisher or Subscription, which Client.Close must stop.
type aborter interface{ abort() }

// connRole separates request connections from event connections, so that events cannot delay acknowledgements.
type connRole uint8

const (
	roleRequests connRole = iota
	roleEvents
	roleCache // see conn.forShortCalls
)

// slotKey identifies a slot in the connection pool.
type slotKey struct {
	addr  string
	role  connRole
	index int
}

// connSlot holds one pooled connection. Only the goroutine that holds lock may dial.
type connSlot struct {
	lock     chan struct{}        // cancelable mutex; contains a value when unlocked
	cn       atomic.Pointer[conn] // written under lock
	dial     *backgroundDial      // guarded by Client.mu
	failures atomic.Uint64        // number of failed dials, excluding canceled ones
	err      error                // guarded by lock: error of the last failed dial
}

// maxRoutes limits the routing cache. The cache is cleared when it is full.
const maxRoutes = 10_000

// Connect connects to the first reachable address in cfg.Addrs, authenticates and discovers the cluster's other
// servers. It tries each address once, and starts on the next after 500 ms without a response.
//
// It returns a *ConnectionError for the last address if none is reachable, ErrUnauthenticated if the token is rejected,
// and ErrUnsupported if the server is not Felix 0.4.0 or later.
func Connect(ctx context.Context, cfg Config) (*Client, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	tlsConfig, err := cfg.tlsConfig()
	if err != nil {
		return nil, err
	}
	c := &Client{
		cfg: cfg, tls: tlsConfig, quic: cfg.quicConfig(), slots: map[slotKey]*connSlot{},
		servers: slices.Clone(cfg.Addrs), routes: map[Stream]*route{},
		children: map[aborter]struct{}{}, newest: map[string]*conn{},
		cacheRoutes: map[wire.CacheScope]route{}, routeFetches: map[Stream]*routeFetch{},
		acquiring: map[chan struct{}]<-chan struct{}{}, mostShards: map[Stream]uint32{},
	}
	c.ctx, c.cancel = context.WithCancelCause(stall.WithClock(context.WithoutCancel(ctx), &c.clock))
	if err = c.chooseSeed(ctx); err == nil {
		err = c.discover(ctx)
	}
	if err != nil {
		_ = c.Close()
		return nil, err
	}
	return c, nil
}

// Close stops all publishers and subscriptions, closes all connections and waits for their goroutines. Unacknowledged
// records fail, so close publishers first to deliver them. Close may be called more than once.
func (c *Client) Close() error {
	c.awaitCancelledLocks()
	c.mu.Lock()
	c.closed = true
	children := slices.Collect(maps.Keys(c.children))
	c.mu.Unlock()
	c.cancel(ErrClosed)
	for _, u := range children {
		u.abort()
	}
	c.mu.Lock()
	slots := slices.Collect(maps.Values(c.slots)) // no slots are added once closed is set
	c.mu.Unlock()
	for _, s := range slots {
		<-s.lock
		if cn := s.cn.Load(); cn != nil {
			cn.close()
		}
		s.lock <- struct{}{}
	}
	c.wg.Wait()
	return nil
}

// register arranges for Close to abort u. It returns ErrClosed if the client is already closed.
func (c *Client) register(u aborter) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return ErrClosed
	}
	c.children[u] = struct{}{}
	return nil
}

func (c *Client) unregister(u aborter) {
	c.mu.Lock()
	delete(c.children, u)
	c.mu.Unlock()
}

// requestID returns a new request ID, unique within the client.
func (c *Client) requestID() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastID++
	return c.lastID
}

// requestContext returns a context that ends after RequestTimeout or when the client is closed.
func (c *Client) requestContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return c.timeoutContext(ctx, c.cfg.RequestTimeout)
}

// timeoutContext returns a context that ends after timeout, or when the client is closed. Lookups and a large
// transfer that makes progress extend the timeout.
func (c *Client) timeoutContext(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	ctx, end := context.WithCancelCause(stall.WithClock(ctx, &c.clock))
	ctx, cancel := stall.WithTimeout(ctx, timeout, context.DeadlineExceeded)
	stop := context.AfterFunc(c.ctx, func() { end(ErrClosed) })
	return ctx, func() {
		stop()
		cancel()
		end(nil)
	}
}

// slot returns the pool slot for k, creating it if necessary.
func (c *Client) slot(k slotKey) (*connSlot, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, ErrClosed
	}
	s := c.slots[k]
	if s == nil {
		s = &connSlot{lock: make(chan struct{}, 1)}
		s.lock <- struct{}{}
		c.slots[k] = s
	}
	return s, nil
}

// connection returns the slot's connection, dialing if it has no live one.
func (c *Client) connection(ctx context.Context, k slotKey) (*conn, error) {
	s, err := c.slot(k)
	if err != nil {
		return nil, err
	}
	if cn := s.cn.Load(); cn != nil && cn.alive() {
		return cn, nil
	}
	failed := s.failures.Load()
	select {
	case <-s.lock:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	defer func() { s.lock <- struct{}{} }()
	if cn := s.cn.Load(); cn != nil {
		if cn.alive() {
			return cn, nil
		}
		cn.close()
	}
	if c.ctx.Err() != nil {
		return nil, ErrClosed
	}
	if s.failures.Load() != failed {
		// A dial failed while we waited for the lock. Share its error so that waiters do not time out one by one.
		return nil, s.err
	}
	cn, err := c.dial(ctx, k.addr, k.role)
	s.cn.Store(cn)
	if err != nil && ctx.Err() == nil {
		s.err = err
		s.failures.Add(1)
	}
	return cn, err
}

// connectAny returns a connection to addr, or to any known server if addr is empty or unreachable. The other server can
// then forward or redirect the request. index selects one of the pooled connections that have role r.
func (c *Client) connectAny(ctx context.Context, addr string, r connRole, index int) (*conn, error) {
	if addr != "" {
		cn, err := c.responsiveConnection(ctx, slotKey{addr, r, index})
		if err == nil || ctx.Err() != nil || errors.Is(err, ErrClosed) {
			return cn, err
		}
	}
	cn, err := c.connectExcept(ctx, r, index)
	if errors.As(err, new(*ConnectionError)) {
		err = cmp.Or(c.checkDevelopmentNode(), err)
	}
	return cn, err
}

// connectExcept returns a connection to any known server whose address is not in except.
func (c *Client) connectExcept(ctx context.Context, r connRole, index int, except ...string) (*conn, error) {
	c.mu.Lock()
	servers, first := c.servers, c.preferred // the list is append-only
	c.mu.Unlock()
	last := errServerAvoided
	for i := range servers {
		serverIndex := (first + i) % len(servers)
		if slices.Contains(except, servers[serverIndex]) {
			continue
		}
		cn, err := c.responsiveConnection(ctx, slotKey{servers[serverIndex], r, index})
		if err == nil {
			c.mu.Lock()
			c.preferred = serverIndex
			c.mu.Unlock()
			return cn, nil
		}
		if !errors.Is(context.Cause(ctx), context.Canceled) {
			// Start with the next server next time. Otherwise callers with short deadlines would never get past a
			// dead one.
			c.skipServer(serverIndex)
		}
		if ctx.Err() != nil || errors.Is(err, ErrClosed) {
			return nil, err
		}
		last = err
	}
	return nil, last
}

// skipServer advances the preferred server if it is currently servers[serverIndex].
func (c *Client) skipServer(serverIndex int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.preferred == serverIndex {
		c.preferred = (serverIndex + 1) % len(c.servers)
	}
}

// maybeFailOver advances the preferred server if err shows that it is draining, unreachable or unresponsive.
func (c *Client) maybeFailOver(err error) {
	draining := errors.Is(err, ErrDraining)
	var connErr *ConnectionError
	if !draining && !errors.As(err, &connErr) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if draining || c.servers[c.preferred] == connErr.Addr {
		c.preferred = (c.preferred + 1) % len(c.servers)
	}
}

// discover fetches the cluster's server addresses.
func (c *Client) discover(ctx context.Context) error {
	var err error
	for range c.cfg.Addrs {
		_, err = c.topology(ctx)
		serverFailed := errors.Is(err, errUnresponsive) || errors.Is(err, ErrDraining) ||
			errors.As(err, new(*ConnectionError))
		if !serverFailed || ctx.Err() != nil {
			break
		}
		c.maybeFailOver(err)
	}
	c.leaveIsolated(ctx)
	return err
}

// addServer adds a discovered address.
func (c *Client) addServer(addr string) {
	if !isHostPort(addr) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.servers) < maxServers && !slices.Contains(c.servers, addr) {
		c.servers = append(c.servers, addr)
	}
}

// maxServers limits the number of discovered addresses.
const maxServers = 1000

// Server describes one server in the cluster.
type Server struct {
	NodeID string
	// Addr is the host:port that the server advertises to clients.
	Addr string
}

// Servers lists the servers that advertise a client address and are available. The list may be empty.
func (c *Client) Servers(ctx context.Context) ([]Server, error) {
	ctx, cancel := c.requestContext(ctx)
	defer cancel()
	var out []Server
	err := c.retry(ctx, true, func() (err error) {
		out, err = c.topology(ctx)
		return err
	})
	return out, err
}

func (c *Client) topology(ctx context.Context) ([]Server, error) {
	cn, err := c.connectAny(ctx, "", roleRequests, 0)
	if err != nil {
		return nil, err
	}
	return cn.topology(ctx)
}

// topology requests the cluster's available servers and adds them to the client's list.
func (cn *conn) topology(ctx context.Context) ([]Server, error) {
	view, err := query[*wire.TopologyView](ctx, cn, &wire.Topology{})
	if err != nil {
		return nil, err
	}
	cn.isolated.Store(view.Isolated)
	out := make([]Server, len(view.Brokers))
	for i, b := range view.Brokers {
		out[i] = Server{NodeID: b.NodeID, Addr: b.Addr}
		cn.c.noteServer(b.NodeID, b.Addr)
	}
	return out, nil
}

// notFoundGrace is how long not_found errors are retried. It can be short, because a server updates its metadata
// before it reports an unknown name.
const notFoundGrace = 500 * time.Millisecond

// notFoundTimer tracks how long consecutive attempts have failed with not_found.
type notFoundTimer struct{ since time.Time }

// expired records the error of an attempt and reports whether not_found has persisted for longer than notFoundGrace.
func (a *notFoundTimer) expired(err error) bool {
	if !errors.Is(err, ErrNotFound) {
		a.since = time.Time{}
		return false
	}
	if a.since.IsZero() {
		a.since = time.Now()
	}
	return time.Since(a.since) > notFoundGrace
}

// retry calls f with backoff until it succeeds, fails permanently or ctx is done. A context error also wraps f's last
// error. idempotent allows retries when the outcome is unknown.
func (c *Client) retry(ctx context.Context, idempotent bool, f func() error) error {
	var (
		b        = c.newBackoff()
		notFound notFoundTimer
		last     error
	)
	for {
		err := f()
		if ctx.Err() != nil && last != nil && err != nil {
			return fmt.Errorf("%w, after %w", err, last)
		}
		if err == nil || ctx.Err() != nil || !shouldRetry(err, idempotent) {
			return err
		}
		last = err
		stall.Unwatch(ctx)
		c.maybeFailOver(err)
		if notFound.expired(err) {
			return err
		}
		if wait := b.wait(ctx, err); wait != nil {
			return fmt.Errorf("%w, after %w", wait, err)
		}
	}
}
