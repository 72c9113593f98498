package queue

import (
	"context"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

// A worker takes jobs from every node, so the suspectTable of one node cannot isolate them. Before a node delivers
// suspects to a worker, it therefore gets a lease on that worker from an arbiter, which is one node for each group. The
// arbiter grants a worker's leases to one node at a time.
//
// Leases only protect healthy jobs from blame. They are not stored, and a node that cannot reach the arbiter delivers
// without one.

const (
	leaseDuration = 10 * time.Second
	// leaseTimeout limits a call to the arbiter, during which the group's other polls of the shard wait.
	leaseTimeout = 500 * time.Millisecond
	// leaseRetryInterval is how long a worker gets no suspects from this node after a lease was refused.
	leaseRetryInterval = 200 * time.Millisecond
)

var leaseMethod = rpc.NewMethod[LeaseRequest, leaseResponse]("Queues.Lease", rpc.Control)

// LeaseRequest acquires, renews or releases the lease for one delivery of suspects.
type LeaseRequest struct {
	Group   string // with its tenant
	Worker  string // see PollRequest.Worker
	ID      uint64 // of the delivery
	Release bool
}

type leaseResponse struct{ Refused bool }

// lease gets the lease for d and keeps it until d ends. It returns false if another node has one for the worker.
func (s *Service) lease(ctx context.Context, d *suspectDelivery, group, worker string) bool {
	if s.opts.Lease == nil || worker == "" {
		return true
	}
	req := LeaseRequest{Group: group, Worker: worker, ID: rand.Uint64()}
	if !s.opts.Lease(ctx, req) {
		return false
	}
	s.tasks.start(func(ctx context.Context) {
		renew := time.NewTicker(leaseDuration / 3)
		defer renew.Stop()
		for !req.Release {
			select {
			case <-renew.C:
			case <-d.done:
				req.Release = true
			case <-ctx.Done():
				return // the lease expires
			}
			s.opts.Lease(ctx, req)
		}
	})
	return true
}

// Lease implements Options.Lease.
func (l Remote) Lease(ctx context.Context, req LeaseRequest) (granted bool) {
	image := l.Image()
	nodes := slices.DeleteFunc(slices.Clone(image.Nodes()), func(n metadata.Node) bool { return !n.Available() })
	if len(nodes) == 0 || image.MetadataVersion() < metadata.MetadataV2 {
		return true
	}
	arbiter := nodes[crc32.ChecksumIEEE([]byte(req.Group))%uint32(len(nodes))]
	ctx, cancel := context.WithTimeout(ctx, leaseTimeout)
	defer cancel()
	response, err := leader.CallBroker(ctx, l.Client, leaseMethod, arbiter.Broker, req)
	return err != nil || !response.Refused
}

// leaseTable is the state of an arbiter. mu is a leaf lock.
type leaseTable struct {
	mu      sync.Mutex
	workers map[leaseKey]*workerLeases
}

type leaseKey struct{ group, worker string }

// workerLeases are the leases on one worker. There can be several, if processes share its name.
type workerLeases struct {
	node     ids.NodeID
	expiries map[uint64]time.Time // by LeaseRequest.ID
}

func (w *workerLeases) expire(now time.Time) (empty bool) {
	maps.DeleteFunc(w.expiries, func(_ uint64, at time.Time) bool { return !at.After(now) })
	return len(w.expiries) == 0
}

// handle applies a request of a node.
func (t *leaseTable) handle(from ids.NodeID, req LeaseRequest, now time.Time) (granted bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	key := leaseKey{req.Group, req.Worker}
	w := t.workers[key]
	if w == nil || w.expire(now) {
		w = &workerLeases{node: from, expiries: map[uint64]time.Time{}}
		t.workers[key] = w
	}
	switch {
	case w.node != from:
		return false
	case req.Release:
		delete(w.expiries, req.ID)
	default:
		w.expiries[req.ID] = now.Add(leaseDuration)
	}
	return true
}

// sweep frees the workers that have no lease.
func (t *leaseTable) sweep(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.workers, func(_ leaseKey, w *workerLeases) bool { return w.expire(now) })
}
