package groups

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/logsample"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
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
	events  *zap.Logger // sampled, because clients decide how often groups rebalance
	metrics *metrics
	shards  *projection.Shards[*shard]

	cancel context.CancelFunc
	wg     sync.WaitGroup // for expireLoop, and the creation of internal topics
	groups *budget.Budget // counts the groups in all shards

	applyMu sync.Mutex      // serializes Apply
	applied *metadata.Image // guarded by applyMu; nil before Start

	closeOnce sync.Once
	closed    chan struct{} // closed when Close finishes
}

// New returns a Coordinator that is registered with Options.Host. It does no I/O and starts no goroutines.
func New(opts Options) (*Coordinator, error) {
	opts = opts.WithDefaults()
	if err := opts.validate(); err != nil {
		return nil, err
	}
	c := &Coordinator{
		opts: opts, limits: opts.limits(), logger: opts.Logger.Named("groups"),
		events: logsample.New(opts.Logger.Named("groups"), 20, time.Second),
		groups: budget.New(int64(opts.MaxGroups)),
		cancel: func() {}, closed: make(chan struct{}),
	}
	c.shards = projection.Register(opts.Host, projection.Options[*shard]{
		Topic: metadata.GroupsTopicID, Model: projection.ApplyAfterCommit,
		New: func(r *projection.Runtime[*shard], _ *metadata.Topic, term *replica.Term) (*shard, error) {
			return newShard(c, r.ID().Partition, term), nil
		},
		OnLoad:         func(took time.Duration, err error) { c.metrics.loadDone(took, err) },
		OnWriteFailure: func() { c.metrics.writeFailures.Inc() },

		CommitTimeout: opts.CommitTimeout, LoadSlots: make(chan struct{}, runtime.GOMAXPROCS(0)),
		Memory: opts.OffsetMemory, MaxPendingBytes: projection.PendingLimit(opts.OffsetMemory),
		Logger: c.logger, Now: opts.Now,
	})
	c.metrics = newMetrics(opts.Registerer, c)
	return c, nil
}

// Start starts periodic offset expiry in the background. Cancelling ctx has no effect; call Close to stop.
func (c *Coordinator) Start(ctx context.Context) error {
	ctx, c.cancel = context.WithCancel(context.WithoutCancel(ctx))
	c.applyMu.Lock()
	defer c.applyMu.Unlock()
	c.applied = c.opts.Image()
	c.wg.Go(func() { c.expireLoop(ctx) })
	return nil
}

// Close rejects new requests, fails pending joins and syncs with ErrNotCoordinator, and waits for pending writes
// until ctx is done. The underlying shards must stay open until it returns. Later calls wait for the first.
func (c *Coordinator) Close(ctx context.Context) error {
	c.closeOnce.Do(func() {
		c.shards.Drain(func(s *shard, tx *projection.Tx) { s.Stop(tx, ErrNotCoordinator) })
		c.shards.Close(ctx)
		c.cancel()
		c.wg.Wait()
		close(c.closed)
	})
	<-c.closed
	return nil
}

// Apply must be called when the metadata changes. It purges the offsets of deleted topics and the groups of deleted
// tenants. Purging consults Options.Image, which may be newer than img, and ignores an image older than the last one
// applied.
func (c *Coordinator) Apply(img *metadata.Image) {
	c.applyMu.Lock()
	defer c.applyMu.Unlock()
	if c.applied == nil || img == c.applied || img.Version() < c.applied.Version() {
		return
	}
	before := c.applied
	c.applied = img
	if anyTenantDeleted(before, img) {
		c.eachShard((*shard).purgeDeletedTenantsLocked)
	}
	gone := false
	metadata.Diff(before, img, func(_, now *metadata.Topic) { gone = gone || now == nil })
	if gone {
		c.eachShard((*shard).purgeDeletedTopicsLocked)
	}
}

// anyTenantDeleted reports whether any tenant in before has been deleted or recreated in img.
func anyTenantDeleted(before, img *metadata.Image) bool {
	if before.LastTenantDeletion() == img.LastTenantDeletion() {
		return false
	}
	return slices.ContainsFunc(before.Tenants(), func(t *metadata.Tenant) bool {
		return !img.HasTenant(t.Name, t.Incarnation)
	})
}

// ShardOf returns the internal shard that stores a group. That shard's leader is the group's coordinator. The mapping
// is part of the storage format and must never change.
func (c *Coordinator) ShardOf(k Key) int32 { return shardOf(k) }

// ShardIDOf is like Coordinator.ShardOf, for a node without a coordinator.
func ShardIDOf(k Key) ids.ShardID {
	return ids.ShardID{Topic: metadata.GroupsTopicID, Partition: shardOf(k)}
}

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
	return int32(h % metadata.GroupsPartitions)
}

// do runs request under the lock of k's shard. It returns request's error, or the reason the shard is not loaded.
func (c *Coordinator) do(k Key, request func(*shard) error) (err error) {
	if unavailable := c.visit(shardOf(k), func(s *shard) { err = request(s) }); unavailable != nil {
		return unavailable
	}
	return err
}

// visit runs f under the lock of shard p, or returns the reason the shard is not loaded.
func (c *Coordinator) visit(p int32, f func(*shard)) error {
	id := ids.ShardID{Topic: metadata.GroupsTopicID, Partition: p}
	return clientError(c.shards.Do(id, func(s *shard, _ *projection.Tx) error {
		f(s)
		return nil
	}))
}

// eachShard runs f under the lock of each loaded shard. It reports whether it skipped a shard that is loading or
// about to load.
func (c *Coordinator) eachShard(f func(*shard)) (loading bool) {
	return errors.Is(c.shards.Each(func(s *shard, _ *projection.Tx) { f(s) }), projection.ErrLoading)
}

// newMemberID returns a unique member ID: the instance ID or client ID, for readability, followed by a random UUID.
func newMemberID(r *JoinRequest) string {
	var u [16]byte
	_, _ = rand.Read(u[:]) // never fails
	u[6], u[8] = u[6]&0x0f|0x40, u[8]&0x3f|0x80
	// The prefix is shortened, because the ID must fit in a Kafka string for anyone to describe the group.
	prefix := cmp.Or(r.InstanceID, r.ClientID)
	return fmt.Sprintf("%.8000s-%x-%x-%x-%x-%x", prefix, u[:4], u[4:6], u[6:8], u[8:10], u[10:])
}
