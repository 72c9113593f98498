package broker

import (
	"context"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/diskreserve"
	"github.com/felixlog/felix/replica"
)

const (
	diskCheckInterval = 250 * time.Millisecond
	// stallChecks is the number of checks that one disk operation must outlast for the disk to count as stalled.
	stallChecks = 20
	// A disk is slow once half of the last slowChecks checks have found an operation that outlasted the previous check,
	// and until fewer than a quarter have.
	slowChecks = 40
)

// Health watches the disk, and makes a cluster node give up its leaderships when the disk fails or the node stops. Its
// exported methods are safe for concurrent use.
type Health struct {
	manager *replica.Manager
	reserve *diskreserve.Reserve
	cluster *ClusterOptions // nil on a standalone node
	logger  *zap.Logger

	draining atomic.Bool
	stalled  atomic.Bool // a disk operation does not return
	// hung is set if that operation also blocks a shard or the node's copy of the metadata. The node then cannot hand
	// over, so it stops responding to pings and sending heartbeats, and is replaced as if it had crashed.
	hung           atomic.Bool
	proposalFailed atomic.Bool // the latest proposal of the current stall did not complete

	slow atomic.Bool // see slowChecks

	stalledChecks int          // owned by checkDisk
	history       uint64       // owned by checkDisk; one bit for each of the last checks
	blockedChecks atomic.Int32 // checks since the manager last completed a tick

	mu        sync.Mutex // held while calling Manager.SetHealth
	published replica.Health
}

func (h *Health) tick() {
	h.publish()
	h.manager.Tick()
	h.blockedChecks.Store(0)
}

func (h *Health) publish() {
	h.mu.Lock()
	defer h.mu.Unlock()
	current := replica.Healthy
	if h.DiskFull() || h.stalled.Load() {
		current = replica.DiskFailing
	} else if h.draining.Load() {
		current = replica.Draining
	}
	if current != h.published {
		h.published = current
		h.manager.SetHealth(current)
	}
}

// checkDisk detects a stalled disk. It acquires no shard's lock, because the stalled operation might hold it.
func (h *Health) checkDisk() {
	if h.stalledChecks++; !h.cluster.DiskStalled() {
		h.stalledChecks = 0
		h.proposalFailed.Store(false)
	}
	h.checkDiskSpeed(h.stalledChecks > 0)
	stalled := h.stalledChecks >= stallChecks
	blocked := h.blockedChecks.Add(1) > stallChecks/2 || h.proposalFailed.Load()
	if hung := stalled && blocked; h.hung.Swap(hung) != hung {
		h.cluster.OnHung(hung)
	}
	switch was := h.stalled.Swap(stalled); {
	case stalled && !was:
		h.logger.Error("disk is not responding; giving up leadership")
		h.manager.DelayFailback()
	case was && !stalled:
		h.logger.Info("disk is responding again")
	}
}

// checkDiskSpeed detects a disk that is blocked most of the time, even if each operation returns before it counts as
// stalled. The node keeps its leaderships, because heavy load has the same effect on all nodes.
func (h *Health) checkDiskSpeed(blocked bool) {
	if h.history = h.history << 1 & (1<<slowChecks - 1); blocked {
		h.history |= 1
	}
	switch n := bits.OnesCount64(h.history); {
	case n >= slowChecks/2 && !h.slow.Swap(true):
		h.logger.Warn("disk is slow; check it, or move the node's shards away with felixctl node drain")
	case n < slowChecks/4 && h.slow.Swap(false):
		h.logger.Info("disk is no longer slow")
	}
}

// DiskFull reports whether the node is rejecting client writes for lack of disk space.
func (h *Health) DiskFull() bool { return h.reserve.Full() }

// DiskSlow reports whether writes or syncs were blocked for much of the last ten seconds. Only cluster nodes
// check this.
func (h *Health) DiskSlow() bool { return h.slow.Load() }

// DiskStalled reports whether a write or sync has been running for several seconds. Only cluster nodes check this.
func (h *Health) DiskStalled() bool { return h.stalled.Load() }

// AwaitResponsive blocks while a stalled disk keeps the broker from handing over its shards. Call it before renewing
// the node's lease.
func (h *Health) AwaitResponsive(ctx context.Context) {
	for h.hung.Load() {
		if await.Sleep(ctx, diskCheckInterval) != nil {
			return
		}
	}
}

// handoverPatience is how long HandOver waits without progress, as happens when the controllers have no majority.
const handoverPatience = 5 * time.Second

// HandOver moves the leadership of this node's shards to other replicas, before Broker.Close. The node keeps
// replicating. It returns the number of shards that have a successor but did not move in time.
func (h *Health) HandOver(ctx context.Context) (remaining int) {
	h.draining.Store(true)
	h.publish()
	poll := time.NewTicker(replica.TickInterval / 10)
	defer poll.Stop()
	fewest, progress := h.manager.PendingHandovers(), time.Now()
	for remaining = fewest; remaining > 0 && time.Since(progress) < handoverPatience; {
		select {
		case <-ctx.Done():
			return remaining
		case <-poll.C:
		}
		if remaining = h.manager.PendingHandovers(); remaining < fewest {
			fewest, progress = remaining, time.Now()
		}
	}
	return remaining
}
