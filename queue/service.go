package queue

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/schedule"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

// MaxListedDeadLetters limits the result of Queue.DeadLetters.
const MaxListedDeadLetters = 100_000

// MaxGroupNameBytes limits the name of a group.
const MaxGroupNameBytes = 255

const (
	maxGroupsPerShard   = 1000
	maxPollRecords      = 1000
	maxConcurrentLoads  = 4
	maintenanceInterval = 5 * time.Second
)

// Stream is the shard that groups consume. It is implemented by *broker.Shard.
type Stream interface {
	Term() *replica.Term
	EndOfEpoch(ids.LeaderEpoch) (ids.LeaderEpoch, ids.Offset)
	EpochAt(ids.Offset) ids.LeaderEpoch
	Available(from ids.Offset, limit int) (bytes int)
	// Download returns nil if a read at from need not wait for the object store; see broker.Shard.Download.
	Download(from ids.Offset) error
	// KeepJobsFrom exempts the records from an offset on from retention.ms, except those below deleting. KeptBytes
	// returns the size of the expired records from an offset on that are kept.
	KeepJobsFrom(ids.Offset) (deleting ids.Offset)
	KeptBytes(from ids.Offset) int64
}

// Options configures a Service. Host, Stream and Image are required, and Run requires Publish.
type Options struct {
	Host *projection.Host // runs the state logs
	// Stream returns a shard that this node leads, and opens it if necessary.
	Stream func(t *metadata.Topic, partition int32) (Stream, error)
	// Image returns the metadata with the settings of queues, which override the defaults below.
	Image func() *metadata.Image
	// DeadLetterTarget returns the topic that a queue may copy to now. The default is metadata.DeadLetterTargetOf.
	DeadLetterTarget func(m *metadata.Image, source *metadata.Topic, group string) (metadata.DeadLetterTarget, error)
	// Deleted, if set, is called when a group is deleted from a shard of topic. It must not block.
	Deleted func(topic ids.TopicID, group string)
	// Publish appends to a dead-letter topic on any node, and waits for the commit. See Remote.Publish.
	Publish func(context.Context, Copy) error
	// Admit fails while a queue on a mirrored topic must wait for its position on the source. It is called under a lock,
	// and may be nil.
	Admit func(topic ids.TopicID, group, client string, hasOffset bool) error
	// LockWorker sends a request to the group's arbiter, and returns false only if that rejects it. See
	// Remote.LockWorker. Without it, suspects are isolated only among this node's shards.
	LockWorker func(context.Context, WorkerLockRequest) bool
	// Schedules configures the named schedules, which share the state logs. Without its Stream there are none.
	Schedules schedule.Options

	Visibility    time.Duration // default duration of a claim
	MaxVisibility time.Duration // limit for claims and nack delays, at least Visibility
	MaxWait       time.Duration // limit for a poll's wait
	MaxAttempts   int           // deliveries before a record becomes a dead letter
	MaxInFlight   int           // claimed records per group and shard

	MaxDecodedBytes int // limit for the decompressed size of a stored batch

	Memory     *budget.Budget
	Logger     *zap.Logger
	Registerer prometheus.Registerer
	Now        func() time.Time
	ClusterNow func() time.Time // for delays, which other nodes continue; the default is Now
	// LatestNow is the clock from which a new delay counts. It is ahead of ClusterNow while the time is uncertain. The
	// default is ClusterNow.
	LatestNow func() time.Time
}

// WithDefaults returns o with a default in each limit that is zero.
func (o Options) WithDefaults() Options {
	o.Visibility = cmp.Or(o.Visibility, 30*time.Second)
	o.MaxVisibility = max(cmp.Or(o.MaxVisibility, 12*time.Hour), o.Visibility)
	o.MaxWait = cmp.Or(o.MaxWait, 30*time.Second)
	o.MaxAttempts = cmp.Or(o.MaxAttempts, 5)
	o.MaxInFlight = cmp.Or(o.MaxInFlight, 10_000)
	o.MaxDecodedBytes = cmp.Or(o.MaxDecodedBytes, recordbatch.DefaultMaxDecodedBytes)
	return o
}

