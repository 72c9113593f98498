package health

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/tier"
)

const (
	// checkPollWait is how long a request waits for the result of its check.
	checkPollWait = 2 * time.Second
	// checkIdleTime is how long a check and its result are kept after the last request for them.
	checkIdleTime = 20 * time.Second
	// maxChecksPerTenant limits the checks on one node. Further ones start when a later request finds capacity.
	maxChecksPerTenant = 4
)

var (
	checkTierMethod      = rpc.NewMethod[TierCheckRequest, apitypes.TierCheck]("Health.CheckTier", rpc.Control)
	acceptTierLossMethod = rpc.NewMethod[TierCheckRequest, apitypes.TierCheck]("Health.AcceptTierLoss", rpc.Control)
	takeOverTierMethod   = rpc.NewMethod[apitypes.TierTakeoverRequest, apitypes.TierTakeover](
		"Health.TakeOverTier", rpc.Control,
	)
)

// tierChecker runs checks in the background, because reading a large shard takes far longer than a request may.
type tierChecker struct {
	image   func() *metadata.Image
	service *tier.Service
	wg      sync.WaitGroup

	mu     sync.Mutex
	checks map[TierCheckRequest]*tierCheck
}

type tierCheck struct {
	tenant string
	cancel context.CancelFunc
	idle   *time.Timer

	done   chan struct{} // closed once report and err are set
	report tier.Report
	err    error
}

func (n *Node) serveTierChecks(e *rpc.Endpoint) (stop func()) {
	if n.Broker == nil {
		return func() {}
	}
	c := &tierChecker{
		image: n.Controller.Image, service: n.Broker.Tier(), checks: map[TierCheckRequest]*tierCheck{},
	}
	stopChecks := checkTierMethod.Handle(e,
		func(ctx context.Context, from ids.NodeID, req TierCheckRequest) (apitypes.TierCheck, error) {
			req.Accept = apitypes.OffsetRange{} // any broker may call this method
			return c.poll(ctx, from, req)
		})
	stopLosses := acceptTierLossMethod.Handle(e, c.poll)
	stopTakeovers := takeOverTierMethod.Handle(e, c.takeOver)
	return func() {
		stopChecks()
		stopLosses()
		stopTakeovers()
		c.close()
	}
}

// poll starts the check if necessary, and waits a short time for its result. A result is returned only once.
func (c *tierChecker) poll(ctx context.Context, _ ids.NodeID, req TierCheckRequest) (apitypes.TierCheck, error) {
	// A node that lacks the topic would find no objects, and report it as intact.
	t := c.image().TopicByID(req.Shard.Topic)
	if t == nil || !t.Tiered() {
		return apitypes.TierCheck{}, errcode.New(errcode.NotReady, "the topic has just changed; try again")
	}
	var done chan struct{}
	check := c.findOrStart(ctx, t.Tenant, req)
	if check != nil {
		done = check.done
	}
	select {
	case <-ctx.Done():
		return apitypes.TierCheck{}, ctx.Err()
	case <-time.After(checkPollWait):
		return apitypes.TierCheck{}, nil
	case <-done:
	}
	c.remove(req, check)
	r := check.report
	result := apitypes.TierCheck{
		Done: true, Objects: r.Objects, Bytes: r.Bytes, Unlisted: int64(r.Unlisted), Damage: r.Damage,
	}
	for _, lost := range r.Lost {
		result.Lost = append(result.Lost, apitypes.OffsetRange{Start: int64(lost.Start), End: int64(lost.End)})
	}
	return result, check.err
}

func (c *tierChecker) takeOver(
	ctx context.Context, _ ids.NodeID, req apitypes.TierTakeoverRequest,
) (apitypes.TierTakeover, error) {
	var o tier.Ownership
	var err error
	if req.Claim == "" {
		o, err = c.service.Ownership(ctx)
	} else {
		o, err = c.service.TakeOver(ctx, req.Claim)
	}
	result := apitypes.TierTakeover{
		State: apitypes.TierOwner, Claim: o.FoundID(), OwnClaimAt: o.Own.AtMs, OtherClaimAt: o.Found.AtMs,
		RemainingMillis: o.Remaining.Milliseconds(),
	}
	switch {
	case errors.Is(o.Obstacle, tier.ErrCopy):
		result.State = apitypes.TierOwnedByOther
	case o.Obstacle != nil:
		result.State = apitypes.TierStoreIsOutdated
	}
	return result, err
}

