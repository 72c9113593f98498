package felixproto

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/internal/delivery"
	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/metadata"
)

// conn is the server side of one connection.
type conn struct {
	s  *Server
	q  transport.Conn
	id uint64

	authenticated atomic.Bool
	authTimer     *time.Timer // closes the connection unless it authenticates in time; nil without a timeout
	slot          *connlimit.Slot
	// preAuthSlots is a semaphore that limits how many unauthenticated streams are read at once.
	preAuthSlots chan struct{}

	// streamReaders counts the stream goroutines that shutdown waits for. Streams opened during shutdown are not
	// counted.
	streamReaders sync.WaitGroup

	mu              sync.Mutex // guards the fields below
	bytesReleased   *sync.Cond // signalled when publishBytes decreases
	draining        bool       // shutdown has started
	closed          bool       // no new streams or subscriptions are accepted
	openStreams     map[*stream]struct{}
	lastStreamEnd   time.Time // when a stream last ended
	subs            map[*subscription]struct{}
	guards          map[*accessGuard]struct{}
	usage           map[principalKey]*principalUsage
	memory          *budget.Budget             // the account of the first principal; nil until one has authenticated
	publishBytes    int                        // in-flight publish bytes of all principals
	subscriptionIDs map[uint64]*broker.Account // IDs in use, including subscriptions being opened
}

// principalKey identifies a principal on a connection. A gateway may multiplex many principals.
type principalKey struct{ tenant, principal string }

// principalUsage tracks one principal's resource usage on a connection. Its fields are guarded by conn.mu.
type principalUsage struct {
	key           principalKey
	memory        *budget.Budget // for streams, subscriptions and watches; immutable
	sessions      int            // number of authenticated streams
	subscriptions int
	publishBytes  int // size of in-flight publishes
}

func newConn(s *Server, q transport.Conn) *conn {
	c := &conn{
		s: s, q: q, id: s.connectionIDs.Add(1),
		preAuthSlots:    make(chan struct{}, s.opts.preAuthStreams),
		openStreams:     map[*stream]struct{}{},
		subs:            map[*subscription]struct{}{},
		guards:          map[*accessGuard]struct{}{},
		usage:           map[principalKey]*principalUsage{},
		subscriptionIDs: map[uint64]*broker.Account{},
	}
	c.bytesReleased = sync.NewCond(&c.mu)
	return c
}

// start launches the connection's accept loops. The caller holds Server.mu, so Close cannot miss the connection.
func (c *conn) start() {
	if a, ok := c.q.Context().Value(admissionKey{}).(*admission); ok {
		c.slot = a.slot
		a.conn.Store(c)
		if a.evicted.Load() { // during the handshake, when there was no connection to close
			c.s.tasks.start(c.closeEvicted)
		}
	}
	c.s.metrics.connections.Inc()
	c.s.metrics.connected.Inc()
	if t := c.s.opts.AuthTimeout; t > 0 {
		c.authTimer = time.AfterFunc(t, c.closeIfUnauthenticated)
	}
	c.s.tasks.start(c.acceptStreams)
	c.s.tasks.start(c.acceptUniStreams)
}

// closeIfUnauthenticated is called when the authentication timeout expires.
func (c *conn) closeIfUnauthenticated() {
	if c.authenticated.Load() {
		return
	}
	c.s.metrics.authTimeout.Inc()
	_ = c.q.CloseWithError(closeAuthTimeout, authTimeoutReason)
}

// closeEvicted closes an unauthenticated connection whose slot another client has taken.
func (c *conn) closeEvicted() { _ = c.q.CloseWithError(closeShutdown, "too many connections") }

// markAuthenticated charges the connection to the first user that authenticates on it, and cancels the authentication
// timeout. Beyond that user's share, it fails and the timeout stays in effect.
func (c *conn) markAuthenticated(owner budget.Owner) error {
	if c.authenticated.Load() {
		return nil
	}
	if err := c.slot.MarkAuthenticated(owner); err != nil {
		return connectionShareError(err)
	}
	if err := c.q.MarkAuthenticated(owner); err != nil {
		return connectionShareError(err)
	}
	c.authenticated.Store(true)
	if c.authTimer != nil {
		c.authTimer.Stop()
	}
	return nil
}

