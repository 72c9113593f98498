package controller

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// maxRequestIDLength limits the request IDs that other nodes can add to the log.
const maxRequestIDLength = 64

// forward commits cmd through the leader, which may be this node, and retries across elections. All attempts share a
// request ID, so at most one is executed.
func (c *Controller) forward(ctx context.Context, cmd metadata.Command) (res metadata.Result, err error) {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	req := request{id: rand.Text()}
	uncertain := false // an attempt may have been committed
	var last error
	err = c.withLeader(ctx, func(ctx context.Context, l Leadership) error {
		if !uncertain {
			req.since = c.Image().Version()
		}
		res, last = c.proposeTo(ctx, l, req, cmd)
		uncertain = uncertain || errors.Is(last, ErrUnknownOutcome) || errors.Is(last, ErrStopped)
		return last
	})
	if err == nil {
		uncertain, err = true, c.WaitVersion(ctx, res.Version)
	}
	switch {
	case err == nil:
		return res, nil
	case uncertain:
		// Do not wrap err: it may match ErrNotController, which promises that nothing was applied.
		err = fmt.Errorf("%w: %s", ErrUnknownOutcome, err.Error())
	case errors.Is(last, ErrDiskFull):
		err = last
	}
	return metadata.Result{}, err
}

// proposeTo makes one attempt to commit cmd.
func (c *Controller) proposeTo(
	ctx context.Context, l Leadership, req request, cmd metadata.Command,
) (metadata.Result, error) {
	if l.Local {
		return c.proposeLocally(ctx, &proposal{cmd: cmd, request: req, controllerTerm: l.Term})
	}
	p, err := newForwardedProposal(req, cmd)
	if err != nil {
		return metadata.Result{}, err
	}
	c.metrics.forwarded.Inc()
	res, err := proposeMethod.Call(ctx, c.rpc, c.target(l), p)
	if err != nil {
		return metadata.Result{}, leaderError(err)
	}
	if err := resolveConfigs(res, c.Image()); err != nil {
		return res, fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	}
	return res, nil
}

func (c *Controller) serveProposal(ctx context.Context, from ids.NodeID, p *forwardedProposal) (metadata.Result, error) {
	var err error
	switch cmd := p.command(); {
	case cmd == nil || p.RequestID == "" || len(p.RequestID) > maxRequestIDLength:
		err = errcode.New(errcode.InvalidRequest, "the proposal lacks a command or a valid request ID")
	case validateOnly(cmd):
		err = errcode.New(errcode.InvalidRequest, "a dry run cannot be forwarded")
	case !maySend(c.Image(), from, cmd):
		err = errcode.Newf(errcode.PolicyViolation, "node %s may send %T only for itself", from, cmd)
	default:
		return c.proposeLocally(ctx, &proposal{cmd: cmd, request: request{p.RequestID, p.Since}})
	}
	return metadata.Result{}, err
}

// maySend reports whether a node may forward cmd. A command that speaks for a node must come from that node.
func maySend(m *metadata.Image, from ids.NodeID, cmd metadata.Command) bool {
	sender, known := m.NodeByID(from)
	switch c := cmd.(type) {
	case metadata.Guarded:
		return maySend(m, from, c.Command)
	case metadata.RegisterNode:
		return c.ID == from
	case metadata.SetNodeSettings:
		return c.ID == from
	case metadata.StopNode:
		return known && c.Broker == sender.Broker
	case metadata.AlterPartitions:
		return known && c.Broker == sender.Broker
	case metadata.ReportLostReplicas:
		return known && c.Broker == sender.Broker
	default:
		return true
	}
}
