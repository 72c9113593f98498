package server

import (
	"context"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/recovery"
)

// The catalog is rewritten in full, so background saves are limited in frequency and to about 1 MB per second.
const (
	catalogPause        = 100 * time.Millisecond
	catalogPausePerByte = time.Microsecond
	catalogRetry        = 5 * time.Second
)

// catalogWriter keeps the catalog, the copy of the metadata beside the logs, up to date. See package recovery.
type catalogWriter struct {
	*controller.Controller
	node   *Node
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu      sync.Mutex // serializes saves
	saved   recovery.Catalog
	checked *metadata.Image // the latest image for which saved suffices
}

// startCatalog starts saving the catalog after every metadata change that affects it.
func (n *Node) startCatalog(ctx context.Context) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	w := &catalogWriter{Controller: n.controller, node: n, cancel: cancel}
	n.catalog = w
	if !n.data.journal.Fresh() {
		w.save() // record the new leader epochs before they are used
	}
	w.wg.Go(func() { w.run(ctx) })
}

func (w *catalogWriter) run(ctx context.Context) {
	for {
		changed := w.Changed()
		pause, ok := catalogPause, true
		if w.affected() {
			pause, ok = w.save()
		}
		if await.Sleep(ctx, pause) != nil {
			return
		}
		if !ok {
			continue
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

// affected reports whether the latest metadata requires a new catalog. On a controller every change does, because its
// catalog replaces a lost metadata log, and its version reveals one that was rolled back.
func (w *catalogWriter) affected() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	c, image := &w.node.config, w.Image()
	if w.checked == nil || c.HasRole(config.RoleController) ||
		recovery.AffectsBroker(ids.NodeID(c.NodeID), w.checked, image) {
		return true
	}
	w.checked = image
	return false
}

// save writes the catalog if it is out of date, and returns how long to wait before the next background save. A
// failure does not stop the node, because the catalog is only a copy.
func (w *catalogWriter) save() (pause time.Duration, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := w.node
	c := recovery.Catalog{Image: w.Image(), Journal: n.data.journal.Synced()}
	if c == w.saved {
		return 0, true
	}
	size, err := c.Save(n.config.DataDir)
	if err != nil {
		n.metrics.catalogFailures.Inc()
		n.logger.Warn("failed to save the catalog", zap.Error(err))
		return catalogRetry, false
	}
	w.saved, w.checked = c, c.Image
	return max(catalogPause, time.Duration(size)*catalogPausePerByte), true
}

// Propose implements broker.Metadata. It saves a new block of producer IDs before the broker can issue any of them.
func (w *catalogWriter) Propose(ctx context.Context, cmd metadata.Command) (metadata.Result, error) {
	res, err := w.Controller.Propose(ctx, cmd)
	if _, ok := cmd.(metadata.AllocateProducerIDs); ok && err == nil {
		w.save()
	}
	return res, err
}

// stop saves the final state. Call it after closing the controller and the journal.
func (w *catalogWriter) stop() {
	w.cancel()
	w.wg.Wait()
	w.save()
}
