package kafkaproto

import (
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/list"
)

const (
	// maxPendingRequests is the number of in-flight requests at which a connection stops reading.
	maxPendingRequests = 256
	// maxUnsentBytes is the size of unwritten responses at which a connection stops reading.
	maxUnsentBytes = 4 << 20
	// shrinkStackAfter is how long a connection must be idle before its reader moves to a new goroutine with a small
	// stack.
	shrinkStackAfter = 5 * time.Second
	// deadlineSlack is how late a read deadline may fire. The slack avoids resetting the deadline for every request.
	deadlineSlack = time.Second
)

var (
	errProtocol    = errors.New("protocol violation")
	errIdle        = errors.New("idle")
	errAuthTimeout = errors.New("authentication timed out")
	errStalled     = errors.New("timed out reading request")
	errEndOfInput  = errors.New("closed by the client")

	errResponseMemoryFull = errors.New("no memory for the response")
)

// conn is a client connection. One goroutine, the reader, reads requests and runs their handlers. Any goroutine may
// complete a response, and responses are written in request order.
//
// The struct contains no buffers, which keeps idle connections cheap.
type conn struct {
	srv      *Server
	listener *Listener
	nc       net.Conn
	raw      syscall.RawConn // nil under TLS, where every write runs on a separate goroutine
	addr     netip.Addr

	node  list.Node[conn] // guarded by srv.mu
	limit *connlimit.Slot

	resets auditedGroups

	caller   Caller                     // applies while identity is nil: the anonymous or zero Caller
	identity atomic.Pointer[Identity]   // stored only by the reader
	memory   atomic.Pointer[connMemory] // of the current caller; stored only by the reader

	namedLibrary atomic.Uint32 // see library

	// Owned by the reader.
	lastAllowed    lastAllowed
	authenticated  bool // also true if the listener allows anonymous access
	used           bool // a request other than ApiVersions has arrived
	sasl           *saslState
	in             input
	readDeadline   time.Time // zero if none is set
	lastRequest    time.Time
	started        time.Time
	mutedUntil     time.Time
	quotaWaited    time.Duration       // before the current request was read
	holdAfter      time.Time           // requests do not wait for a shard before this time
	failedFirst    map[uint64]struct{} // see recordFirstBatch
	deferred       deferredBatches
	waiters        []mirrorWaiter // see waiterOf
	streamsMembers streamsMembers

	tenant         atomic.Pointer[tenantRef] // nil before authentication
	closed         atomic.Bool
	closedByClient atomic.Bool
	draining       atomic.Bool // no more requests are read; pending responses are still written
	stackShrunk    bool        // the reader has handled no request on its current stack; owned by the reader
	prefetchState  prefetchState
	prefetched     atomic.Pointer[prefetch]

	mu           sync.Mutex
	progress     sync.Cond       // wakes the reader or its handler when slots or unsentBytes shrinks
	slots        list.List[slot] // guarded by mu: the response queue, in request order
	unsentBytes  int             // guarded by mu: size of completed responses not yet written
	writing      bool            // guarded by mu: a goroutine is acting as the connection's only writer
	corked       bool            // guarded by mu: writes are postponed while more requests are buffered
	readerCorked bool            // the reader's copy of corked, readable without mu
}

// slot reserves a request's position in the connection's response queue.
type slot struct {
	node list.Node[slot]
	resp *response // nil if the request has no response
	done bool
	// delayed will complete the slot later. It is nil while a handler is responsible for the slot.
	delayed delayedRequest
}

// delayedRequest is a request that completes after its handler has returned, like a delayed operation in Kafka's
// purgatory.
type delayedRequest interface {
	// retain and release count references, so that a pooled request is not reused while the connection calls it.
	retain()
	release()
	// forceComplete asks the request to respond with the data available now. It is called during graceful shutdown.
	forceComplete()
	// abandon cancels the request without a response because the connection has closed.
	abandon()
}

var slotPool = sync.Pool{New: func() any { return new(slot) }}

