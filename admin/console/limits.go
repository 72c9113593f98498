package console

import (
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/budget"
)

// transferPlaces is the number of transfers that may be running or waiting. One tenant gets half of them, which is less
// than maxTransfers, so it cannot make another tenant wait.
const transferPlaces = 2 * (maxTransfers - 1)

// acquireShare counts one operation against the user's share of b, across its sessions. name describes the operations.
func (r *request) acquireShare(b *budget.Budget, name string) (release func(), err error) {
	s := r.session
	account := b.For(budget.Owner{Tenant: s.tenant, User: budget.User(s.principal)})
	if !account.TryAcquire(1) {
		r.console.metrics.rejected.WithLabelValues(rejectLimit).Inc()
		r.console.rejections.Warn("a console user exceeds its share",
			zap.String("resource", name), zap.String("tenant", s.tenant), zap.String("principal", s.principal))
		return nil, unavailable("You or your tenant have too many %s on this node. Try again when one has ended.", name)
	}
	return func() { account.Release(1) }, nil
}

// acquireTransfer waits until the node has capacity for a download or a large form.
func (r *request) acquireTransfer() (release func(), err error) {
	c := r.console
	releaseShare, err := r.acquireShare(c.transferPlaces, "downloads or large forms")
	if err != nil {
		return nil, err
	}
	releaseSlot, err := acquire(r.ctx, c.transfers)
	if err != nil {
		releaseShare()
		return nil, err
	}
	return func() {
		releaseSlot()
		releaseShare()
	}, nil
}
