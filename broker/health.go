package broker

import (
	"context"
	"errors"
	"math/bits"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/replica"
)

const (
	diskCheckInterval = 250 * time.Millisecond
	// stallChecks is the number of checks that one disk operation must outlast for the disk to count as stalled.
	stallChecks = 20
	// A disk is slow once half of the last slowChecks checks have found an operation that outlasted the previous check,
	// and until fewer than a quarter have.
	slowChecks = 40
	// repairInterval is how often faulty replicas are reported. It also paces rebuilds on a disk that keeps failing.
	repairInterval = 2 * time.Second
)

// nodeHealth holds the conditions under which a cluster node gives up its leaderships.
type nodeHealth struct {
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

func (b *Broker) tick() {
	b.publishHealth()
	b.manager.Tick()
	b.health.blockedChecks.Store(0)
}

func (b *Broker) publishHealth() {
	h := &b.health
	h.mu.Lock()
	defer h.mu.Unlock()
	current := replica.Healthy
	if b.DiskFull() || h.stalled.Load() {
		current = replica.DiskFailing
	} else if h.draining.Load() {
		current = replica.Draining
	}
	if current != h.published {
		h.published = current
		b.manager.SetHealth(current)
	}
}

// checkDisk detects a stalled disk. It acquires no shard's lock, because the stalled operation might hold it.
func (b *Broker) checkDisk() {
	h := &b.health
	if h.stalledChecks++; !b.opts.Cluster.DiskStalled() {
		h.stalledChecks = 0
		h.proposalFailed.Store(false)
	}
	b.checkDiskSpeed(h.stalledChecks > 0)
	stalled := h.stalledChecks >= stallChecks
	blocked := h.blockedChecks.Add(1) > stallChecks/2 || h.proposalFailed.Load()
	if hung := stalled && blocked; h.hung.Swap(hung) != hung {
		b.opts.Cluster.OnHung(hung)
	}
	switch was := h.stalled.Swap(stalled); {
	case stalled && !was:
		b.logger.Error("disk is not responding; giving up leadership")
		b.manager.DelayFailback()
	case was && !stalled:
		b.logger.Info("disk is responding again")
	}
}

// checkDiskSpeed detects a disk that is blocked most of the time, even if each operation returns before it counts as
// stalled. The node keeps its leaderships, because heavy load has the same effect on all nodes.
func (b *Broker) checkDiskSpeed(blocked bool) {
	h := &b.health
	if h.history = h.history << 1 & (1<<slowChecks - 1); blocked {
		h.history |= 1
	}
	switch n := bits.OnesCount64(h.history); {
	case n >= slowChecks/2 && !h.slow.Swap(true):
		b.logger.Warn("disk is slow; check it, or move the node's shards away with felixctl node drain")
	case n < slowChecks/4 && h.slow.Swap(false):
		b.logger.Info("disk is no longer slow")
	}
}

// DiskSlow reports whether writes or syncs were blocked for much of the last ten seconds. Only cluster nodes
// check this.
func (b *Broker) DiskSlow() bool { return b.health.slow.Load() }

// DiskStalled reports whether a write or sync has been running for several seconds. Only cluster nodes check this.
func (b *Broker) DiskStalled() bool { return b.health.stalled.Load() }

// AwaitResponsive blocks while a stalled disk keeps the broker from handing over its shards. Call it before renewing
// the node's lease.
func (b *Broker) AwaitResponsive(ctx context.Context) {
	for b.health.hung.Load() {
		if await.Sleep(ctx, diskCheckInterval) != nil {
			return
		}
	}
}

// reportFaults asks the manager to repair the damaged replicas, and to rebuild those that have other faults. It
// discards one only after the controller has confirmed that other replicas have its records.
func (b *Broker) reportFaults() {
	for _, f := range b.Faults() {
		err := b.openFailures.get(f.Shard, time.Time{})
		switch {
		case errors.Is(err, errMetadataOutdated) || errors.Is(err, os.ErrPermission): // these leave the log intact
		case f.Fault == FaultDamaged || errors.As(err, new(*log.CorruptionError)):
			b.manager.RepairDamage(f.Shard)
		case f.Fault != FaultOffline || err != nil: // otherwise the log has opened in the meantime
			b.manager.MarkDamaged(f.Shard)
		}
	}
}
