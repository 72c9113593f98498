package client

import (
	"context"
	"time"
)

// Dial opens the first request connection to addr. Without it, a slow handshake makes the client try another server.
func (c *Client) Dial(ctx context.Context, addr string) error {
	_, err := c.connection(ctx, slotKey{addr, roleRequests, 0})
	return err
}

// SetRouteTTL sets how often the publisher refreshes its route.
func (p *Publisher) SetRouteTTL(d time.Duration) { p.routeTTL = d }

// ExpireRoutes marks all cached routes as stale.
func (c *Client) ExpireRoutes() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for s, r := range c.routes {
		old := *r
		old.fetchedAt = time.Time{}
		c.routes[s] = &old
	}
}

// HasWaiters reports whether any call is blocked waiting for buffer space.
func (p *Publisher) HasWaiters() bool { return !p.budget.sem.TryAcquire(0) }

// PrefersTCP reports whether TransportAuto has fallen back.
func (c *Client) PrefersTCP() bool { return c.preferTCPUntil.Load() != nil }

// IdleStreams returns the number of pooled request streams.
func (c *Client) IdleStreams() (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, cn := range c.newest {
		cn.streams.mu.Lock()
		n += len(cn.streams.idle)
		cn.streams.mu.Unlock()
	}
	return n
}

// IsUnreachable reports whether a QUIC error allows a fallback.
var IsUnreachable = isUnreachable
