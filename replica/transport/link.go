package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

const (
	minRedialDelay   = 5 * time.Millisecond
	maxRedialDelay   = 250 * time.Millisecond
	handshakeTimeout = 5 * time.Second
)

// link holds the connections to one incarnation of another broker.
type link struct {
	t      *Transport
	node   metadata.Node
	logger *zap.Logger
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	pending [replica.Lanes]chan struct{} // the manager has messages
	pingDue chan struct{}

	inbound [replica.Lanes]slot // the connections from which messages are received

	stateMu              sync.Mutex
	connected, suspected bool
	cancelCatchUp        context.CancelFunc // closes the outbound catch-up connection; may be nil

	lostAt  atomic.Pointer[time.Time] // when contact was lost; nil if the peer is up or has never been
	wasUp   atomic.Bool               // contact has been made at least once
	refused atomic.Bool               // the latest attempt to connect found no process at the peer's address
}

// slot admits one connection at a time.
type slot struct {
	latest atomic.Pointer[peer.Conn]
	inUse  chan struct{} // semaphore
}

// acquire closes the previous connection and waits until it is released. It returns false if ctx is done first.
func (s *slot) acquire(ctx context.Context, c *peer.Conn) bool {
	if previous := s.latest.Swap(c); previous != nil {
		_ = previous.Close()
	}
	select {
	case s.inUse <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (s *slot) release() { <-s.inUse }

func (t *Transport) startLink(ctx context.Context, n metadata.Node) *link {
	l := &link{
		t: t, node: n, logger: t.opts.Logger.With(zap.String("node", string(n.ID))),
		pingDue: make(chan struct{}, 1),
	}
	for lane := range replica.Lanes {
		l.pending[lane], l.inbound[lane].inUse = make(chan struct{}, 1), make(chan struct{}, 1)
	}
	l.ctx, l.cancel = context.WithCancel(ctx)
	l.wg.Go(func() { l.redial(pingService, l.sendPings) })
	l.wg.Go(l.sendCatchUp)
	if l.dials() {
		l.wg.Go(func() { l.redial(dataService, l.serveData) })
	}
	return l
}

// stop closes the connections and waits until the link no longer calls the manager.
func (l *link) stop() {
	l.cancel()
	l.wg.Wait()
	for lane := range l.inbound {
		l.inbound[lane].inUse <- struct{}{}
	}
}

// dials reports whether this end opens the data connection.
func (l *link) dials() bool { return l.t.opts.Self.Broker < l.node.Broker }

// redial calls use with one connection after another until the link stops. use must close the connection.
func (l *link) redial(service string, use func(*peer.Conn)) {
	for delay := minRedialDelay; ; delay = min(2*delay, maxRedialDelay) {
		start := time.Now()
		c, err := l.t.opts.Peers.Dial(l.ctx, l.node.ID, l.node.PeerAddr, service)
		l.refused.Store(errors.Is(err, syscall.ECONNREFUSED))
		switch {
		case err == nil:
			use(c)
		case errors.Is(err, syscall.ECONNREFUSED):
			l.t.mu.Lock()
			l.t.detector.onRefused(l.node.Broker)
			l.t.mu.Unlock()
			wake(l.t.changed)
		}
		if time.Since(start) > maxRedialDelay {
			delay = minRedialDelay
		}
		if await.Sleep(l.ctx, delay) != nil {
			return
		}
	}
}

func (l *link) setConnected(connected bool) {
	l.stateMu.Lock()
	defer l.stateMu.Unlock()
	l.connected = connected
	l.setUpLocked(connected && !l.suspected)
}

func (l *link) setUpLocked(up bool) {
	if up {
		l.lostAt.Store(nil)
		l.wasUp.Store(true)
	} else {
		l.lostAt.CompareAndSwap(nil, new(time.Now()))
		// It has probably failed too. Finding that out after the peer is back would cost a round of retries.
		if l.cancelCatchUp != nil {
			l.cancelCatchUp()
		}
	}
	l.t.opts.Manager.SetPeer(l.node.Broker, up)
}

// LostWithin reports whether this node lost contact with a broker less than d ago and has not regained it.
func (t *Transport) LostWithin(broker ids.BrokerID, d time.Duration) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	l := t.links[broker]
	if l == nil {
		return false
	}
	at := l.lostAt.Load()
	return at != nil && time.Since(*at) < d
}

// SeenWithin reports whether this node has contact with a broker, or lost it less than d ago.
func (t *Transport) SeenWithin(broker ids.BrokerID, d time.Duration) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	l := t.links[broker]
	if l == nil {
		return false
	}
	at := l.lostAt.Load()
	return l.wasUp.Load() && (at == nil || time.Since(*at) < d)
}

// Refused reports whether a broker's host has rejected the latest connection, as it does after a crash.
func (t *Transport) Refused(broker ids.BrokerID) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	l := t.links[broker]
	return l != nil && l.refused.Load()
}

// Suspects returns the brokers that do not respond to pings.
func (t *Transport) Suspects() []ids.BrokerID {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.detector.suspects()
}

// setSuspected is called only by Transport.Run, which can therefore read l.suspected without the lock.
func (l *link) setSuspected(suspected bool) {
	if suspected == l.suspected {
		return
	}
	if suspected {
		l.t.opts.Metrics.suspicions.Inc()
		l.logger.Warn("broker is unreachable")
	} else {
		l.logger.Info("broker is reachable again")
	}
	l.stateMu.Lock()
	defer l.stateMu.Unlock()
	l.suspected = suspected
	if l.connected {
		l.setUpLocked(!suspected)
	}
}

// serveData replaces the link's data connection with c and uses it until it fails.
func (l *link) serveData(c *peer.Conn) {
	defer closeWhenDone(l.ctx, c)()
	if err := l.handshake(c, l.dials()); err != nil {
		l.reportClosed(err)
		return
	}
	if !l.inbound[replica.Live].acquire(l.ctx, c) {
		return
	}
	defer l.inbound[replica.Live].release()
	l.setConnected(true)
	defer l.setConnected(false)
	l.reportClosed(l.exchange(c, l.sendLive))
}

var errSuperseded = errors.New("another process has registered with the same node id")

// handshake exchanges incarnations, so that a replaced process cannot acknowledge records for its successor.
func (l *link) handshake(c *peer.Conn, dialed bool) error {
	var remote uint64
	first := func() error { return binary.Write(c, binary.BigEndian, l.t.opts.Self.Incarnation) }
	second := func() error { return binary.Read(c, binary.BigEndian, &remote) }
	if !dialed {
		first, second = second, first
	}
	err := errors.Join(c.SetDeadline(time.Now().Add(handshakeTimeout)), first(), second(), c.SetDeadline(time.Time{}))
	if err == nil && remote < l.node.Incarnation {
		return fmt.Errorf("incarnation %d: %w", remote, errSuperseded)
	}
	return err
}

func (l *link) reportClosed(err error) {
	if errors.Is(err, peer.ErrMalformed) || errors.Is(err, errSuperseded) {
		l.t.opts.Metrics.rejected.Inc()
		l.logger.Warn("replication connection rejected", zap.Error(err))
		return
	}
	l.logger.Debug("replication connection closed", zap.Error(err))
}
