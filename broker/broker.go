package broker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/broker/internal/admission"
	"github.com/felixlog/felix/broker/internal/quota"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/ring"
	"github.com/felixlog/felix/replica"
)

// Broker manages the shards on this node and serves reads and writes to them.
type Broker struct {
	opts     Options
	logger   *zap.Logger
	metrics  *metrics
	registry *registry
	quotas   *quota.Tenants

	leaderTimeouts, quorumTimeouts commitTimeouts // by stream consistency level

	scheduler   *admission.Scheduler
	produceJobs sync.Pool // of *produceJob
	rings       *budget.Budget
	ringEvictor ring.Evictor

	clientQuotas *quota.Clients

	producerIDs  producerIDAllocator
	decompress   *decompressLimiter
	openFailures openFailureCache
	faults       *faultTable
	closing      chan struct{} // closed when Close begins
	closeOnce    sync.Once

	leadership signal
	held       atomic.Int64 // requests in AwaitShard

	pendingRemovals sync.Map // set of ids.TopicID: deleted topics whose files could not be removed

	applyMu sync.Mutex
	applied *cluster.Image // guarded by applyMu

	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// New returns a Broker. It does no I/O and starts no goroutines.
func New(opts Options) (*Broker, error) {
	opts = opts.withDefaults()
	if err := opts.validate(); err != nil {
		return nil, err
	}
	if err := opts.Shared.Init(); err != nil { // in-memory shards also need its defaults
		return nil, err
	}
	closing, m := make(chan struct{}), newMetrics(opts.Registerer)
	b := &Broker{
		scheduler: admission.New(admission.Options{
			Workers: opts.PublishWorkers, TenantDepth: opts.PublishQueueDepth, TenantBytes: opts.TenantPublishBytes,
			Memory:         opts.Memory.Share(budget.PublishQueue).Child(opts.PublishBytes),
			MaxUncommitted: opts.CommitConcurrency,
			BlockTimeout:   opts.PublishQueueWait, Now: opts.Now,
		}),
		produceJobs:    sync.Pool{New: func() any { return &produceJob{done: make(chan error, 1)} }},
		quorumTimeouts: commitTimeouts{timeout: opts.QuorumTimeout, err: ErrQuorumTimeout, now: opts.Now},
		leaderTimeouts: commitTimeouts{
			timeout: max(opts.AckWait, opts.QuorumTimeout+500*time.Millisecond), err: ErrUnacknowledged, now: opts.Now,
		},
		rings: opts.Memory.ShareOr(budget.EphemeralStreams, cmp.Or(opts.RingBudget, ring.DefaultBudget)),

		opts:       opts,
		decompress: newDecompressLimiter(opts.MaxDecompressions, closing, m),
		closing:    closing,
		logger:     opts.Logger.Named("broker"),
		metrics:    m,
		registry:   newRegistry(),
		faults:     &faultTable{},
		quotas:     quota.NewTenants(opts.Quotas, opts.Now),

		clientQuotas: quota.NewClients(opts.Now, m.clientsThrottled),

		applied: opts.Metadata.Image(),
		cancel:  func() {},
	}
	b.registerFaultMetrics(opts.Registerer)
	return b, nil
}

// Self returns this node's broker ID.
func (b *Broker) Self() ids.BrokerID { return b.opts.Self }

// Image returns this node's latest snapshot of the cluster metadata.
func (b *Broker) Image() *cluster.Image { return b.opts.Metadata.Image() }

// ObservePublishLatency records the time from a publish's arrival to its acknowledgement in
// felix_storage_append_duration_seconds.
func (b *Broker) ObservePublishLatency(took time.Duration) {
	if m := b.opts.Shared.Metrics; m != nil {
		m.AppendSeconds.Observe(took.Seconds())
	}
}

// Start starts the background goroutines and opens the shards found on disk. A shard that fails to open is logged and
// rejects requests, but does not affect the others. ctx applies only to opening the shards.
func (b *Broker) Start(ctx context.Context) error {
	loops, cancel := context.WithCancel(context.WithoutCancel(ctx))
	b.cancel = cancel
	b.wg.Go(func() { b.watchMetadata(loops) })
	b.wg.Go(func() { b.maintenanceLoop(loops, b.enforceRetention) })
	b.wg.Go(func() { b.maintenanceLoop(loops, b.compact) })
	if err := b.openExisting(ctx); err != nil {
		return err
	}
	b.openMissing()
	return nil
}

// Close stops the background goroutines, drains the publish queue and closes every log cleanly, so the next start
// needs no recovery. Pending waiters are notified with an error. If ctx ends first, Close skips the remaining syncs and
// returns an error.
func (b *Broker) Close(ctx context.Context) error {
	b.closeOnce.Do(func() { close(b.closing) })
	b.cancel()
	b.wg.Wait()
	shards := b.registry.close()
	queues := make([]*admission.Queue, len(shards))
	for i, s := range shards {
		queues[i] = &s.queue
	}
	b.scheduler.Close(ctx, queues)
	b.quorumTimeouts.stop()
	b.leaderTimeouts.stop()
	var g errgroup.Group
	g.SetLimit(8) // each close syncs; keep the disk busy without blocking many threads
	for _, s := range shards {
		g.Go(func() error {
			skipped := ctx.Err()
			if err := errors.Join(skipped, s.replica.Close(skipped == nil)); err != nil {
				return fmt.Errorf("close %s: %w", s.label(), err)
			}
			return nil
		})
	}
	return g.Wait()
}

// Stream looks up a stream in the caller's tenant. It returns ErrUnknownTenant, ErrUnknownNamespace or
// ErrUnknownStream if there is none. The front end must authorize the caller first.
func (b *Broker) Stream(caller *Caller, namespace, stream string) (*cluster.Topic, error) {
	img := b.Image()
	if t := img.Topic(caller.Tenant, namespace, stream); t != nil && !t.Internal {
		return t, nil
	}
	switch {
	case img.Tenant(caller.Tenant) == nil:
		return nil, ErrUnknownTenant
	case img.Namespace(caller.Tenant, namespace) == nil:
		return nil, ErrUnknownNamespace
	default:
		return nil, ErrUnknownStream
	}
}

// Shard returns a shard of t, opening it if necessary. t must come from this broker's Image. The possible errors are
// ErrUnknownShard, ErrNoLeader, *errcode.NotLeaderError, ErrClosed, and a StorageFailed error if the log cannot be
// opened.
func (b *Broker) Shard(t *cluster.Topic, partition int32) (*Shard, error) {
	return b.shard(t, t.Shard(partition))
}

// shard is Shard for a log of any kind.
func (b *Broker) shard(t *cluster.Topic, id ids.ShardID) (*Shard, error) {
	if id.Partition < 0 || int(id.Partition) >= len(t.Partitions) {
		return nil, ErrUnknownShard
	}
	p := &t.Partitions[id.Partition]
	if p.Leader != b.opts.Self {
		if p.Leader == ids.NoBroker {
			return nil, ErrNoLeader
		}
		return nil, &errcode.NotLeaderError{Leader: int32(p.Leader), Epoch: int32(p.Epoch)}
	}
	if s := b.registry.get(id); s != nil {
		if err := s.term.Ended(); err != nil {
			return nil, err // t and the applied image disagree about the leader
		}
		return s, nil
	}
	if err := b.openFailures.get(id, b.opts.Now()); err != nil {
		return nil, err
	}
	// Apply the image that t came from before opening the shard. Deletions are detected by diffing against the
	// applied image, so a topic created and deleted between two applies would otherwise leak its shards.
	b.applyLatestImage()
	s, err := b.registry.open(id, len(t.Partitions), func() (*Shard, error) { return b.open(t, id) })
	if err != nil {
		return nil, err
	}
	return s, b.reconcileOpened(t)
}

// Term returns this node's leadership of a shard, opening the shard if necessary. Its errors are those of Shard. Use
// it for projection.Options.Term. It must not be called from Waiter.Notify.
func (b *Broker) Term(id ids.ShardID) (*replica.Term, error) {
	t := b.Image().TopicByID(id.Topic)
	if t == nil {
		return nil, ErrUnknownShard
	}
	if s := b.registry.get(id); s != nil && s.term.Ended() != nil {
		b.applyLatestImage() // the caller may have seen its new leadership before the broker did
	}
	s, err := b.shard(t, id)
	if err != nil {
		return nil, err
	}
	return s.Term(), nil
}

// ShardIfOpen returns the shard if it is already open, and nil otherwise.
func (b *Broker) ShardIfOpen(t *cluster.Topic, partition int32) *Shard {
	return b.registry.get(ids.ShardID{Topic: t.ID, Partition: partition})
}

// open opens a shard's log or ring buffer and makes this node its leader.
func (b *Broker) open(t *cluster.Topic, id ids.ShardID) (*Shard, error) {
	s := &Shard{localShard: &localShard{id: id, b: b}}
	if !t.Internal { // internal topics do not count against any tenant
		s.tenant = b.metrics.tenant(t.Tenant)
		s.quota = b.quotas.Limiter(t.Tenant, s.tenant.quota.delayed)
	}
	b.scheduler.InitQueue(&s.queue, t.Tenant, t.Durable)
	s.topic.Store(t)
	if !t.Durable {
		b.openRing(t, s)
		return s, nil
	}
	// OnDurable uses s.replica, which is set below. That is safe because the log calls it only after an append.
	l, err := log.Open(log.Options{
		Shared: b.opts.Shared, Dir: b.shardDir(id), Shard: id, Name: s.label(), Config: s.logConfig(),
		OnDurable: func(end ids.Offset, err error) {
			if err != nil {
				b.faults.raise(id, FaultReadOnly)
			}
			s.replica.OnDurable(end, err)
		},
		OnCorruption: func() { b.faults.raise(id, FaultDamaged) },
	})
	if err == nil {
		err = checkLogEpoch(l, t.Partitions[id.Partition].Epoch)
	}
	b.faults.observeOpen(id, err)
	if err != nil {
		b.metrics.openFailures.Inc()
		openErr := errcode.Newf(errcode.StorageFailed, "open: %w", err)
		if b.openFailures.add(id, openErr, b.opts.Now()) {
			b.metrics.shardsFailed.Inc()
			b.logger.Error("failed to open shard", zap.String("stream", s.streamName()), zap.Int32("shard", id.Partition),
				zap.Duration("retry_after", openRetryDelay(err)), zap.Error(err))
		}
		return nil, openErr
	}
	if b.openFailures.remove(id) {
		b.metrics.shardsFailed.Dec()
		b.logger.Info("shard opened after failures", zap.String("stream", s.streamName()),
			zap.Int32("shard", id.Partition))
	}
	s.log, s.store = l, l
	s.replica = replica.New(replica.Options{Store: l, Self: b.opts.Self, CommitOnSync: b.opts.CommitOnSync})
	s.replica.SetSyncRecords(t.Config.SyncRecords())
	s.term = s.becomeLeader(t)
	b.metrics.shardsOpen.Inc()
	return s, nil
}

// openRing initializes an ephemeral stream's shard with an in-memory ring buffer.
func (b *Broker) openRing(t *cluster.Topic, s *Shard) {
	s.ring = ring.New(ring.Options{
		Batches: b.opts.RingBatches, Bytes: b.opts.RingBytes, Budget: b.rings, Pool: b.opts.Shared.Pool, Now: b.opts.Now,
		Producers: b.opts.Shared.MaxProducers, ProducerBatches: b.opts.Shared.ProducerBatches,
		ProducerExpiry: b.opts.Shared.ProducerExpiry, ProducerMemory: b.opts.Memory.Share(budget.Producers),
		Evictor: &b.ringEvictor,
	})
	s.store = s.ring
	s.replica = replica.New(replica.Options{Store: s.ring, Self: b.opts.Self})
	s.term = s.becomeLeader(t)
	b.metrics.shardsOpen.Inc()
}

// becomeLeader makes this node the shard's leader, with the leader epoch and replica set from t, and returns its term.
func (s *Shard) becomeLeader(t *cluster.Topic) *replica.Term {
	p := &t.Partitions[s.id.Partition]
	need := 1
	if t.Consistency == cluster.ConsistencyQuorum && t.Durable {
		need = len(p.Replicas)/2 + 1
	}
	s.replica.Lead(p.Epoch, p.Replicas, need)
	return s.replica.Term()
}

func (s *Shard) streamName() string {
	t := s.topic.Load()
	return t.Tenant + "/" + t.Namespace + "/" + t.Name
}

// label returns "tenant/namespace/stream/partition", for logs and errors.
func (s *Shard) label() string { return s.streamName() + "/" + s.id.DirName() }

func (b *Broker) topicDir(id ids.TopicID) string { return path.Join(b.opts.Dir, id.String()) }

func (b *Broker) shardDir(id ids.ShardID) string {
	return path.Join(b.topicDir(id.Topic), id.DirName())
}

// openExisting opens every shard that has a directory on disk, Options.OpenWorkers at a time.
func (b *Broker) openExisting(ctx context.Context) error {
	fs := b.opts.Shared.FS
	topics, err := fs.ReadDir(b.opts.Dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("list %s: %w", b.opts.Dir, err)
	}
	start := b.opts.Now()
	img := b.Image()
	var g errgroup.Group
	g.SetLimit(b.opts.OpenWorkers)
	opened := 0
	for _, entry := range topics {
		id, err := ids.ParseTopicID(entry.Name)
		if err != nil {
			b.finishRemoval(entry.Name)
			continue // not a topic directory
		}
		t := img.TopicByID(id)
		if t == nil {
			b.handleOrphan(img, id)
			continue
		}
		parts, err := fs.ReadDir(b.topicDir(id))
		if errors.Is(err, os.ErrNotExist) {
			continue // the topic was deleted concurrently
		}
		if err != nil {
			return fmt.Errorf("list %s: %w", b.topicDir(id), err)
		}
		for _, entry := range parts {
			shard, ok := ids.ParseShardDir(id, entry.Name)
			if !ok || ctx.Err() != nil {
				continue
			}
			opened++
			g.Go(func() error {
				// A failure is logged by open and returned to the shard's clients. It must not fail startup.
				_, _ = b.shard(t, shard)
				return nil
			})
		}
	}
	err = g.Wait()
	if opened > 0 {
		b.logger.Info("shards opened", zap.Int("shards", opened),
			zap.Duration("took", b.opts.Now().Sub(start).Round(time.Millisecond)))
	}
	return errors.Join(err, ctx.Err())
}

// finishRemoval deletes the directory name if it is left over from an interrupted topic deletion. A failure is
// retried at the next start.
func (b *Broker) finishRemoval(name string) {
	if !log.IsRemoved(name) {
		return
	}
	if err := b.opts.Shared.FS.RemoveAll(path.Join(b.opts.Dir, name)); err != nil {
		b.logger.Error("failed to remove files of deleted topic", zap.String("directory", name), zap.Error(err))
	}
}

// handleOrphan handles a topic directory that is not in the metadata. It removes the directory if the topic is known
// to be deleted, and otherwise keeps it and logs a warning.
func (b *Broker) handleOrphan(img *cluster.Image, id ids.TopicID) {
	if img.WasDeleted(id) {
		b.removeFiles(id)
		return
	}
	b.metrics.orphans.Inc()
	b.logger.Warn("keeping files of unknown topic", zap.Stringer("topic_id", id))
}