// acceptStreams accepts bidirectional streams until the connection closes, then cleans up.
func (c *conn) acceptStreams() {
	defer c.cleanup()
	for {
		q, err := c.q.AcceptStream(c.q.Context())
		if err != nil {
			return
		}
		c.startStream(newStream(c, q, q))
	}
}

func (c *conn) acceptUniStreams() {
	for {
		q, err := c.q.AcceptUniStream(c.q.Context())
		if err != nil {
			return
		}
		c.startStream(newStream(c, q, nil))
	}
}

// chargeStreamLocked acquires the memory of a new stream, which is charged to its user once it has authenticated. Until
// then a client needs only one stream, so it gets more only from preAuthMemory, or at its own expense.
func (c *conn) chargeStreamLocked(st *stream) bool {
	switch {
	case len(c.openStreams) == 0:
		st.memory = c.s.connMemory
	case c.s.preAuthMemory.Available() >= streamMemoryBytes:
		st.memory = c.s.preAuthMemory
	case c.memory != nil:
		st.memory = c.memory
	default:
		return false
	}
	return st.memory.TryAcquire(streamMemoryBytes)
}

// startStream starts the goroutine that reads st. It blocks while too many streams are unauthenticated, so streams
// are served in arrival order. The QUIC stream limit caps the number of goroutines.
func (c *conn) startStream(st *stream) {
	select {
	case c.preAuthSlots <- struct{}{}:
	case <-c.q.Context().Done():
		return
	}
	c.mu.Lock()
	if closed := c.closed; closed || !c.chargeStreamLocked(st) {
		c.mu.Unlock()
		<-c.preAuthSlots
		if closed || st.out == nil {
			st.abort()
		} else {
			st.reject(errStreamMemoryFull)
		}
		st.cancelRead()
		return
	}
	c.openStreams[st] = struct{}{}
	counted := !c.draining
	if counted {
		c.streamReaders.Add(1)
	}
	c.mu.Unlock()
	started := c.s.tasks.start(func() {
		st.run()
		c.removeStream(st, counted)
	})
	if !started { // the server is closed
		<-c.preAuthSlots
		st.abort()
		c.removeStream(st, counted)
	}
}

// removeStream unregisters a stream that has ended. counted is true if the stream was added to the streamReaders wait
// group, which is the case unless it started during shutdown.
func (c *conn) removeStream(st *stream, counted bool) {
	c.mu.Lock()
	delete(c.openStreams, st)
	st.memory.Release(streamMemoryBytes)
	c.lastStreamEnd = time.Now()
	c.mu.Unlock()
	if counted {
		c.streamReaders.Done()
	}
}

// cleanup closes the subscriptions of a closed connection and unregisters it from the server.
func (c *conn) cleanup() {
	if c.authTimer != nil {
		c.authTimer.Stop()
	}
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	for _, sub := range c.subscriptionList() {
		sub.Close()
	}
	c.s.removeConn(c)
	c.s.metrics.connections.Dec()
	c.s.peerLog.Debug("connection ended", zap.Uint64("connection", c.id), zap.Stringer("peer", c.q.RemoteAddr()),
		zap.Error(context.Cause(c.q.Context())))
}

// closeLinger is how long shutdown waits for the client to disconnect if a stream ended recently. Closing a
// QUIC connection discards responses that are still in flight.
const closeLinger = 250 * time.Millisecond

