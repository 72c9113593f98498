package client

import (
	"context"
	"runtime"
	"sync/atomic"
)

// claimSlots is a semaphore that limits a worker's claims over all shards. Each unfinished job holds a slot, and so
// does each job that a poll in flight may return.
type claimSlots struct {
	used chan struct{}
	// turn is held while a poll collects its slots. A channel serves its waiters in order, so no shard starves.
	turn  chan struct{}
	polls atomic.Int64 // that wait for slots or hold some
	// minBatch is the number of slots that a poll waits for. It is half of the prefetch, and the other half keeps the
	// handlers busy during the poll.
	minBatch int
}

func newClaimSlots(concurrency, prefetch int) *claimSlots {
	return &claimSlots{
		used: make(chan struct{}, concurrency+prefetch), turn: make(chan struct{}, 1), minBatch: max((prefetch+1)/2, 1),
	}
}

// reserve acquires slots for a poll and returns their number, or 0 if ctx has ended. Otherwise the caller must call
// endPoll.
func (s *claimSlots) reserve(ctx context.Context) (n int) {
	s.polls.Add(1)
	s.turn <- struct{}{} // the holder returns when ctx ends
	defer func() { <-s.turn }()
	// Only the shards that may have jobs divide the slots, so a single busy shard can use all of them.
	share := func() int { return (cap(s.used)-1)/int(s.polls.Load()) + 1 }
	for n < min(s.minBatch, share()) && ctx.Err() == nil {
		select {
		case s.used <- struct{}{}:
			n++
		case <-ctx.Done():
		}
	}
	runtime.Gosched() // let the other jobs of the same ack batch release their slots
	for limit := share(); n < limit && s.tryAcquire(); {
		n++
	}
	if ctx.Err() != nil {
		s.endPoll(n)
		return 0
	}
	return n
}

// endPoll releases the slots of a poll that no job has taken over.
func (s *claimSlots) endPoll(unused int) {
	s.polls.Add(-1)
	s.release(unused)
}

func (s *claimSlots) acquire() { s.used <- struct{}{} }

func (s *claimSlots) tryAcquire() bool {
	select {
	case s.used <- struct{}{}:
		return true
	default:
		return false
	}
}

func (s *claimSlots) release(n int) {
	for range n {
		<-s.used
	}
}
