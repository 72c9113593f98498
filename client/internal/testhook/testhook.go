package testhook

import "context"

// Package client sets these functions. It imports this package, so its types appear here as any.
var (
	// Dial opens a Client's first request connection to addr.
	Dial func(ctx context.Context, client any, addr string) error
	// PrefersTCP reports whether a Client with TransportAuto has fallen back.
	PrefersTCP func(client any) bool
	// IdleStreams returns the number of a Client's pooled request streams.
	IdleStreams func(client any) int
	// HasWaiters reports whether a call of a Publisher waits for buffer space.
	HasWaiters func(publisher any) bool
	// CacheShardOf returns the shard to which a Cache sends calls for key.
	CacheShardOf func(ctx context.Context, cache any, key string) uint32
	// IsUnreachable reports whether a QUIC error allows a fallback.
	IsUnreachable func(error) bool
)