// findOrStart returns nil if the tenant has too many checks.
func (c *tierChecker) findOrStart(ctx context.Context, tenant string, req TierCheckRequest) *tierCheck {
	c.mu.Lock()
	defer c.mu.Unlock()
	if check := c.checks[req]; check != nil {
		check.idle.Reset(checkIdleTime)
		return check
	}
	running := 0
	for _, check := range c.checks {
		if check.tenant == tenant {
			running++
		}
	}
	if running >= maxChecksPerTenant {
		return nil
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	check := &tierCheck{tenant: tenant, cancel: cancel, done: make(chan struct{})}
	check.idle = time.AfterFunc(checkIdleTime, func() { c.remove(req, check) })
	c.checks[req] = check
	c.wg.Go(func() {
		defer close(check.done)
		if lost := req.Accept; lost != (apitypes.OffsetRange{}) {
			check.err = c.service.AcceptLoss(ctx, req.Shard, tier.Range{
				Start: ids.Offset(lost.Start), End: ids.Offset(lost.End),
			})
		} else {
			check.report, check.err = c.service.Check(ctx, req.Shard, req.ReadAll)
		}
	})
	return check
}

func (c *tierChecker) remove(req TierCheckRequest, check *tierCheck) {
	c.mu.Lock()
	defer c.mu.Unlock()
	check.idle.Stop()
	check.cancel()
	if c.checks[req] == check {
		delete(c.checks, req)
	}
}

// close cancels the checks and waits for them. No call of poll may overlap or follow it.
func (c *tierChecker) close() {
	c.mu.Lock()
	for _, check := range c.checks {
		check.idle.Stop()
		check.cancel()
	}
	c.mu.Unlock()
	c.wg.Wait()
}

// CheckTier implements api.Options.CheckTier. It prefers the shard's leader, which has the latest manifest. If the
// choice of broker changes between two requests, the check starts again.
func (c Cluster) CheckTier(ctx context.Context, req TierCheckRequest) (apitypes.TierCheck, error) {
	image := c.Image()
	candidates := image.Nodes()
	if t := image.TopicByID(req.Shard.Topic); t != nil && int(req.Shard.Partition) < len(t.Partitions) {
		if leader, ok := image.Node(t.Partitions[req.Shard.Partition].Leader); ok {
			candidates = append([]metadata.Node{leader}, candidates...)
		}
	}
	target, err := firstWithStore(image, candidates)
	switch {
	case err != nil:
		return apitypes.TierCheck{}, err
	case req.Accept != apitypes.OffsetRange{}:
		return acceptTierLossMethod.Call(ctx, c.RPC, target, req)
	default:
		return checkTierMethod.Call(ctx, c.RPC, target, req)
	}
}

// TakeOverTier implements api.Options.TakeOverTier. If the choice of broker changes between two requests, the wait
// starts again.
func (c Cluster) TakeOverTier(ctx context.Context, req apitypes.TierTakeoverRequest) (apitypes.TierTakeover, error) {
	image := c.Image()
	target, err := firstWithStore(image, image.Nodes())
	if err != nil {
		return apitypes.TierTakeover{}, err
	}
	return takeOverTierMethod.Call(ctx, c.RPC, target, req)
}

func firstWithStore(image *metadata.Image, candidates []metadata.Node) (rpc.Target, error) {
	for _, n := range candidates {
		if n.Available() && image.Tiering().Nodes[n.Broker].ID != "" {
			return rpc.Target{ID: n.ID, Addr: n.PeerAddr}, nil
		}
	}
	return rpc.Target{}, errcode.New(errcode.NotReady,
		"no live broker has found the object store; see felixctl cluster status")
}
