package txn

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/logsample"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

// completionWait is how long a request waits for the previous transaction's markers before it fails with ErrConcurrent.
// Waiting saves the client a backoff after every transaction.
const completionWait = time.Second

// Defaults of Options, as in Kafka.
const (
	DefaultMaxTimeout = 15 * time.Minute
	DefaultIDExpiry   = 7 * 24 * time.Hour
)

// Options configures a Coordinator. Host and the two functions are required.
type Options struct {
	Host *projection.Host // runs the shards of the transactions topic
	// NewProducerID allocates an ID that has never been used. It may block.
	NewProducerID func(context.Context) (int64, error)
	// WriteMarkers makes one attempt to commit a marker in each partition, on any node. It returns the partitions that
	// still need it, with one of their errors, and must not modify its argument. It is called concurrently.
	WriteMarkers func(context.Context, replica.EndTransaction, []ids.ShardID) (remaining []ids.ShardID, _ error)

	MaxTimeout time.Duration  // transaction.max.timeout.ms
	IDExpiry   time.Duration  // transactional.id.expiration.ms
	Memory     *budget.Budget // may be nil

	Logger     *zap.Logger
	Registerer prometheus.Registerer // nil disables metrics
	Now        func() time.Time      // defaults to time.Now
	// LatestNow is the clock for stored times. It is ahead of Now while the time is uncertain. Default Now.
	LatestNow func() time.Time
}

// Coordinator manages the transactional IDs in the shards that this node leads. It is safe for concurrent use. Requests
// block for at most a few seconds, and all of them can fail with ErrNotCoordinator, ErrLoading or ErrNotAvailable.
type Coordinator struct {
	opts    Options
	logger  *zap.Logger
	metrics *metrics
	shards  *projection.Shards[*shard]
	expiry  earlyExpiry
	wg      sync.WaitGroup // for the goroutines that write markers
}

// New returns a Coordinator that is registered with Options.Host. It does no I/O and starts no goroutines.
func New(opts Options) *Coordinator {
	opts.MaxTimeout, opts.IDExpiry = cmp.Or(opts.MaxTimeout, DefaultMaxTimeout), cmp.Or(opts.IDExpiry, DefaultIDExpiry)
	if opts.Now == nil {
		opts.Now = time.Now
	}
	if opts.LatestNow == nil {
		opts.LatestNow = opts.Now
	}
	// Clients decide how often transactions time out.
	logger := logsample.New(cmp.Or(opts.Logger, zap.NewNop()).Named("transactions"), 20, time.Second)
	c := &Coordinator{opts: opts, logger: logger}
	c.expiry.c, c.expiry.scans = c, map[budget.Owner]lastScan{}
	c.shards = projection.Register(opts.Host, projection.Options[*shard]{
		Topic: metadata.TransactionsTopicID, Model: projection.RunAhead, New: c.newShard,
		Memory: opts.Memory, MaxPendingBytes: projection.PendingLimit(opts.Memory), Logger: c.logger, Now: opts.Now,
	})
	c.metrics = newMetrics(opts.Registerer, c)
	return c
}

func shardID(partition int32) ids.ShardID {
	return ids.ShardID{Topic: metadata.TransactionsTopicID, Partition: partition}
}

// Close rejects new requests and waits for pending writes until ctx is done. The next coordinator writes any missing
// markers.
func (c *Coordinator) Close(ctx context.Context) {
	c.shards.Close(ctx)
	c.wg.Wait()
}

// Init handles InitProducerId. It fences the ID's earlier producers, aborts their transaction and returns the new
// epoch. current is NoProducer, unless the producer is recovering from an error (KIP-360). The ID's memory is charged
// to user from then on.
func (c *Coordinator) Init(
	ctx context.Context, k Key, user string, current Producer, timeoutMs int32,
) (Producer, error) {
	if timeoutMs <= 0 || int64(timeoutMs) > c.opts.MaxTimeout.Milliseconds() {
		return NoProducer, ErrInvalidTimeout
	}
	t, err := c.do(ctx, k, func(t *Transaction, newID int64) error {
		t.User = user
		return t.init(current, timeoutMs, newID)
	})
	return t.Producer, err
}

// Add adds partitions to p's transaction, and starts one if necessary. Offsets belong to a shard of the groups topic.
func (c *Coordinator) Add(ctx context.Context, k Key, p Producer, partitions []ids.ShardID) error {
	_, err := c.do(ctx, k, func(t *Transaction, _ int64) error {
		return t.add(p, partitions, c.opts.LatestNow().UnixMilli())
	})
	return err
}

// Verify returns the partitions that are not part of p's transaction, or ErrInvalidState if none is ongoing.
func (c *Coordinator) Verify(
	ctx context.Context, k Key, p Producer, list []ids.ShardID,
) (missing []ids.ShardID, _ error) {
	t, err := c.do(ctx, k, func(t *Transaction, _ int64) error { return t.check(p) })
	if err != nil || t.State != Ongoing {
		return nil, cmp.Or[error](err, ErrInvalidState)
	}
	for _, id := range list {
		if t.lacks(id) {
			missing = append(missing, id)
		}
	}
	return missing, nil
}

