package transport

import (
	"github.com/felixlog/felix/internal/peer"
)

const (
	// largePingBytes exceeds a jumbo frame. A path that drops full-sized packets, as one with a wrong MTU does, would
	// pass small pings but no records. A large ping that is lost also blocks the small ones after it.
	largePingBytes = 10 << 10
	// largePingEvery is the number of pings from one large ping to the next.
	largePingEvery = 10
)

// sendPings pings over c until it fails. A read is always pending, so a closed connection is noticed at once.
func (l *link) sendPings(c *peer.Conn) {
	defer closeWhenDone(l.ctx, c)()
	failed := make(chan struct{})
	l.wg.Go(func() {
		defer close(failed)
		for pongs := make([]byte, largePingBytes); ; {
			if _, err := c.Read(pongs); err != nil {
				return
			}
			l.t.mu.Lock()
			l.t.detector.onPong(l.node.Broker)
			l.t.mu.Unlock()
		}
	})
	// The first ping is large, so that a new connection does not clear a suspicion that large pings caused.
	for n, ping := 0, make([]byte, largePingBytes); ; n++ {
		size := 1
		if n%largePingEvery == 0 {
			size = len(ping)
		}
		if _, err := c.Write(ping[:size]); err != nil {
			return
		}
		select {
		case <-failed:
			return
		case <-l.pingDue:
		}
	}
}

// echoPings responds to the pings on c until it fails.
func (t *Transport) echoPings(c *peer.Conn) {
	for pings := make([]byte, largePingBytes); ; {
		n, err := c.Read(pings)
		if err == nil && !t.opts.Hung() {
			_, err = c.Write(pings[:n])
		}
		if err != nil {
			return
		}
	}
}
