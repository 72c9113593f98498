package client

import "context"

// Dial opens the first request connection to addr. Without it, a slow handshake makes the client try another server.
func (c *Client) Dial(ctx context.Context, addr string) error {
	_, err := c.connection(ctx, slotKey{addr, roleRequests, 0})
	return err
}

// Constants that tests on fake time wait for.
const (
	RouteTTL            = routeTTL
	AckNoneRouteTTL     = ackNoneRouteTTL
	CacheRedialInterval = cacheRedialInterval
	FallbackDelay       = fallbackDelay
	FirstExtension      = firstExtension
	NotFoundGrace       = notFoundGrace
	ProbeInterval       = probeInterval
	ShardCheckInterval  = shardCheckInterval
)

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

// ShardOf returns the shard to which the client sends calls for key.
func (c *Cache) ShardOf(ctx context.Context, key string) uint32 {
	r := c.route(ctx)
	return r.shardOf([]byte(key))
}
