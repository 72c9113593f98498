package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
)

// tasks tracks the node's background goroutines.
type tasks struct {
	wg     sync.WaitGroup
	failed chan error // see Node.Failed
}

// start runs task until stop is called, even if ctx ends before. stop does not wait for the task.
func (t *tasks) start(ctx context.Context, task func(context.Context)) (stop context.CancelFunc) {
	ctx, stop = context.WithCancel(context.WithoutCancel(ctx))
	t.wg.Go(func() { task(ctx) })
	return stop
}

// serve runs the accept loop of a listener. The node fails if the loop ends with any error other than closed.
func (t *tasks) serve(name string, closed error, accept func() error) {
	t.wg.Go(func() {
		if err := accept(); !errors.Is(err, closed) {
			t.fail(fmt.Errorf("listen for %s: %w", name, err))
		}
	})
}

func (t *tasks) fail(err error) {
	select {
	case t.failed <- err:
	default: // the node is already failing
	}
}
