package transport

import (
	"slices"
	"time"

	"github.com/felixlog/felix/internal/ids"
)

// detector decides which peers are unreachable. It has no clock, lock or I/O.
//
// It measures a peer's silence only in time that this process was running. A late tick counts as one interval, so the
// timeout stretches when the CPU is overloaded, and a process that was paused does not blame its peers for the gap.
type detector struct {
	interval, timeout time.Duration
	lastTick          time.Time
	silence           map[ids.BrokerID]time.Duration
}

// connectGrace is added to the timeout of a new peer, which may not know this node yet and needs a TLS handshake.
const connectGrace = 3 * time.Second

func newDetector(interval, timeout time.Duration) *detector {
	return &detector{interval: interval, timeout: timeout, silence: map[ids.BrokerID]time.Duration{}}
}

// watch starts monitoring a peer, or a new incarnation of it.
func (d *detector) watch(peer ids.BrokerID) { d.silence[peer] = -connectGrace }

func (d *detector) forget(peer ids.BrokerID) { delete(d.silence, peer) }

// onPong records a response, which proves that the network works in both directions.
func (d *detector) onPong(peer ids.BrokerID) { d.silence[peer] = 0 }

// onRefused records that no process listens at the peer's address.
func (d *detector) onRefused(peer ids.BrokerID) { d.silence[peer] = d.timeout }

// tick must be called once per interval.
func (d *detector) tick(now time.Time) {
	elapsed := now.Sub(d.lastTick)
	d.lastTick = now
	for peer, silence := range d.silence {
		switch {
		case silence >= d.timeout:
		case elapsed >= d.timeout: // this process was paused
			d.silence[peer] = min(silence, 0)
		default:
			d.silence[peer] += min(elapsed, d.interval)
		}
	}
}

// suspects returns the unreachable peers in ascending order.
func (d *detector) suspects() (peers []ids.BrokerID) {
	for peer, silence := range d.silence {
		if silence >= d.timeout {
			peers = append(peers, peer)
		}
	}
	slices.Sort(peers)
	return peers
}
