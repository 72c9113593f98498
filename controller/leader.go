package controller

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
)

const (
	peerService = "controller"

	methodPropose = "propose"
	methodSync    = "sync"
	methodMembers = "members"
	methodRemove  = "remove-member"
	methodLeader  = "leader"
	methodFeed    = "feed"
	methodHash    = "hash"
	methodVersion = "max-metadata-version"

	// leaderTimeout limits a call to the leader, including all retries.
	leaderTimeout = 10 * time.Second
	retryPause    = 25 * time.Millisecond
)

var errNoLeader = fmt.Errorf("%w, and no leader responded: check that a majority of the controllers is running, "+
	"and Postgres if the cluster uses it", ErrNotController)

// Handler serves a call to the leader. from is the authenticated caller.
type Handler func(ctx context.Context, from ids.NodeID, req []byte) ([]byte, error)

// none is an empty request or response.
type none struct{}

// Handle registers the handler for a method of CallLeader. It is called only while this node believes that it leads.
func (c *Controller) Handle(method string, h Handler) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.handlers[method] = h
}

// handle registers a handler whose request and response are encoded as JSON.
func handle[Req, Resp any](c *Controller, method string, h func(context.Context, ids.NodeID, Req) (Resp, error)) {
	c.Handle(method, func(ctx context.Context, from ids.NodeID, body []byte) ([]byte, error) {
		var req Req
		if err := unmarshalJSON(body, &req); err != nil {
			return nil, err
		}
		resp, err := h(ctx, from, req)
		return marshalJSON(resp), err
	})
}

// call calls a method that was registered with handle.
func call[Resp any](ctx context.Context, c *Controller, method string, req any) (resp Resp, err error) {
	body, err := c.CallLeader(ctx, method, marshalJSON(req))
	if err == nil {
		err = unmarshalJSON(body, &resp)
	}
	return resp, err
}

func (c *Controller) registerHandlers() {
	c.Handle(methodPropose, c.serveProposal)
	handle(c, methodFeed, (&feedServer{c: c}).serve)
	handle(c, methodHash, c.serveHash)
	handle(c, methodSync, func(ctx context.Context, _ ids.NodeID, _ none) (uint64, error) {
		l, _ := c.Leadership()
		err := c.VerifyLeader(ctx, l.Term)
		return c.Image().Version(), err
	})
	handle(c, methodLeader, func(context.Context, ids.NodeID, none) (Leadership, error) {
		l, _ := c.Leadership()
		return l, nil
	})
	handle(c, methodVersion, func(context.Context, ids.NodeID, none) (cluster.MetadataVersion, error) {
		return cluster.MetadataLatest, nil
	})
	handle(c, methodMembers, func(context.Context, ids.NodeID, none) ([]Member, error) {
		return c.group.Members(), nil
	})
	handle(c, methodRemove, func(ctx context.Context, _, id ids.NodeID) (none, error) {
		return none{}, c.group.RemoveMember(ctx, id)
	})
}

// CallLeader calls a Handler on the leader, which may be this node. It retries for up to 10 seconds if the leader is
// unreachable, changes, or returns ErrNotController, so the handler may run more than once.
func (c *Controller) CallLeader(ctx context.Context, method string, req []byte) (resp []byte, err error) {
	if c.peers == nil {
		return c.dispatch(ctx, c.node, method, req)
	}
	err = c.withLeader(ctx, func(ctx context.Context, l Leadership) (err error) {
		if l.Local {
			resp, err = c.dispatch(ctx, c.node, method, req)
		} else {
			resp, err = c.callPeer(ctx, l, method, req)
		}
		return err
	})
	return resp, err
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

// callPeer makes one call to another node.
func (c *Controller) callPeer(ctx context.Context, to Leadership, method string, body []byte) ([]byte, error) {
	req := marshalProto(&metadatapb.Request{Method: method, Body: body})
	if len(req) >= peer.MaxMessageBytes {
		return nil, errcode.Newf(errcode.InvalidRequest, "the request is too large to forward: split it")
	}
	b, err := c.peers.Call(ctx, to.Leader, to.Addr, peerService, req)
	switch {
	case errors.Is(err, peer.ErrNotSent):
		return nil, fmt.Errorf("%w: %w", ErrNotController, err)
	case err != nil:
		return nil, fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	}
	var resp metadatapb.Response
	if err := unmarshalProto(b, &resp); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	}
	return resp.Body, decodeError(resp.Error)
}

// servePeer serves a call from another node. The handler's error is part of the response, so that the caller can
// distinguish it from a network failure.
func (c *Controller) servePeer(ctx context.Context, from ids.NodeID, b []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	var req metadatapb.Request
	var body []byte
	err := unmarshalProto(b, &req)
	if err == nil {
		body, err = c.dispatch(ctx, from, req.Method, req.Body)
	}
	return proto.Marshal(&metadatapb.Response{Body: body, Error: encodeError(err)})
}

func (c *Controller) dispatch(ctx context.Context, from ids.NodeID, method string, req []byte) ([]byte, error) {
	c.mu.Lock()
	h := c.handlers[method]
	c.mu.Unlock()
	// A node that is still starting may not have registered the handler yet, so the caller should retry.
	if l, _ := c.Leadership(); h == nil || !l.Local && method != methodLeader && method != methodVersion {
		return nil, ErrNotController
	}
	return h(ctx, from, req)
}
