package felixproto

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"
	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/wire"
)

// conn is one client's connection.
type conn struct {
	s  *Server
	q  *quic.Conn
	id uint64

	authenticated atomic.Bool
	authTimer     *time.Timer // closes a connection that does not authenticate; nil when that may take for ever
	// unknown has a token for each stream that may be read before it has authenticated.
	preAuthSlots chan struct{}

	// streams are the goroutines that read streams, but for those that came while the connection was being finished: they are told to
	// go elsewhere.
	streamReaders sync.WaitGroup

	mu              sync.Mutex
	bytesReleased   *sync.Cond                 // under mu: bytes were given back
	draining        bool                       // guarded by mu
	closed          bool                       // guarded by mu: no new streams or subscriptions
	openStreams     map[*stream]struct{}       // guarded by mu
	lastStreamEnd   time.Time                  // guarded by mu: when the last stream ended that has
	subs            map[*subscription]struct{} // guarded by mu
	accounts        map[accountKey]*account    // guarded by mu
	publishBytes    int                        // guarded by mu: unanswered publish bytes of all accounts
	subscriptionIDs map[uint64]struct{}        // guarded by mu: ids of subscriptions, those being opened included
}

// accountKey is an identity on a connection: a gateway may have many.
type accountKey struct{ tenant, principal string }

// account is what one identity uses of a connection. Fields are guarded by conn.mu.
type account struct {
	key           accountKey
	sessions      int // streams that it authenticated
	subscriptions int
	publishBytes  int // of publishes that are not answered
}

// session is what a stream has authenticated as. Immutable.
type session struct {
	account  *account
	identity *auth.Identity
	caller   *broker.Caller
}

func newConn(s *Server, q *quic.Conn) *conn {
	c := &conn{
		s: s, q: q, id: s.connectionIDs.Add(1),
		preAuthSlots:    make(chan struct{}, s.opts.PreAuthStreams),
		openStreams:     map[*stream]struct{}{},
		subs:            map[*subscription]struct{}{},
		accounts:        map[accountKey]*account{},
		subscriptionIDs: map[uint64]struct{}{},
	}
	c.bytesReleased = sync.NewCond(&c.mu)
	return c
}

// start begins to serve. Server.mu is held, so that Close either sees the connection or refuses it.
func (c *conn) start() {
	if a, ok := c.q.Context().Value(admissionKey{}).(*admission); ok {
		a.conn.Store(c)
	}
	c.s.metrics.connections.Inc()
	c.s.metrics.connected.Inc()
	if t := c.s.opts.AuthTimeout; t > 0 {
		c.authTimer = time.AfterFunc(t, c.closeIfUnauthenticated)
	}
	c.s.tasks.start(c.acceptStreams)
	c.s.tasks.start(c.acceptUniStreams)
}

// expire closes a connection that has not authenticated in time.
func (c *conn) closeIfUnauthenticated() {
	if c.authenticated.Load() {
		return
	}
	c.s.metrics.authTimeout.Inc()
	_ = c.q.CloseWithError(closeAuthTimeout, authTimeoutReason)
}

// known notes that a stream has authenticated.
func (c *conn) markAuthenticated() {
	if c.authenticated.Swap(true) {
		return
	}
	if c.authTimer != nil {
		c.authTimer.Stop()
	}
}

// acceptStreams takes the client's bidirectional streams until the connection ends, and cleans up behind it.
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

// run reads a stream in a goroutine of its own. The client's stream credit bounds how many there are. While too many have not
// authenticated no further stream is taken, so they are served in the order in which they came.
func (c *conn) startStream(st *stream) {
	select {
	case c.preAuthSlots <- struct{}{}:
	case <-c.q.Context().Done():
		return
	}
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		<-c.preAuthSlots
		st.abort()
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
	if !started { // the server is closed, and so is the connection
		<-c.preAuthSlots
		st.abort()
		c.removeStream(st, counted)
	}
}

// leave forgets a stream that is over.
func (c *conn) removeStream(st *stream, counted bool) {
	c.mu.Lock()
	delete(c.openStreams, st)
	c.lastStreamEnd = time.Now()
	c.mu.Unlock()
	if counted {
		c.streamReaders.Done()
	}
}

// end runs once the connection is over.
func (c *conn) cleanup() {
	if c.authTimer != nil {
		c.authTimer.Stop()
	}
	c.mu.Lock()
	c.closed = true
	subs := make([]*subscription, 0, len(c.subs))
	for sub := range c.subs {
		subs = append(subs, sub)
	}
	c.mu.Unlock()
	for _, sub := range subs {
		sub.close()
	}
	c.s.removeConn(c)
	c.s.metrics.connections.Dec()
	c.s.peerLog.Debug("connection ended", zap.Uint64("connection", c.id), zap.Stringer("peer", c.q.RemoteAddr()), zap.Error(context.Cause(c.q.Context())))
}

// defaultGoodbye is how long a finished connection waits for its client to close it, and how long ago its last stream must have ended for it not
// to wait: an answer that is followed at once by the close may be lost.
const defaultCloseLinger = 250 * time.Millisecond

// finish answers what was taken on and closes the connection. It reports false when ctx ended first.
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
		t := time.NewTimer(c.s.closeLinger)
		defer t.Stop()
		select {
		case <-c.q.Context().Done():
		case <-ctx.Done():
		case <-t.C:
		}
	}
	_ = c.q.CloseWithError(closeShutdown, "shutting down")
	return drained
}

// justLeft reports whether a stream has ended so shortly ago that its answer may still be on its way.
func (c *conn) streamEndedRecently() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.lastStreamEnd.IsZero() && time.Since(c.lastStreamEnd) < c.s.closeLinger
}

