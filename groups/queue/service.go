package queue

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

// MaxListedDeadLetters limits the result of Queue.DeadLetters.
const MaxListedDeadLetters = 100_000

const (
	maxGroupNameBytes  = 255
	maxGroupsPerShard  = 1000
	maxPollRecords     = 1000
	maxConcurrentLoads = 4
)

// Stream is the shard that groups consume. It is implemented by *broker.Shard.
type Stream interface {
	Term() *replica.Term
	EndOfEpoch(ids.LeaderEpoch) (ids.LeaderEpoch, ids.Offset)
}

// Logs holds the two logs of a shard that has queue groups.
type Logs struct {
	Stream Stream
	State  *replica.Term // of the state log
}

// Options configures a Service. Open is required.
type Options struct {
	// Open returns the logs of a durable shard that this node leads.
	Open func(ids.ShardID) (Logs, error)

	Visibility    time.Duration // default duration of a claim; default 30 s
	MaxVisibility time.Duration // limit for claims and delays, at least Visibility; default 12 h
	MaxWait       time.Duration // limit for a poll's wait; default 30 s
	MaxAttempts   int           // deliveries before a record becomes a dead letter; default 5
	MaxInFlight   int           // claimed and delayed records per group and shard; default 10,000

	Memory     *budget.Budget
	Logger     *zap.Logger
	Registerer prometheus.Registerer
	Now        func() time.Time
}

type runtime = projection.Runtime[*machine]

// Service serves the queue groups of this node's shards. It loads a shard's state on first use.
type Service struct {
	opts      Options
	metrics   *metrics
	loadSlots chan struct{}

	mu     sync.Mutex
	shards map[ids.ShardID]*runtime
	closed bool
}

// New returns a Service. It does no I/O and starts no goroutines.
func New(opts Options) *Service {
	opts.Visibility = cmp.Or(opts.Visibility, 30*time.Second)
	opts.MaxVisibility = max(cmp.Or(opts.MaxVisibility, 12*time.Hour), opts.Visibility)
	opts.MaxWait = cmp.Or(opts.MaxWait, 30*time.Second)
	opts.MaxAttempts = cmp.Or(opts.MaxAttempts, 5)
	opts.MaxInFlight = cmp.Or(opts.MaxInFlight, 10_000)
	opts.Memory = cmp.Or(opts.Memory, budget.New(budget.Unlimited))
	opts.Logger = cmp.Or(opts.Logger, zap.NewNop()).Named("queue")
	s := &Service{opts: opts, shards: map[ids.ShardID]*runtime{}, loadSlots: make(chan struct{}, maxConcurrentLoads)}
	s.metrics = newMetrics(s)
	return s
}

// Close rejects further requests, and waits for pending writes until ctx is done.
func (s *Service) Close(ctx context.Context) {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	for _, rt := range s.runtimes() {
		rt.Close(ctx)
	}
}

func (s *Service) runtimes() []*runtime {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.shards))
}

// Queue is a handle to one group on one shard. Its methods return after their changes are committed.
type Queue struct {
	s    *Service
	rt   *runtime
	name string
}

// Queue returns a handle to a group, which need not exist. The caller must authorize the request first.
func (s *Service) Queue(shard ids.ShardID, group string) (Queue, error) {
	if group == "" || len(group) > maxGroupNameBytes {
		return Queue{}, errGroupName
	}
	return s.newHandle(shard, group)
}

func (s *Service) newHandle(shard ids.ShardID, group string) (Queue, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return Queue{}, projection.ErrClosed
	}
	if s.shards[shard] == nil {
		s.shards[shard] = s.newRuntime(shard)
	}
	return Queue{s: s, rt: s.shards[shard], name: group}, nil
}

// newRuntime returns the projection that maintains a shard's queue groups in its state log.
func (s *Service) newRuntime(shard ids.ShardID) *runtime {
	var logs Logs // passed from Term to New; loads do not overlap
	return projection.New(projection.Options[*machine]{
		Term: func() (_ *replica.Term, err error) {
			if logs, err = s.opts.Open(shard); errcode.Of(err) == errcode.UnknownShard {
				s.mu.Lock()
				defer s.mu.Unlock()
				delete(s.shards, shard) // the stream was deleted
			}
			return logs.State, err
		},
		New:    func(*replica.Term) *machine { return &machine{s: s, stream: logs.Stream, groups: map[string]*group{}} },
		Memory: s.opts.Memory, LoadSlots: s.loadSlots, OnWriteFailure: s.metrics.failures.Inc,
		OnLoad: func(_ time.Duration, err error) {
			if err != nil {
				s.metrics.failures.Inc()
			}
		},
		Logger: s.opts.Logger.With(zap.Stringer("shard", shard)), Now: s.opts.Now,
	})
}

// do runs request under the runtime's lock, loading the state if necessary. It does not wait for a commit.
func (q Queue) do(ctx context.Context, request func(*machine) error) error {
	loaded := false
	run := func(m *machine, tx *projection.Tx) error {
		loaded = true
		if err := tx.CheckCapacity(); err != nil {
			return err
		}
		m.Tick(tx) // the timer may be late
		return request(m)
	}
	if err := q.rt.Do(run); loaded || errors.Is(err, projection.ErrClosed) {
		return err
	}
	if err := q.rt.Wait(ctx); err != nil {
		return err
	}
	return q.rt.Do(run)
}

// commit is like do, but also waits until all state that request saw or wrote is committed, even if it failed.
func (q Queue) commit(ctx context.Context, request func(*machine) error) error {
	var committed <-chan error
	err := q.do(ctx, func(m *machine) error {
		err := request(m)
		committed = m.commitResult()
		return err
	})
	if committed == nil {
		return err
	}
	return cmp.Or(<-committed, err)
}

// commitResult returns a channel that receives the outcome of all writes so far, within the runtime's commit timeout.
func (m *machine) commitResult() <-chan error {
	result := make(chan error, 1)
	m.tx.Reply(func(err error) { result <- err })
	return result
}