// Service serves the queue groups of this node's shards. A shard's state log is created by its first request. The
// service stops with its host.
type Service struct {
	opts        Options
	metrics     *metrics
	shards      *projection.Shards[*machine]
	suspects    suspectTable
	ended       endedTable
	workerLocks workerLockTable
	tasks       tasks
	stopping    atomic.Bool // see PrepareStop
	copies      chan *copyPass
	warnings    warningCache
	schedules   *schedule.Service // may be nil

	failureMemory failureMemory
	activities    activities
}

// New returns a Service that is registered with Options.Host. It does no I/O and starts no goroutines.
func New(opts Options) *Service {
	opts = opts.WithDefaults()
	opts.Memory = cmp.Or(opts.Memory, budget.New(budget.Unlimited))
	opts.Logger = cmp.Or(opts.Logger, zap.NewNop()).Named("queue")
	if opts.DeadLetterTarget == nil {
		opts.DeadLetterTarget = metadata.DeadLetterTargetOf
	}
	if opts.Now == nil {
		opts.Now = time.Now
	}
	if opts.ClusterNow == nil {
		opts.ClusterNow = opts.Now
	}
	if opts.LatestNow == nil {
		opts.LatestNow = opts.ClusterNow
	}
	s := &Service{opts: opts, suspects: suspectTable{deliveries: map[suspectKey]*suspectDelivery{}}}
	s.workerLocks.workers = map[workerKey]*workerLocks{}
	s.failureMemory.bytes = map[budget.Owner]int64{}
	s.activities.byQueue = map[activityKey]*activity{}
	s.copies = make(chan *copyPass, maxQueuedCopies)
	s.shards = projection.Register(opts.Host, projection.Options[*machine]{
		Selects: func(_ *metadata.Topic, kind ids.LogKind) bool { return kind == ids.QueueLog },
		Model:   projection.RunAhead, New: s.newMachine,
		OnWriteFailure: func() { s.metrics.failures.Inc() },
		OnLoad: func(_ time.Duration, err error) {
			if err != nil {
				s.metrics.failures.Inc()
			}
		},
		Memory: opts.Memory, LoadSlots: make(chan struct{}, maxConcurrentLoads), Logger: opts.Logger, Now: opts.Now,
	})
	s.metrics = newMetrics(s)
	if opts.Schedules.Stream != nil {
		s.schedules = schedule.New(opts.Schedules, scheduleHost{s})
	}
	if opts.Registerer != nil {
		opts.Registerer.MustRegister(newCollector(s))
	}
	return s
}

// tasks runs the goroutines that requests start, for as long as Run does. mu is a leaf lock.
type tasks struct {
	mu      sync.Mutex
	ctx     context.Context //nolint:containedctx // that of run, or nil
	running sync.WaitGroup
}

func (t *tasks) run(ctx context.Context) {
	t.mu.Lock()
	t.ctx = ctx
	t.mu.Unlock()
	<-ctx.Done()
	t.mu.Lock()
	t.ctx = nil
	t.mu.Unlock()
	t.running.Wait()
}

// start runs task in a goroutine. It returns false if the service is not running.
func (t *tasks) start(task func(context.Context)) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	ctx := t.ctx
	if ctx != nil {
		t.running.Go(func() { task(ctx) })
	}
	return ctx != nil
}

// Run does the work that needs no request, until ctx is done. It copies dead letters, frees the state of deleted
// records, writes the ticks of schedules and logs warnings.
func (s *Service) Run(ctx context.Context) {
	var workers sync.WaitGroup
	defer workers.Wait()
	workers.Go(func() { s.tasks.run(ctx) })
	if s.schedules != nil {
		workers.Go(func() { s.schedules.Run(ctx) })
	}
	for range copyWorkers {
		workers.Go(func() { s.runCopies(ctx) })
	}
	workers.Go(func() { await.Every(ctx, warningLogInterval, func() { s.logWarnings(ctx) }) })
	workers.Go(func() { await.Every(ctx, compactionCheckInterval, func() { s.dropCompactedFailures(ctx) }) })
	await.Every(ctx, maintenanceInterval, func() {
		s.shards.EachLoaded((*machine).maintain)
		s.workerLocks.sweep(s.opts.Now())
	})
}

