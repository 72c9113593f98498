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
	"github.com/felixlog/felix/internal/logsample"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

const (
	minRedialDelay     = 5 * time.Millisecond
	maxRedialDelay     = 250 * time.Millisecond
	handshakeTimeout   = 5 * time.Second
	failureLogInterval = 10 * time.Second
)

// link holds the connections to one incarnation of another broker.
type link struct {
	t       *Transport
	node    metadata.Node
	logger  *zap.Logger
	sampled *zap.Logger // for failures that recur with each attempt to connect
	ctx     context.Context
	cancel  context.CancelFunc
	wg      sync.WaitGroup

	pending [replica.Lanes][]chan struct{} // the manager has messages for a connection
	pingDue chan struct{}

	inbound   [replica.Lanes]slot    // the connections from which messages are received
	accepted  atomic.Pointer[bundle] // the latest that the peer has begun to open
	reduction reduction              // owned by dialBundle
	notice    atomic.Pointer[string] // set while a reduced bundle is in use

	stateMu              sync.Mutex
	connected, suspected bool
	cancelCatchUp        context.CancelFunc // closes the outbound catch-up connection; may be nil

	lostAt  atomic.Pointer[time.Time] // when contact was lost; nil if the peer is up or has never been
	wasUp   atomic.Bool               // contact has been made at least once
	refused atomic.Bool               // the latest attempt to connect found no process at the peer's address
}

// slot admits one connection at a time. The first connection of a bundle holds it for all.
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
	for lane, connections := range [...]int{replica.Live: replica.MaxConnections, replica.CatchUp: 1} {
		l.inbound[lane].inUse = make(chan struct{}, 1)
		for range connections {
			l.pending[lane] = append(l.pending[lane], make(chan struct{}, 1))
		}
	}
	t.opts.Metrics.setConnections(n.ID, 0)
	l.sampled = logsample.New(l.logger, 1, failureLogInterval)
	l.ctx, l.cancel = context.WithCancel(ctx)
	l.wg.Go(func() { l.redial(pingService, l.sendPings) })
	l.wg.Go(l.sendCatchUp)
	if l.dials() {
		l.wg.Go(func() { l.redial(dataService, func(c *peer.Conn) { l.reportClosed(l.dialBundle(c)) }) })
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
	l.t.opts.Metrics.forget(l.node.ID)
}

// dials reports whether this end opens the connections of the Live lane.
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

var errSuperseded = errors.New("another process has registered with the same node id")

// handshake exchanges incarnations, so that a replaced process cannot acknowledge records for its successor.
func (l *link) handshake(c *peer.Conn, dialed bool) error {
	var remote uint64
	first := func() error { return writeHandshake(c, l.t.opts.Self.Incarnation) }
	second := func() error { return readHandshake(c, &remote) }
	if !dialed {
		first, second = second, first
	}
	err := first()
	if err == nil {
		err = second()
	}
	if err == nil && remote < l.node.Incarnation {
		return fmt.Errorf("incarnation %d: %w", remote, errSuperseded)
	}
	return err
}

// writeHandshake sends a value of fixed size within handshakeTimeout.
func writeHandshake(c *peer.Conn, value any) error {
	deadline := time.Now().Add(handshakeTimeout)
	return errors.Join(c.SetDeadline(deadline), binary.Write(c, binary.BigEndian, value), c.SetDeadline(time.Time{}))
}

// readHandshake is the counterpart of writeHandshake.
func readHandshake(c *peer.Conn, value any) error {
	deadline := time.Now().Add(handshakeTimeout)
	return errors.Join(c.SetDeadline(deadline), binary.Read(c, binary.BigEndian, value), c.SetDeadline(time.Time{}))
}

func (l *link) reportClosed(err error) {
	switch {
	case errors.Is(err, peer.ErrMalformed), errors.Is(err, errSuperseded):
		l.t.opts.Metrics.rejected.Inc()
		l.logger.Warn("replication connection rejected", zap.Error(err))
	case errors.Is(err, errSilent), errors.Is(err, syscall.ETIMEDOUT), errors.Is(err, errIncomplete):
		l.t.opts.Metrics.stalls.Inc()
		l.sampled.Warn("reconnecting for replication; if this recurs, check that node and any firewall or proxy in between",
			zap.Error(err))
	default:
		l.logger.Debug("replication connection closed", zap.Error(err))
	}
}
