package controller

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

const (
	// leaderTimeout limits a call to the leader, including all retries.
	leaderTimeout = 10 * time.Second
	retryPause    = 25 * time.Millisecond
)

var errNoLeader = fmt.Errorf("%w, and no leader responded: check that a majority of the controllers is running, "+
	"and Postgres if the cluster uses it", ErrNotController)

var (
	proposeMethod = rpc.NewMethod[*forwardedProposal, metadata.Result]("Controller.Propose", rpc.Control)
	syncMethod    = rpc.NewMethod[rpc.Empty, uint64]("Controller.Sync", rpc.Control)
	feedMethod    = rpc.NewMethod[feedRequest, feedResponse]("Controller.Feed", rpc.Control)
	hashMethod    = rpc.NewMethod[uint64, []byte]("Controller.Hash", rpc.Control)
	membersMethod = rpc.NewMethod[rpc.Empty, []Member]("Controller.Members", rpc.Control)
	removeMethod  = rpc.NewMethod[ids.NodeID, rpc.Empty]("Controller.RemoveMember", rpc.Control)
	leaderMethod  = rpc.NewMethod[rpc.Empty, Leadership]("Controller.Leader", rpc.Liveness)
	versionMethod = rpc.NewMethod[rpc.Empty, metadata.MetadataVersion](
		"Controller.MaxMetadataVersion", rpc.Control,
	)
)

// serve registers the handlers of a member.
func (c *Controller) serve() {
	c.stops = []func(){
		handleAsLeader(c, proposeMethod, c.serveProposal),
		handleAsLeader(c, feedMethod, (&feedServer{c: c}).serve),
		handleAsLeader(c, hashMethod, c.serveHash),
		handleAsLeader(c, syncMethod, func(ctx context.Context, _ ids.NodeID, _ rpc.Empty) (uint64, error) {
			l, _ := c.Leadership()
			err := c.VerifyLeader(ctx, l.Term)
			return c.Image().Version(), err
		}),
		handleAsLeader(c, membersMethod, func(context.Context, ids.NodeID, rpc.Empty) ([]Member, error) {
			return c.group.Members(), nil
		}),
		handleAsLeader(c, removeMethod, func(ctx context.Context, _, id ids.NodeID) (rpc.Empty, error) {
			return rpc.Empty{}, c.group.RemoveMember(ctx, id)
		}),
		leaderMethod.Handle(c.rpc, func(context.Context, ids.NodeID, rpc.Empty) (Leadership, error) {
			l, _ := c.Leadership()
			return l, nil
		}),
		versionMethod.Handle(c.rpc, func(context.Context, ids.NodeID, rpc.Empty) (metadata.MetadataVersion, error) {
			return metadata.MetadataLatest, nil
		}),
	}
}

// handleAsLeader registers a handler that runs only while this node believes that it leads.
func handleAsLeader[Req, Resp any](c *Controller, m *rpc.Method[Req, Resp], h rpc.Handler[Req, Resp]) (stop func()) {
	return m.Handle(c.rpc, func(ctx context.Context, from ids.NodeID, req Req) (resp Resp, _ error) {
		if l, _ := c.Leadership(); !l.Local {
			return resp, ErrNotController
		}
		return h(ctx, from, req)
	})
}

// callLeader calls m through CallLeader.
func callLeader[Req, Resp any](
	ctx context.Context, c *Controller, m *rpc.Method[Req, Resp], req Req,
) (resp Resp, err error) {
	err = c.CallLeader(ctx, func(ctx context.Context, leader rpc.Target) (err error) {
		resp, err = m.Call(ctx, c.rpc, leader, req)
		return err
	})
	return resp, err
}

// CallLeader runs call, which makes one call to the leader. That may be this node. It retries for up to 10 seconds if
// the leader is unreachable, changes, or returns ErrNotController, so the handler may run more than once.
func (c *Controller) CallLeader(ctx context.Context, call func(context.Context, rpc.Target) error) error {
	if c.peers == nil {
		return leaderError(call(ctx, c.rpc.Self()))
	}
	return c.withLeader(ctx, func(ctx context.Context, l Leadership) error { return leaderError(call(ctx, c.target(l))) })
}

// target returns the node that leads according to l.
func (c *Controller) target(l Leadership) rpc.Target {
	if l.Local {
		return c.rpc.Self()
	}
	return rpc.Target{ID: l.Leader, Addr: l.Addr, Remote: true}
}

// leaderError converts the failure of a call to the error that a Store would return.
func leaderError(err error) error {
	switch {
	case errors.Is(err, rpc.ErrNotSent):
		return fmt.Errorf("%w: %w", ErrNotController, err)
	case errors.Is(err, rpc.ErrNoResponse):
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	default:
		return err
	}
}

// withLeader calls attempt with the current leader until it succeeds or fails permanently.
func (c *Controller) withLeader(ctx context.Context, attempt func(context.Context, Leadership) error) error {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	defer context.AfterFunc(c.lifetime, cancel)()
	for ctx.Err() == nil {
		l, changed := c.Leadership()
		if l.Leader != "" {
			// Abandon the attempt when the leader changes, because a frozen leader never responds.
			hop, stop := cancelOn(ctx, changed)
			err := attempt(hop, l)
			abandoned := hop.Err() != nil
			stop()
			if err == nil || !abandoned && !isLeaderFailure(err) {
				return err
			}
		}
		select {
		case <-changed:
		case <-time.After(retryPause):
		case <-ctx.Done():
		}
	}
	if c.lifetime.Err() != nil {
		return ErrClosed
	}
	return errNoLeader
}

// isLeaderFailure reports whether a call that failed with err may succeed on another leader.
func isLeaderFailure(err error) bool {
	kind := errcode.Of(err)
	return kind == errcode.NotController || kind == errcode.QuorumTimeout || kind == errcode.StorageFailed
}

// cancelOn returns a context that is canceled when signal is closed.
func cancelOn(ctx context.Context, signal <-chan struct{}) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		select {
		case <-signal:
			cancel()
		case <-ctx.Done():
		}
	})
	return ctx, func() {
		cancel()
		wg.Wait()
	}
}