func (s *Service) newMachine(r *projection.Runtime[*machine], t *metadata.Topic, term *replica.Term) (*machine, error) {
	stream, err := s.opts.Stream(t, r.ID().Partition)
	if err != nil {
		return nil, err
	}
	term.BeforeHandover(func(done func()) {
		if !s.tasks.start(func(ctx context.Context) { prepareHandover(ctx, r, done) }) {
			done()
		}
	})
	m := &machine{s: s, shard: t.Shard(r.ID().Partition), stream: stream, topic: t, groups: map[string]*group{}}
	if m.shard.Partition == 0 && s.schedules != nil {
		if m.schedules, err = s.schedules.NewTable(t); err != nil {
			return nil, err
		}
	}
	return m, nil
}

// Queue is a handle to one group on one shard. Its methods return after their changes are committed.
type Queue struct {
	// User is the budget.Owner.User that is charged for a group that Poll or Seek creates. It may be empty.
	User string
	// Defaults apply to this handle's deliveries, where the queue has no setting of its own.
	Defaults metadata.QueueSettings
	// ReadsKafkaGroup means that the caller has Read on the Kafka group of the queue's name. After its first poll or
	// seek, the dead-letter topic of that group applies to the queue.
	ReadsKafkaGroup bool

	s    *Service
	rt   *projection.Runtime[*machine]
	name string
}

// Queue returns a handle to a group, which need not exist. The caller must authorize the request first.
func (s *Service) Queue(shard ids.ShardID, group string) (Queue, error) {
	if group == "" || len(group) > MaxGroupNameBytes {
		return Queue{}, errGroupName
	}
	return s.newHandle(shard, group)
}

func (s *Service) newHandle(shard ids.ShardID, group string) (Queue, error) {
	rt, err := s.shards.Runtime(shard.WithKind(ids.QueueLog))
	return Queue{s: s, rt: rt, name: group}, err
}

// MaxVisibility returns Options.MaxVisibility.
func (s *Service) MaxVisibility() time.Duration { return s.opts.MaxVisibility }

// Defaults returns the settings of a queue that has none of its own.
func (s *Service) Defaults() metadata.QueueSettings {
	o := &s.opts
	return metadata.QueueSettings{MaxAttempts: o.MaxAttempts, MaxInFlight: o.MaxInFlight, Visibility: o.Visibility}
}

// resolve completes a queue's own settings with the defaults of a handle and then of the node.
func (s *Service) resolve(own, defaults metadata.QueueSettings) metadata.QueueSettings {
	out := own.Or(defaults).Or(s.Defaults())
	out.Visibility = min(out.Visibility, s.opts.MaxVisibility)
	return out
}

// Settings returns the settings in effect for this handle.
func (q Queue) Settings() metadata.QueueSettings {
	var own metadata.QueueSettings
	image := q.s.opts.Image()
	if t := image.TopicByID(q.rt.ID().Topic); t != nil {
		own = metadata.QueueConfig(image, t, q.name).QueueSettings()
	}
	return q.s.resolve(own, q.Defaults)
}

// Ordered reports whether the queue keeps order per key.
func (q Queue) Ordered() bool {
	image := q.s.opts.Image()
	t := image.TopicByID(q.rt.ID().Topic)
	return t != nil && metadata.QueueOrderOf(image, t, q.name) == metadata.OrderKey
}

// do runs request under the runtime's lock, loading the state if necessary. It does not wait for a commit.
func (q Queue) do(ctx context.Context, request func(*machine) error) error {
	return q.rt.LoadAndDo(ctx, func(m *machine, tx *projection.Tx) error {
		if err := tx.CheckCapacity(); err != nil {
			return err
		}
		defer m.flush()
		m.Tick(tx) // the timer may be late
		m.trimJobs()
		return request(m)
	})
}

// commit is like do, but also waits until all state that request saw or wrote is committed, even if it failed.
func (q Queue) commit(ctx context.Context, request func(*machine) error) error {
	return q.start(ctx, request)()
}

// start is like commit, but leaves the wait to result, which must be called once.
func (q Queue) start(ctx context.Context, request func(*machine) error) (result func() error) {
	var committed <-chan error
	err := q.do(ctx, func(m *machine) error {
		err := request(m)
		committed = m.commitResult()
		return err
	})
	return func() error {
		if committed == nil {
			return err
		}
		return cmp.Or(<-committed, err)
	}
}

// commitResult returns a channel that receives the outcome of all writes so far, within the runtime's commit timeout.
func (m *machine) commitResult() <-chan error {
	m.flush()
	result := make(chan error, 1)
	m.tx.Reply(func(err error) { result <- err })
	return result
}