// End commits or aborts p's transaction. It returns once the decision is durable, and the markers follow. If bump is
// set (EndTxn version 5), the next transaction must use the returned producer.
func (c *Coordinator) End(ctx context.Context, k Key, p Producer, commit, bump bool) (Producer, error) {
	t, err := c.do(ctx, k, func(t *Transaction, newID int64) error {
		if bump {
			return t.endWithBump(p, commit, newID)
		}
		return t.end(p, commit)
	})
	return t.Producer, err
}

// Describe returns the state of k, or ErrNotFound.
func (c *Coordinator) Describe(ctx context.Context, k Key) (Transaction, error) {
	t, err := c.do(ctx, k, func(*Transaction, int64) error { return nil })
	if err == nil && t.Producer == NoProducer {
		err = ErrNotFound
	}
	return t, err
}

// Each calls visit, under a lock, for each transactional ID on this node. The state may not be committed yet. If it
// skips a shard that this node leads, it returns ErrLoading or ErrNotAvailable.
func (c *Coordinator) Each(visit func(Key, *Transaction)) error {
	return clientError(c.shards.Each(func(s *shard, _ *projection.Tx) {
		for k, e := range s.entries {
			visit(k, &e.Transaction)
		}
	}))
}

// AwaitMarkers waits until the transactions that a shard has already decided are complete.
func (c *Coordinator) AwaitMarkers(ctx context.Context, partition int32) error {
	var pending []<-chan struct{}
	var stopped func() error
	if err := c.shards.Do(shardID(partition), func(s *shard, _ *projection.Tx) error {
		stopped = s.ctx.Err
		for _, e := range s.entries {
			if e.completed != nil {
				pending = append(pending, e.completed)
			}
		}
		return nil
	}); err != nil {
		return clientError(err)
	}
	for _, completed := range pending {
		select {
		case <-completed:
		case <-ctx.Done():
			return ErrConcurrent
		}
	}
	if stopped() != nil { // shard.Stop also closes the channels
		return ErrNotCoordinator
	}
	return nil
}

// do runs a transition, and repeats it after allocating a producer ID, making space, or waiting for markers or a pause.
func (c *Coordinator) do(
	ctx context.Context, k Key, step func(t *Transaction, newID int64) error,
) (Transaction, error) {
	for newID, waited, replaces := int64(-1), false, false; ; {
		t, completed, err := c.attempt(k, func(t *Transaction) error { return step(t, newID) }, replaces)
		need, needsSpace := errors.AsType[needsSpaceError](err)
		switch {
		case err == nil:
			return t, nil
		case needsSpace:
			// This locks other shards, so it cannot run under the lock of this one.
			replaces = c.expiry.makeSpace(need)
			// Another request may have made the space, or may take it first. Only ctx limits how often that repeats.
			if fits := replaces || need.missing() <= 0; fits && ctx.Err() == nil {
				continue
			}
			need.account.Reject()
			err = ErrMemoryFull
		case errors.Is(err, errNeedsID):
			// The allocation may wait for the controller, so it cannot run under the shard's lock. The state may
			// change meanwhile, which is why the whole transition runs again.
			newID, err = c.opts.NewProducerID(ctx)
			if err == nil {
				continue
			}
			err = ErrNotAvailable
		case errors.Is(err, ErrConcurrent) && !waited:
			// A request waits only once, so that a series of pauses and transactions cannot block it indefinitely.
			select {
			case <-completed:
				waited = true
				continue
			case <-time.After(completionWait):
			case <-ctx.Done():
			}
		}
		return Transaction{Status: Status{Producer: NoProducer}}, err
	}
}

// attempt runs a transition once. Unless it must be repeated, attempt waits until its result is committed.
func (c *Coordinator) attempt(
	k Key, step func(*Transaction) error, replaces bool,
) (t Transaction, completed <-chan struct{}, err error) {
	committed := make(chan error, 1)
	failure := c.shards.Do(shardID(ShardOf(k)), func(s *shard, tx *projection.Tx) error {
		t, err = s.update(tx, k, step, replaces)
		_, needsSpace := errors.AsType[needsSpaceError](err)
		switch {
		case errors.Is(err, ErrConcurrent):
			// The request waits for the markers of the previous transaction or, if there are none, for the end of a
			// Pause. This error promises the client nothing, so it need not wait for a commit.
			completed = cmp.Or[<-chan struct{}](s.entries[k].completed, s.pause.Done())
			close(committed)
		case errors.Is(err, errNeedsID), needsSpace:
			close(committed)
		default:
			// The state runs ahead of the log, and this node may already have been replaced. Even a rejection, or a
			// retry that changed nothing, may rest on a record that a failover would lose. Reply waits until all such
			// records are committed and the leadership is confirmed.
			tx.Reply(func(err error) { committed <- err })
		}
		return nil
	})
	if failure == nil {
		failure = <-committed
	}
	// A failed commit takes precedence, because the transition's result may then be based on a lost state.
	return t, completed, cmp.Or(clientError(failure), err)
}

// clientError maps an error of the projection runtime to a coordinator error.
var clientError = projection.CoordinatorErrors{
	NotCoordinator: ErrNotCoordinator, Loading: ErrLoading, NotAvailable: ErrNotAvailable, TooLarge: ErrNotAvailable,
}.Map
