package nativecmd

import (
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/client"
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
