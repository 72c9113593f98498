package transport

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/peer"
)

const (
	// The delay between two probes doubles from minProbeDelay to maxProbeDelay. A probe does not affect writes.
	minProbeDelay = 5 * time.Second
	maxProbeDelay = 5 * time.Minute
	// Replacing a bundle pauses writes. If the network passes a probe and yet rejects the full bundle, the next probe
	// is postponed by a time that grows by postponeFactor from minPostpone to maxPostpone.
	minPostpone    = 15 * time.Minute
	maxPostpone    = 24 * time.Hour
	postponeFactor = 4
)

// reduction is a dialer's state while the network rejects some connections of a bundle. It outlasts reconnections,
// because each attempt can take a whole timeout if a firewall drops packets. The zero value means no reduction.
type reduction struct {
	offer    uint8         // 0 if the next attempt offers the full number
	wanted   uint8         // the full number; 0 once it has been reached
	postpone time.Duration // before the first probe
}

// limit returns the number of connections to offer instead of full.
func (r *reduction) limit(full uint8) uint8 {
	if r.offer == 0 {
		return full
	}
	return min(r.offer, full)
}

// lower records that only opened of the agreed connections worked.
func (r *reduction) lower(agreed, opened uint8) {
	if r.offer == 0 {
		if followsProbe := r.wanted > 0; followsProbe {
			r.postpone = min(max(postponeFactor*r.postpone, minPostpone), maxPostpone)
		}
		r.wanted = agreed
	}
	r.offer = (opened + 1) / 2 // the rest is left for catch-up and for calls between the nodes
}

// serveReduced is like serveBundle, but closes b as soon as the network admits the full number of connections.
func (l *link) serveReduced(b *bundle) error {
	open, wanted := len(b.conns), int(l.reduction.wanted)
	l.notice.Store(new(fmt.Sprintf("replicates with %s over %d of %d connections, because the others could not be "+
		"opened; it keeps trying, so if this lasts, check the limits of any firewall or proxy in between",
		l.node.ID, open, wanted)))
	defer l.notice.Store(nil)

	var prober sync.WaitGroup
	defer prober.Wait()
	defer b.close()
	prober.Go(func() {
		if l.awaitCapacity(b.ctx, wanted-open) == nil {
			l.logger.Info("reconnecting for replication with the full number of connections")
			l.reduction.offer = 0
			b.close()
		}
	})
	return l.serveBundle(b)
}

// awaitCapacity returns nil once a probe for n further connections succeeds, or an error when ctx is done.
func (l *link) awaitCapacity(ctx context.Context, n int) error {
	if err := await.Sleep(ctx, l.reduction.postpone); err != nil {
		return err
	}
	for delay := minProbeDelay; ; delay = min(2*delay, maxProbeDelay) {
		if err := await.Sleep(ctx, delay); err != nil {
			return err
		}
		if l.probe(ctx, n) == nil {
			return nil
		}
	}
}

// probe checks that n further connections can be open at once. It uses the ping service, because a new bundle would
// make the peer close the current one.
func (l *link) probe(ctx context.Context, n int) error {
	conns := make([]*peer.Conn, n)
	dials, ctx := errgroup.WithContext(ctx)
	for i := range conns {
		dials.Go(func() (err error) {
			conns[i], err = l.t.opts.Peers.Dial(ctx, l.node.ID, l.node.PeerAddr, pingService)
			return err
		})
	}
	err := dials.Wait()
	for _, c := range conns {
		if c != nil {
			_ = c.Close()
		}
	}
	return err
}

// Notices describes each peer to which this node could open only some of its connections.
func (t *Transport) Notices() (notices []string) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, l := range t.links {
		if notice := l.notice.Load(); notice != nil {
			notices = append(notices, *notice)
		}
	}
	slices.Sort(notices)
	return notices
}
