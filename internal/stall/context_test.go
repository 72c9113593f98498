package stall

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestContextEndsOneWindowAfterTheLastRealProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := WithPolicy(t.Context(), Policy{Window: 5 * time.Second, MinBytes: 100})
		defer cancel()
		start := time.Now()
		time.AfterFunc(4*time.Second, func() { Progress(ctx, 100) })
		time.AfterFunc(8*time.Second, func() { Progress(ctx, 99) })
		<-ctx.Done()
		if took := time.Since(start); !errors.Is(context.Cause(ctx), ErrStalled) || took != 9*time.Second ||
!errors.Is(ctx.Err(), context.DeadlineExceeded) {
			t.Errorf("got %v after %v", context.Cause(ctx), took)
		}
	})
}
