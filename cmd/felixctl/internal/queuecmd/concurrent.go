package queuecmd

import (
	"context"
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/readahead"
)

const (
	// concurrentRequests limits the requests that a command has in flight. Over TCP, each needs a socket.
	concurrentRequests = 16
	// concurrentUpdates applies instead to acks, nacks and rejections, which the client sends in batches.
	concurrentUpdates = 256
)

// callEach calls f for the numbers below n, with up to limit calls at a time, and returns how many it has made. The
// first call goes alone, so that a missing permission costs one request. Once a call has returned false, callEach
// starts no more, but it cancels none, because their outcome would be unknown.
func callEach(n, limit int, f func(i int) (proceed bool)) (called int) {
	var calls sync.WaitGroup
	defer calls.Wait()
	var stopped atomic.Bool
	slots := make(chan struct{}, limit)
	for i := range n {
		slots <- struct{}{}
		if stopped.Load() {
			return i
		}
		calls.Go(func() {
			if !f(i) {
				stopped.Store(true)
			}
			<-slots
		})
		if i == 0 {
			calls.Wait()
		}
	}
	return n
}

// callInShardOrder calls f with the index of each job. Only calls for different shards overlap.
func callInShardOrder(jobs []client.Job, f func(i int)) {
	indexes := map[uint32][]int{}
	for i, j := range jobs {
		indexes[j.Shard] = append(indexes[j.Shard], i)
	}
	var calls errgroup.Group
	calls.SetLimit(concurrentRequests)
	for _, ofShard := range indexes {
		calls.Go(func() error {
			for _, i := range ofShard {
				f(i)
			}
			return nil
		})
	}
	_ = calls.Wait() // no call fails
}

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
