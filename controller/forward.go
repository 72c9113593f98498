package controller

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"

	"github.com/felixlog/felix/metadata"
)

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
		c.explainRejections(cmd, &res)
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
