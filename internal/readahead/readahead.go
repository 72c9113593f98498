package readahead

import (
	"context"
	"iter"
	"sync"
)

// Each iterates in order over the results of read for 0 to n-1. It runs up to limit further reads concurrently, and
// holds their results. That number starts at 0 and grows with each result, so a loop that ends early wastes little.
//
// An error does not end the iteration. When the loop ends, Each cancels the remaining reads and waits for them.
func Each[T any](ctx context.Context, n, limit int, read func(context.Context, int) (T, error)) iter.Seq2[T, error] {
	type result struct {
		value T
		err   error
	}
	return func(yield func(T, error) bool) {
		var reads sync.WaitGroup
		defer reads.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var pending []chan result // from the current index on
		for i := range n {
			last := min(i+min(i, limit), n-1)
			for next := i + len(pending); next <= last; next++ {
				done := make(chan result, 1)
				pending = append(pending, done)
				reads.Go(func() {
					value, err := read(ctx, next)
					done <- result{value, err}
				})
			}
			r := <-pending[0]
			pending = pending[1:]
			if !yield(r.value, r.err) {
				return
			}
		}
	}
}
