package nativecmd

import (
	"context"
	"iter"
	"slices"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/readahead"
)

// mapShards calls f for up to limit shards at a time, as callEach does, and returns the results in order. After an
// error it starts no more calls.
func mapShards[T any](
	ctx context.Context, q *queueTarget, shards []uint32, limit int, f func(context.Context, uint32) (T, error),
) ([]T, error) {
	results, errs := make([]T, len(shards)), make([]error, len(shards))
	callEach(len(shards), limit, func(i int) bool {
		results[i], errs[i] = f(ctx, shards[i])
		return errs[i] == nil
	})
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
		return results, q.wrapError(ctx, shards[i], errs[i])
	}
	return results, nil
}

// readShards iterates over the results of read for each of q.shards, and reads a few shards ahead.
func readShards[T any](
	ctx context.Context, q *queueTarget, read func(context.Context, uint32) (T, error),
) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		shards := q.shards
		readAt := func(ctx context.Context, i int) (T, error) { return read(ctx, q.shards[i]) }
		for result, err := range readahead.Each(ctx, len(q.shards), concurrentRequests, readAt) {
			if err != nil {
				err = q.wrapError(ctx, shards[0], err)
			}
			shards = shards[1:]
			if !yield(result, err) {
				return
			}
		}
	}
}

// describeAll returns the group's state on each of q.shards.
func (q *queueTarget) describeAll(ctx context.Context) ([]client.QueueInfo, error) {
	return mapShards(ctx, q, q.shards, concurrentRequests, q.Describe)
}
