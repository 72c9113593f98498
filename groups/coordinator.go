package groups

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
)

// Coordinator manages the consumer groups stored in the internal shards that this node leads. It is safe for
// concurrent use.
//
// Methods that may wait take a done callback. It is called exactly once, without locks held, on any goroutine and
// possibly before the method returns. It must not block for long.
//
// Any request can fail with ErrLoading while the group's shard is loading, ErrNotCoordinator if this node does not
// lead the shard or is closing, or ErrNotAvailable if the shard cannot be read or written.
type Coordinator struct {
	opts    Options
	limits  limits
	logger  *zap.Logger
	metrics *metrics
	shards  [cluster.GroupsPartitions]*shard

	loadSlots chan struct{} // semaphore that limits concurrent shard loads
	ctx       context.Context
	cancel    context.CancelFunc
	wg        sync.WaitGroup // incremented only under a shard's lock or before Close
	groups    atomic.Int64   // number of groups in all shards
	memory    *budget.Budget // bytes of member state in all shards

	applyMu sync.Mutex     // serializes Apply
	applied *cluster.Image // guarded by applyMu; nil before Start

	closeOnce sync.Once
	closed    chan struct{} // closed when Close finishes
}

// New returns a Coordinator. It does no I/O and starts no goroutines.
func New(opts Options) (*Coordinator, error) {
	opts = opts.withDefaults()
	if err := opts.validate(); err != nil {
		return nil, err
	}
	c := &Coordinator{
		opts: opts, limits: opts.limits(), logger: opts.Logger.Named("groups"),
		memory:    opts.Memory.Child(int64(opts.MaxTotalMemberBytes)),
		loadSlots: make(chan struct{}, runtime.GOMAXPROCS(0)), cancel: func() {}, closed: make(chan struct{}),
	}
	for i := range c.shards {
		c.shards[i] = &shard{c: c, index: int32(i), term: 1}
	}
	c.metrics = newMetrics(opts.Registerer, c)
	return c, nil
}

// Start begins loading the shards that this node leads and starts periodic offset expiry, both in the background.
// Cancelling ctx has no effect; call Close to stop.
func (c *Coordinator) Start(ctx context.Context) error {
	c.ctx, c.cancel = context.WithCancel(context.WithoutCancel(ctx))
	c.applyMu.Lock()
	defer c.applyMu.Unlock()
	c.applied = c.opts.Image()
	for _, s := range c.shards {
		s.mu.Lock()
		s.leadership = leadershipOf(c.applied, s.index)
		s.state = shardLoading
		s.startLoadLocked()
		s.mu.Unlock()
	}
	c.wg.Go(c.expireLoop)
	return nil
}

// Close rejects new requests, fails pending joins and syncs with ErrNotCoordinator, and waits for pending writes
// until ctx is done. The underlying shards must stay open until it returns. Later calls wait for the first.
func (c *Coordinator) Close(ctx context.Context) error {
	c.closeOnce.Do(func() {
		for _, s := range c.shards {
			s.drain()
		}
		for _, s := range c.shards {
			s.awaitIdle(ctx)
		}
		for _, s := range c.shards {
			s.close()
		}
		c.cancel()
		c.wg.Wait()
		close(c.closed)
	})
	<-c.closed
	return nil
}

// Apply handles a metadata change. It loads or unloads shards whose leadership changed, and purges the offsets of
// deleted topics and the groups of deleted tenants. Purging consults Options.Image, which may be newer than img.
// Apply ignores an image older than the last one applied.
func (c *Coordinator) Apply(img *cluster.Image) {
	c.applyMu.Lock()
	defer c.applyMu.Unlock()
	if c.applied == nil || img == c.applied || img.Version() < c.applied.Version() {
		return
	}
	before := c.applied
	c.applied = img
	for _, s := range c.shards {
		s.leadershipChanged(leadershipOf(img, s.index))
	}
	if anyTenantDeleted(before, img) {
		for _, s := range c.shards {
			s.purgeDeletedTenants()
		}
	}
	gone := false
	cluster.Diff(before, img, func(_, now *cluster.Topic) { gone = gone || now == nil })
	if gone {
		for _, s := range c.shards {
			s.purgeDeletedTopics()
		}
	}
}

// anyTenantDeleted reports whether any tenant in before has been deleted or recreated in img.
func anyTenantDeleted(before, img *cluster.Image) bool {
	if before.LastTenantDeletion() == img.LastTenantDeletion() {
		return false
	}
	return slices.ContainsFunc(before.Tenants(), func(t *cluster.Tenant) bool {
		return !img.HasTenant(t.Name, t.Incarnation)
	})
}

// ShardOf returns the internal shard that stores a group. That shard's leader is the group's coordinator. The mapping
// is part of the storage format and must never change.
func (c *Coordinator) ShardOf(k Key) int32 { return shardOf(k) }

// shardOf maps a group to its shard by the FNV-1a hash of the tenant, a zero byte and the group ID.
func shardOf(k Key) int32 {
	const offset, prime = 14695981039346656037, 1099511628211
	h := uint64(offset)
	for i := range len(k.Tenant) {
		h = (h ^ uint64(k.Tenant[i])) * prime
	}
	h *= prime // the zero byte
	for i := range len(k.Group) {
		h = (h ^ uint64(k.Group[i])) * prime
	}
	h ^= h >> 32
	h ^= h >> 16 // the low bits of FNV alone are weak for short names
	return int32(h % cluster.GroupsPartitions)
}

func (c *Coordinator) shardFor(k Key) *shard { return c.shards[shardOf(k)] }

func (c *Coordinator) now() time.Time { return c.opts.Now() }

// leadership is the leader and leader epoch of an internal shard.
type leadership struct {
	leader ids.BrokerID
	epoch  ids.LeaderEpoch
}

func leadershipOf(img *cluster.Image, p int32) leadership {
	t := img.TopicByID(cluster.GroupsTopicID)
	if t == nil || int(p) >= len(t.Partitions) {
		return leadership{leader: ids.NoBroker, epoch: ids.NoEpoch}
	}
	return leadership{leader: t.Partitions[p].Leader, epoch: t.Partitions[p].Epoch}
}

// newMemberID returns a unique member ID: the instance ID or client ID, for readability, followed by a random UUID.
func newMemberID(r *JoinRequest) string {
	var u [16]byte
	_, _ = rand.Read(u[:]) // never fails
	u[6], u[8] = u[6]&0x0f|0x40, u[8]&0x3f|0x80
	return fmt.Sprintf("%s-%x-%x-%x-%x-%x", cmp.Or(r.InstanceID, r.ClientID), u[:4], u[4:6], u[6:8], u[8:10], u[10:])
}
