package transport

import (
	"github.com/felixlog/felix/internal/peer"
)

// pingBufferBytes lets one read consume the pings that accumulated during a pause.
const pingBufferBytes = 256

// sendPings pings over c until it fails. A read is always pending, so a closed connection is noticed at once.
func (l *link) sendPings(c *peer.Conn) {
	defer closeWhenDone(l.ctx, c)()
	failed := make(chan struct{})
	l.wg.Go(func() {
		defer close(failed)
		for pongs := make([]byte, pingBufferBytes); ; {
			if _, err := c.Read(pongs); err != nil {
				return
			}
			l.t.mu.Lock()
			l.t.detector.onPong(l.node.Broker)
			l.t.mu.Unlock()
		}
	})
	for ping := []byte{0}; ; {
		if _, err := c.Write(ping); err != nil {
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
	for pings := make([]byte, pingBufferBytes); ; {
		n, err := c.Read(pings)
		if err == nil && !t.opts.Hung() {
			_, err = c.Write(pings[:n])
		}
		if err != nil {
			return
		}
	}
}