// sweep resets the streams that owe an answer for too long.
func (c *conn) abortOverdueStreams(now time.Time) {
	c.mu.Lock()
	var late []*stream
	for st := range c.openStreams {
		if st.hasOverdueAck(now) {
			late = append(late, st)
		}
	}
	c.mu.Unlock()
	for _, st := range late {
		c.s.metrics.overdue.Inc()
		c.s.logger.Error("answer overdue, stream closed", zap.Uint64("connection", c.id), zap.String("tenant", st.tenantName()))
		st.abort()
	}
}

// login makes the session of a stream that has authenticated.
func (c *conn) openSession(id *auth.Identity, caller *broker.Caller) *session {
	key := accountKey{id.Tenant, id.Principal}
	c.mu.Lock()
	a := c.accounts[key]
	if a == nil {
		a = &account{key: key}
		c.accounts[key] = a
	}
	a.sessions++
	c.mu.Unlock()
	c.markAuthenticated()
	return &session{account: a, identity: id, caller: caller}
}

// logout ends a session.
func (c *conn) closeSession(a *account) {
	c.mu.Lock()
	defer c.mu.Unlock()
	a.sessions--
	c.pruneAccountLocked(a)
}

// pruneLocked forgets an account that uses nothing any more.
func (c *conn) pruneAccountLocked(a *account) {
	if a.sessions == 0 && a.subscriptions == 0 && a.publishBytes == 0 && c.accounts[a.key] == a {
		delete(c.accounts, a.key)
	}
}

// reserve counts a subscription that is about to be opened and takes its id: the one that the client asks for, or one that is free.
func (c *conn) reserveSubscription(a *account, requested wire.Opt[uint64]) (id uint64, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, taken := c.subscriptionIDs[requested.Value]
	switch {
	case c.closed:
		return 0, errClosed
	case a.subscriptions >= c.s.opts.Subscriptions:
		return 0, limitExceeded("too many subscriptions on this connection")
	case len(c.subscriptionIDs) >= c.s.opts.SubscriptionsIn:
		return 0, limitExceeded("too many subscriptions on this connection across identities")
	case requested.Set && taken:
		return 0, invalidRequest("the subscription id is in use on this connection")
	}
	id = requested.Value
	for taken = !requested.Set; taken; _, taken = c.subscriptionIDs[id] {
		id = c.s.subscriptionIDs.Add(1)
	}
	a.subscriptions++
	c.subscriptionIDs[id] = struct{}{}
	return id, nil
}

// unreserve gives back what reserve took.
func (c *conn) releaseSubscription(a *account, id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	a.subscriptions--
	delete(c.subscriptionIDs, id)
	c.pruneAccountLocked(a)
}

// remember makes an opened subscription end with the connection. False: the connection has ended already.
func (c *conn) addSubscription(sub *subscription) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return false
	}
	c.subs[sub] = struct{}{}
	return true
}

// forget ends the accounting of a subscription.
func (c *conn) removeSubscription(sub *subscription) {
	c.mu.Lock()
	delete(c.subs, sub)
	c.mu.Unlock()
	c.releaseSubscription(sub.owner, sub.id)
	c.s.metrics.subscriptions.Dec()
}

// charge takes the bytes of a publish. Where an account or the connection has too many unanswered it waits for so long at most until some
// are given back. One publish may always be on its way, however large.
func (c *conn) acquirePublishBytes(a *account, n int, timeout time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.exceedsPublishLimitLocked(a, n) && !c.waitForCapacityLocked(a, n, timeout) {
		return false
	}
	a.publishBytes += n
	c.publishBytes += n
	return true
}

func (c *conn) exceedsPublishLimitLocked(a *account, n int) bool {
	return a.publishBytes > 0 && a.publishBytes+n > c.s.opts.ConnBytes || c.publishBytes > 0 && c.publishBytes+n > c.s.opts.ConnTotalBytes
}

// refund gives them back.
func (c *conn) releasePublishBytes(a *account, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	a.publishBytes -= n
	c.publishBytes -= n
	c.pruneAccountLocked(a)
	c.bytesReleased.Broadcast()
}

func (c *conn) subscriptionList() []*subscription {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := make([]*subscription, 0, len(c.subs))
	for sub := range c.subs {
		out = append(out, sub)
	}
	return out
}

// waitForRoomLocked waits until there is room for a publish of n bytes. False: it took too long, or the connection is over.
func (c *conn) waitForCapacityLocked(a *account, n int, timeout time.Duration) bool {
	if timeout <= 0 {
		return false
	}
	startTime := time.Now() // before the timer is set: when it wakes us, the time is over
	wake := func() {
		c.mu.Lock() // or it might come between a look and the wait that follows, and be missed
		defer c.mu.Unlock()
		c.bytesReleased.Broadcast()
	}
	t := time.AfterFunc(timeout, wake)
	defer t.Stop()
	stop := context.AfterFunc(c.q.Context(), wake)
	defer stop()
	for c.exceedsPublishLimitLocked(a, n) {
		if c.q.Context().Err() != nil || time.Since(startTime) >= timeout {
			return false
		}
		c.bytesReleased.Wait()
	}
	return true
}

// checkCertificate asks that the client's certificate is the principal's, if it has presented one.
func (c *conn) checkCertificate(id *auth.Identity) error {
	certs := c.q.ConnectionState().TLS.PeerCertificates
	if len(certs) == 0 {
		return errNoCertificate
	}
	return id.CheckCertificate(certs[0])
}
