package broker

import (
	"context"
)

// trigger wakes as many worker goroutines as its capacity.
type trigger chan struct{}

func (t trigger) fire() {
	select {
	case t <- struct{}{}:
	default:
	}
}

// serve calls work until it returns false, and again after each fire, until ctx is done.
func (t trigger) serve(ctx context.Context, work func() (more bool)) {
	for ctx.Err() == nil {
		if !work() {
			select {
			case <-t:
			case <-ctx.Done():
			}
		}
	}
}