// shutdown stops reading requests, waits for pending responses and closes the connection. It returns false if ctx
// ended before all responses were written.
func (c *conn) shutdown(ctx context.Context) bool {
	c.mu.Lock()
	c.draining = true
	for st := range c.openStreams {
		st.stop()
	}
	c.mu.Unlock()
	done := make(chan struct{})
	if !c.s.tasks.start(func() {
		c.streamReaders.Wait()
		close(done)
	}) {
		close(done)
	}
	drained := true
	select {
	case <-done:
	case <-ctx.Done():
		drained = false
	}
	if drained && c.streamEndedRecently() {
		linger(ctx, closeLinger, c.q.Context().Done())
	}
	_ = c.q.CloseWithError(closeShutdown, "shutting down")
	return drained
}

// linger waits for d, or until ctx is done or closed is closed. It waits in steps, so that a pause of the process,
// during which no response is sent, does not use up the time.
func linger(ctx context.Context, d time.Duration, closed <-chan struct{}) {
	const steps = 25
	for range steps {
		select {
		case <-closed:
		case <-ctx.Done():
		case <-time.After(d / steps):
		}
	}
}

// streamEndedRecently reports whether the last stream's final response may still be in flight.
func (c *conn) streamEndedRecently() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.lastStreamEnd.IsZero() && time.Since(c.lastStreamEnd) < closeLinger
}

// abortOverdueStreams resets each stream whose oldest pending publish ack has timed out.
func (c *conn) abortOverdueStreams(now time.Time) {
	c.mu.Lock()
	var late []*stream
	for st := range c.openStreams {
		if st.pub.hasOverdueAck(now) {
			late = append(late, st)
		}
	}
	c.mu.Unlock()
	for _, st := range late {
		c.s.metrics.overdue.Inc()
		c.s.logger.Error("publish ack overdue, stream reset", zap.Uint64("connection", c.id),
			zap.String("tenant", st.tenantName()))
		st.abort()
	}
}

// openSession creates the session for a stream that has authenticated, and charges the stream to its user.
func (c *conn) openSession(st *stream, id *auth.Identity) (*session, error) {
	key, memory := principalKey{id.Tenant, id.Principal}, c.s.connMemory.For(id.Owner())
	c.mu.Lock()
	if memory != st.memory && !memory.Admit(streamMemoryBytes) {
		c.mu.Unlock()
		return nil, errStreamMemoryFull
	}
	st.memory.Move(memory, streamMemoryBytes)
	st.memory, c.memory = memory, cmp.Or(c.memory, memory)
	u := c.usage[key]
	if u == nil {
		u = &principalUsage{key: key, memory: memory}
		c.usage[key] = u
	}
	u.sessions++
	c.mu.Unlock()
	if err := c.markAuthenticated(id.Owner()); err != nil {
		c.closeSession(u)
		return nil, err
	}
	return &session{c: c, usage: u, original: id, identity: id, caller: c.s.opts.Caller(id)}, nil
}

// closeSession undoes openSession when an authenticated stream ends. It decrements the principal's session count, and
// deletes the usage record if nothing else uses it.
func (c *conn) closeSession(u *principalUsage) {
	c.mu.Lock()
	defer c.mu.Unlock()
	u.sessions--
	c.pruneUsageLocked(u)
}

// pruneUsageLocked deletes a principal's usage record if it has no sessions, subscriptions or in-flight publishes.
func (c *conn) pruneUsageLocked(u *principalUsage) {
	if u.sessions == 0 && u.subscriptions == 0 && u.publishBytes == 0 && c.usage[u.key] == u {
		delete(c.usage, u.key)
	}
}

