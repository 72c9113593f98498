package client

import (
	"context"

	"github.com/felixlog/felix/client/internal/testhook"
)

func init() {
	testhook.Dial = func(ctx context.Context, c any, addr string) error {
		_, err := c.(*Client).connection(ctx, slotKey{addr, roleRequests, 0})
		return err
	}
	testhook.PrefersTCP = func(c any) bool { return c.(*Client).preferTCPUntil.Load() != nil }
	testhook.IdleStreams = func(c any) int { return c.(*Client).idleStreams() }
	testhook.HasWaiters = func(p any) bool { return !p.(*Publisher).budget.sem.TryAcquire(0) }
	testhook.CacheShardOf = func(ctx context.Context, c any, key string) uint32 {
		r := c.(*Cache).route(ctx)
		return r.shardOf([]byte(key))
	}
	testhook.IsUnreachable = isUnreachable
}

func (c *Client) idleStreams() (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, cn := range c.newest {
		cn.streams.mu.Lock()
		n += len(cn.streams.idle)
		cn.streams.mu.Unlock()
	}
	return n
}
