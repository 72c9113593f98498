package controller

import (
	"context"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/rpc"
)

// syncRound is one request for the leader's version, which all concurrent callers of Sync share.
type syncRound struct {
	done    chan struct{} // closed once version and err are set
	version uint64
	err     error
}

// Sync is a read barrier. It returns once Image includes every change that was acknowledged, on any node, before the
// call. A node has at most one request to the leader in flight, however many goroutines call Sync.
func (c *Controller) Sync(ctx context.Context) error {
	if c.peers == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	round := c.joinSyncRound()
	if round == nil {
		return ErrClosed
	}
	select {
	case <-round.done:
	case <-ctx.Done():
		return errNoLeader
	}
	if round.err != nil {
		return round.err
	}
	return c.WaitVersion(ctx, round.version)
}

// joinSyncRound returns a round that has not started, or nil after Close. The round in flight would not do: the leader
// may have responded to it before the change that the caller must see.
func (c *Controller) joinSyncRound() *syncRound {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lifetime.Err() != nil {
		return nil
	}
	if c.nextSync == nil {
		c.nextSync = &syncRound{done: make(chan struct{})}
	}
	if !c.syncing {
		c.syncing = true
		c.wg.Go(c.runSyncRounds)
	}
	return c.nextSync
}

// runSyncRounds runs until no caller waits for another round.
func (c *Controller) runSyncRounds() {
	for {
		c.mu.Lock()
		round := c.nextSync
		c.nextSync, c.syncing = nil, round != nil
		c.mu.Unlock()
		if round == nil {
			return
		}
		round.version, round.err = callLeader(c.lifetime, c, syncMethod, rpc.Empty{})
		close(round.done)
	}
}

// WaitVersion waits until the version of Image is at least version.
func (c *Controller) WaitVersion(ctx context.Context, version uint64) error {
	for {
		changed := c.Changed()
		if c.Image().Version() >= version {
			return nil
		}
		select {
		case <-changed:
		case <-c.lifetime.Done():
			return ErrClosed
		case <-ctx.Done():
			return errcode.Newf(errcode.QuorumTimeout, "wait for metadata version %d: %w", version, context.Cause(ctx))
		}
	}
}