// reserveSubscription checks the subscription limits and reserves the requested ID, or an unused one if none was
// requested.
func (c *conn) reserveSubscription(
	u *principalUsage, scope metadata.Scope, requested wire.Opt[uint64],
) (id uint64, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, taken := c.subscriptionIDs[requested.Value]
	switch {
	case c.closed:
		return 0, delivery.ErrClosed
	case u.subscriptions >= c.s.opts.MaxIdentitySubscriptions:
		return 0, limitExceeded("too many subscriptions on this connection")
	case len(c.subscriptionIDs) >= connLimitFactor*c.s.opts.MaxIdentitySubscriptions:
		return 0, limitExceeded("too many subscriptions on this connection across identities")
	case requested.Set && taken:
		return 0, invalidRequest("the subscription id is in use on this connection")
	case !u.memory.TryAcquire(subscriptionMemoryBytes):
		return 0, limitExceeded("the user's share of native_connections memory is full: close some subscriptions or " +
			"raise memory_budget_bytes")
	}
	account := c.s.opts.Broker.Quotas().Accounts().Account(scope)
	if err := account.AcquireSubscription(); err != nil {
		u.memory.Release(subscriptionMemoryBytes)
		return 0, err
	}
	id = requested.Value
	for taken = !requested.Set; taken; _, taken = c.subscriptionIDs[id] {
		id = c.s.subscriptionIDs.Add(1)
	}
	u.subscriptions++
	c.subscriptionIDs[id] = account
	return id, nil
}

// releaseSubscription undoes reserveSubscription.
func (c *conn) releaseSubscription(u *principalUsage, id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	u.subscriptions--
	u.memory.Release(subscriptionMemoryBytes)
	c.subscriptionIDs[id].ReleaseSubscription()
	delete(c.subscriptionIDs, id)
	c.pruneUsageLocked(u)
}

// addSubscription registers sub so that it closes with the connection. It returns false if the connection is already
// closed.
func (c *conn) addSubscription(sub *subscription) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return false
	}
	c.subs[sub] = struct{}{}
	return true
}

// removeSubscription unregisters a closed subscription and releases its ID.
func (c *conn) removeSubscription(sub *subscription) {
	c.mu.Lock()
	delete(c.subs, sub)
	c.mu.Unlock()
	sub.unguard()
	c.releaseSubscription(sub.owner, sub.ID)
	c.s.metrics.subscriptions.Dec()
}

// acquirePublishBytes charges n bytes against the in-flight limits of the principal and the connection, waiting up to
// timeout for capacity. One publish of any size is always allowed.
func (c *conn) acquirePublishBytes(u *principalUsage, n int, timeout time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.exceedsPublishLimitLocked(u, n) && !c.waitForCapacityLocked(u, n, timeout) {
		return false
	}
	u.publishBytes += n
	c.publishBytes += n
	return true
}

func (c *conn) exceedsPublishLimitLocked(u *principalUsage, n int) bool {
	return u.publishBytes > 0 && u.publishBytes+n > c.s.opts.connBytes ||
		c.publishBytes > 0 && c.publishBytes+n > connLimitFactor*c.s.opts.connBytes
}

// releasePublishBytes undoes acquirePublishBytes and wakes waiting publishers.
func (c *conn) releasePublishBytes(u *principalUsage, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	u.publishBytes -= n
	c.publishBytes -= n
	c.pruneUsageLocked(u)
	c.bytesReleased.Broadcast()
}

func (c *conn) subscriptionList() []*subscription {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.subs))
}

// waitForCapacityLocked waits until a publish of n bytes fits the in-flight limits. It returns false on timeout or if
// the connection closes.
func (c *conn) waitForCapacityLocked(u *principalUsage, n int, timeout time.Duration) bool {
	if timeout <= 0 {
		return false
	}
	startTime := time.Now() // read before the timer starts, so the timeout has elapsed when it fires
	wake := func() {
		c.mu.Lock() // prevents a lost wakeup between the check and Wait
		defer c.mu.Unlock()
		c.bytesReleased.Broadcast()
	}
	t := time.AfterFunc(timeout, wake)
	defer t.Stop()
	stop := context.AfterFunc(c.q.Context(), wake)
	defer stop()
	for c.exceedsPublishLimitLocked(u, n) {
		if c.q.Context().Err() != nil || time.Since(startTime) >= timeout {
			return false
		}
		c.bytesReleased.Wait()
	}
	return true
}

// checkCertificate verifies that the client presented a TLS certificate that matches id.
func (c *conn) checkCertificate(id *auth.Identity) error {
	certs := c.q.TLS().PeerCertificates
	if len(certs) == 0 {
		return errNoCertificate
	}
	return id.CheckCertificate(certs[0])
}