func newConn(s *Server, l *Listener, nc net.Conn, addr netip.Addr) *conn {
	c := &conn{srv: s, listener: l, addr: addr, started: time.Now()}
	c.progress.L = &c.mu
	if tcp, ok := nc.(*net.TCPConn); ok {
		_ = tcp.SetNoDelay(true)
		_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{
			Enable: true, Idle: time.Minute, Interval: 20 * time.Second, Count: 6,
		})
	}
	if l.TLSConfig != nil {
		nc = tls.Server(&tlsTransport{Conn: nc, c: c}, l.TLSConfig)
	} else if rc, ok := nc.(syscall.Conn); ok {
		c.raw, _ = rc.SyscallConn()
	}
	c.nc = nc
	c.in.init(c)
	if l.Anonymous != nil {
		c.caller, c.authenticated = *l.Anonymous, true
		c.caller.Credential.Address = c.addr.String()
		c.setTenant(s.anonymousTenant(l.Anonymous.Tenant))
	}
	c.setOwner(c.caller.Owner())
	c.lastRequest = c.started
	return c
}

// serve reads and handles requests until the connection closes.
func (c *conn) serve() {
	if err := c.identifyByListener(); err != nil {
		c.finishReading(err)
		return
	}
	for {
		shrinkStack, err := c.serveNext()
		if err != nil {
			c.finishReading(err)
			return
		}
		if shrinkStack {
			c.prefetchState = prefetchState{} // drop the shard reference so that it can be garbage collected
			// The connection is idle. Continue on a new goroutine, because a handler may have grown this stack and
			// the garbage collector shrinks stacks only gradually.
			c.srv.wg.Go(c.serve)
			return
		}
	}
}

// serveNext reads and handles one request. It returns true if the caller should continue on a new goroutine.
func (c *conn) serveNext() (shrinkStack bool, err error) {
	if err := c.waitUntilReadable(); err != nil {
		return false, err
	}
	size, err := c.readSize()
	switch {
	case errors.Is(err, errShrinkStack):
		return true, nil
	case err != nil:
		return false, err
	}
	c.stackShrunk = false
	c.quotaWaited = c.waitForQuotaBeforeReading(size)
	c.in.memory.Owner = c.currentCaller().Owner()
	err = c.readAndHandle(size)
	c.srv.requestMemory.Release(&c.in.memory)
	if c.readerCorked && !c.in.hasBufferedRequest() {
		c.uncork()
	}
	return false, err
}

// chargeTo charges the connection to o, unless it already has an owner. It fails if o has its share of the connections.
func (c *conn) chargeTo(o budget.Owner) error {
	err := c.limit.MarkAuthenticated(o)
	if err != nil {
		c.srv.metrics.countRejection(rejectConnectionLimit)
	}
	return err
}

// readAndHandle reads a whole request of size bytes into one buffer and handles it.
func (c *conn) readAndHandle(size int) error {
	frame, err := c.readFrame(size)
	if err != nil {
		return err
	}
	if c.in.hasBufferedRequest() {
		c.cork()
	}
	c.handle(frame)
	frame.Release()
	return nil
}

// waitUntilReadable applies backpressure: it blocks while the connection is throttled or its pipeline is full.
func (c *conn) waitUntilReadable() error {
	if !c.mutedUntil.IsZero() {
		c.uncork() // send the response with the throttle time before sleeping
		if d := time.Until(c.mutedUntil); d > 0 && await.Sleep(c.srv.serving, d) != nil {
			return ErrServerClosed
		}
		c.mutedUntil = time.Time{}
	}
	c.mu.Lock()
	if c.pipelineFullLocked() {
		c.mu.Unlock()
		c.uncork()
		c.mu.Lock()
		for c.pipelineFullLocked() && !c.closed.Load() {
			c.progress.Wait()
		}
	}
	c.mu.Unlock()
	if c.draining.Load() {
		return errEndOfInput
	}
	return nil
}

// pipelineFullLocked reports whether too many requests or response bytes are pending to read another request.
func (c *conn) pipelineFullLocked() bool {
	return c.slots.Len() >= maxPendingRequests || c.unsentBytes >= maxUnsentBytes ||
		c.unsentBytes > 0 && c.memory.Load().responses.Available() < 0
}

// mute delays reading the next request by d. Only the reader may call it.
func (c *conn) mute(d time.Duration) {
	if d > 0 {
		c.mutedUntil = time.Now().Add(d)
	}
}

// finishReading closes the connection after the reader has stopped with err. If the server initiated a graceful
// close, it first waits for pending responses to be written.
func (c *conn) finishReading(err error) {
	graceful := c.draining.Load() && !c.closed.Load()
	c.in.discard()
	c.srv.requestMemory.Release(&c.in.memory)
	if graceful {
		c.forceCompleteAll()
		c.uncork()
		c.mu.Lock()
		for (c.slots.Len() > 0 || c.writing) && !c.closed.Load() {
			c.progress.Wait()
		}
		c.mu.Unlock()
		if c.srv.closing.Load() && !c.used {
			reset(c.nc) // the client's first request may be in flight, and it has no response to lose
		}
		c.linger()
	}
	c.close(err)
	c.mu.Lock()
	for c.writing {
		c.progress.Wait()
	}
	c.mu.Unlock()
	c.reportDisconnect()
	c.srv.removeConn(c)
}

