package api

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
)

// live handles the liveness probe. It checks no dependencies, because their failure would restart a healthy process.
func live(*call) (response, error) { return ok(apitypes.Status{Status: "live"}), nil }

// ready handles the readiness probe. It fails while the server is draining or Options.Ready returns an error.
func ready(c *call) (response, error) {
	s := c.server
	if s.draining.Load() {
		return response{}, newError(http.StatusServiceUnavailable, codeDraining, "this node is shutting down")
	}
	if err := s.ready.check(c.ctx, &s.opts); err != nil {
		return response{}, newError(http.StatusServiceUnavailable, codeUnavailable, "%s", err)
	}
	return ok(apitypes.Status{Status: "ready"}), nil
}

// health is an alias of ready. It is a separate function because operation IDs are derived from handler names.
func (c *call) health() (response, error) { return ready(c) }

// readinessCache caches the result of Options.Ready to keep probes cheap.
type readinessCache struct {
	mu        sync.Mutex
	checkedAt time.Time
	err       error
}

const readyCacheTTL = time.Second

// check returns the result of o.Ready, which it caches for readyCacheTTL.
func (r *readinessCache) check(ctx context.Context, o *Options) error {
	now := o.Now()
	r.mu.Lock()
	if !r.checkedAt.IsZero() && now.Sub(r.checkedAt) < readyCacheTTL {
		defer r.mu.Unlock()
		return r.err
	}
	r.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, o.readyTimeout)
	defer cancel()
	err := o.Ready(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.checkedAt, r.err = now, err
	return err
}
