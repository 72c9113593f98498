package schedule

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

// Stream is a partition of a topic, during one term of this node.
type Stream interface {
	Term() *replica.Term
	EpochAt(ids.Offset) ids.LeaderEpoch
	// OffsetSince returns the first offset whose timestamp is at least unixMs, or the end of the committed records.
	OffsetSince(ctx context.Context, unixMs int64) (ids.Offset, error)
	// Confirm blocks until the leadership is confirmed.
	Confirm(context.Context) error
	// HasStateLog reports whether the partition has a queue state log.
	HasStateLog() bool
	// CheckSchemas returns the error with which the topic would reject a record for its schema IDs.
	CheckSchemas(key, value []byte, headers []recordbatch.RecordHeader) error
	// Publish writes an uncompressed batch within the tenant's quotas, and waits for its commit. It returns the first
	// offset and the timestamp. Unless ctx is done, the batch is not appended after Publish has returned.
	Publish(ctx context.Context, principal string, batch []byte, payloadBytes int) (ids.Offset, int64, error)
}

// Host runs the machines that hold the tables. Its methods are like those of projection.Shards and projection.Runtime.
// The shard is that of the stream.
type Host interface {
	Do(shard ids.ShardID, request func(*Table) error) error
	LoadAndDo(ctx context.Context, shard ids.ShardID, request func(*Table) error) error
	EachLoaded(visit func(*Table))
}

// Options configures a Service. Stream and Image are required, and so is Place for a topic with several partitions.
type Options struct {
	// Stream returns a partition if this node leads it, and opens it if necessary.
	Stream func(t *metadata.Topic, partition int32) (Stream, error)
	Image  func() *metadata.Image
	// Place returns the partition of a key.
	Place func(t *metadata.Topic, key []byte) int32
	// Leaders reaches the partitions after the first. The default is the Service, which reaches those of this node.
	Leaders Leaders
	// CheckAuthor fails while the author with the given Author.Access may not write to a topic. It may be nil.
	CheckAuthor func(m *metadata.Image, t *metadata.Topic, access string) error

	Memory     *budget.Budget
	Logger     *zap.Logger
	Registerer prometheus.Registerer
	Now        func() time.Time // the cluster's clock
}

// Service serves the schedules of the topics whose partition 0 this node leads. It is safe for concurrent use.
type Service struct {
	opts    Options
	host    Host
	metrics *metrics
	fences  fences

	mu      sync.Mutex // a leaf lock
	queued  []func(context.Context)
	started await.Signal
}

// New returns a Service. It starts no goroutines, and no tick is written until Run is called.
func New(opts Options, host Host) *Service {
	opts.Memory = cmp.Or(opts.Memory, budget.New(budget.Unlimited))
	opts.Logger = cmp.Or(opts.Logger, zap.NewNop()).Named("schedule")
	if opts.Now == nil {
		opts.Now = time.Now
	}
	s := &Service{opts: opts, host: host}
	s.metrics, s.fences.byShard = newMetrics(s), map[ids.ShardID]*fence{}
	return s
}

// Run writes the ticks and logs the warnings, until ctx is done.
func (s *Service) Run(ctx context.Context) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { await.Every(ctx, warningLogInterval, s.logWarnings) })
	tasks.Go(func() { await.Every(ctx, time.Minute, s.fences.sweep) })
	for {
		s.mu.Lock()
		queued, started := s.queued, s.started.Next()
		s.queued = nil
		s.mu.Unlock()
		for _, task := range queued {
			tasks.Go(func() { task(ctx) })
		}
		select {
		case <-started:
		case <-ctx.Done():
			return
		}
	}
}

// startTask makes Run call task in a goroutine.
func (s *Service) startTask(task func(context.Context)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queued = append(s.queued, task)
	s.started.Broadcast()
}

// leaderOf returns the way to a partition of a topic whose table this node has.
func (s *Service) leaderOf(partition int32) Leaders {
	if partition == 0 || s.opts.Leaders == nil {
		return s
	}
	return s.opts.Leaders
}

// storesVersion4 reports whether all nodes can read the fields that metadata version 4 has added.
func (s *Service) storesVersion4() bool {
	return s.opts.Image().MetadataVersion() >= metadata.MetadataV4
}

func (s *Service) nowMs() int64 { return s.opts.Now().UnixMilli() }
