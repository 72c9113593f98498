package broker

import (
	"context"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/replica"
)

const (
	diskCheckInterval = 500 * time.Millisecond
	// stallChecks is the number of checks that one disk operation must outlast for the disk to count as stalled.
	stallChecks = 10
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

	stalledChecks int          // owned by checkDisk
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
	stalled := h.stalledChecks >= stallChecks
	blocked := h.blockedChecks.Add(1) > stallChecks/2 || h.proposalFailed.Load()
	if hung := stalled && blocked; h.hung.Swap(hung) != hung {
		b.opts.Cluster.OnHung(hung)
	}
	switch was := h.stalled.Swap(stalled); {
	case stalled && !was:
		b.logger.Error("disk is not responding; giving up leadership")
	case was && !stalled:
		b.logger.Info("disk is responding again")
	}
}

// DiskStalled reports whether a write or sync has been running for several seconds. Only cluster nodes check this.
func (b *Broker) DiskStalled() bool { return b.health.stalled.Load() }

// AwaitResponsive blocks while a stalled disk keeps the broker from handing over its shards. Call it before renewing
// the node's lease.
func (b *Broker) AwaitResponsive(ctx context.Context) {
	for b.health.hung.Load() {
		select {
		case <-ctx.Done():
			return
		case <-time.After(diskCheckInterval):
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
			b.manager.ReportDamage(f.Shard)
		}
	}
}
