package liveness

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
)

// ErrInUse means that another process renews the lease of a node.
var ErrInUse = errors.New("in use by a live node")

// AwaitPredecessor returns once the node holds no lease at a peer address other than addr. If that lease is being
// renewed, the caller is a copy of a running node, and the error wraps ErrInUse.
// See docs/design/failover.md.
func AwaitPredecessor(ctx context.Context, opts Options, id ids.NodeID, addr string) error {
	var leader controller.Leadership
	var since time.Time // from when leader is known to have run without interruption
	for {
		// Sync first, so that the image includes every expiry up to this moment.
		now, err := time.Now(), opts.Controller.Sync(ctx)
		n, _ := opts.Controller.Image().NodeByID(id)
		if !n.Live || n.PeerAddr == "" || n.PeerAddr == addr {
			return nil
		}
		if since.IsZero() {
			opts.Logger.Warn("this node last ran at another address: waiting for its lease to end",
				zap.String("address", n.PeerAddr), zap.Duration("lease", opts.Timing.downAfter(n.Expiry)))
		}
		// A new leader starts every timeout again, and one that was paused extends them.
		current, _ := opts.Controller.Leadership()
		interrupted := err != nil || current != leader || time.Since(now) > pauseThreshold
		if interrupted || since.IsZero() {
			leader, since = current, time.Now()
		}
		if now.Sub(since) > opts.Timing.downAfter(n.Expiry)+4*pauseThreshold {
			return fmt.Errorf("%s is %w at %s", id, ErrInUse, n.PeerAddr)
		}
		if err := await.Sleep(ctx, TickInterval); err != nil {
			return err
		}
	}
}