// Limits on how long linger waits and how much input it discards.
const (
	lingerTime  = 500 * time.Millisecond
	lingerBytes = 256 << 10
)

// linger half-closes the socket and briefly discards input. Closing a socket with unread data sends a TCP reset,
// which could make the client lose the last response.
func (c *conn) linger() {
	tcp, ok := c.nc.(*net.TCPConn)
	if !ok || c.closed.Load() || c.srv.closing.Load() {
		return
	}
	if tcp.CloseWrite() != nil || tcp.SetReadDeadline(time.Now().Add(lingerTime)) != nil {
		return
	}
	var sink [512]byte
	for left := lingerBytes; left > 0; {
		n, err := tcp.Read(sink[:])
		if err != nil {
			return
		}
		left -= n
	}
}

// beginShutdown makes the connection stop reading, send its pending responses and close. Any goroutine may call it.
func (c *conn) beginShutdown() {
	c.draining.Store(true)
	_ = c.nc.SetReadDeadline(time.Unix(1, 0)) // wake the reader, which then sees draining
	c.forceCompleteAll()
}

// forceCompleteAll asks all delayed requests to respond now.
func (c *conn) forceCompleteAll() { c.forEachDelayed(delayedRequest.forceComplete) }

// forEachDelayed calls fn for each delayed request on the connection, without holding c.mu.
func (c *conn) forEachDelayed(fn func(delayedRequest)) {
	var all []delayedRequest
	c.mu.Lock()
	for s := range c.slots.All() {
		if s.delayed != nil && !s.done {
			s.delayed.retain()
			all = append(all, s.delayed)
		}
	}
	c.mu.Unlock()
	for _, w := range all {
		fn(w)
		w.release()
	}
}

// close closes the connection immediately, abandoning delayed requests and dropping unwritten responses. Any
// goroutine may call it. With TLS, it can block for up to closeAlertTime.
func (c *conn) close(cause error) {
	if c.closed.Swap(true) {
		return
	}
	// A reader that the server has stopped also ends with errEndOfInput.
	stopped := c.draining.Swap(true)
	c.closedByClient.Store(!stopped && isClientClose(cause))
	if ce := c.srv.logger.Check(zap.DebugLevel, "connection closed"); ce != nil {
		ce.Write(zap.Stringer("remote", c.addr), zap.NamedError("cause", cause))
	}
	c.closeSocket()
	c.forEachDelayed(delayedRequest.abandon)
	c.dropPrefetch()
	c.flush() // releases completed responses
	c.progress.Signal()
}

// closeAlertTime is how long closing a TLS connection may wait for its client.
const closeAlertTime = 5 * time.Second

func (c *conn) closeSocket() {
	if secure, ok := c.nc.(*tls.Conn); ok {
		// crypto/tls limits the write of its alert, but not the wait for a blocked response to a key update.
		timer := time.AfterFunc(closeAlertTime, func() { _ = secure.NetConn().Close() })
		defer timer.Stop()
	}
	_ = c.nc.Close()
}

// abort is like close, but sends no TLS alert. The alert waits for a client that does not read, so a goroutine on which
// other connections depend must call abort instead.
func (c *conn) abort(cause error) {
	if secure, ok := c.nc.(*tls.Conn); ok {
		_ = secure.NetConn().Close()
	}
	c.close(cause)
}

// newSlot appends a slot for the request that is about to be handled.
func (c *conn) newSlot() *slot {
	s := slotPool.Get().(*slot)
	c.srv.metrics.inFlight.Add(1)
	c.mu.Lock()
	c.slots.PushBack(s, &s.node)
	c.mu.Unlock()
	return s
}

// hasSingleRequest reports whether the current request is the only one in flight or buffered. Only the reader may
// call it.
func (c *conn) hasSingleRequest() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.slots.Len() == 1 && !c.corked
}

// park attaches the delayed request w to response slot s, and reports whether the connection has other requests in
// flight. The caller must then check closed and draining, because w is not notified of a shutdown that began earlier.
func (c *conn) park(s *slot, w delayedRequest) (pipelined bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s.delayed = w
	return c.slots.Len() > 1
}
