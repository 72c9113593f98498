package delivery

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// PageBytes is how many bytes are read from a log at a time.
const PageBytes = 256 << 10

// ErrClosed reports that a subscription or its connection was closed.
var ErrClosed = errcode.New(errcode.NotLeader, "felixproto: the subscription is closed")

// Shard is the subset of [broker.Shard] that delivery uses. Subscriptions share a hub only if their Shards are equal,
// so a hub never spans two leadership terms.
type Shard interface {
	CountDelivered(bytes int)
	Bounds() broker.Bounds
	Read(
		ctx context.Context, from ids.Offset, maxBytes int, minOneBatch bool, dst []broker.Chunk,
	) ([]broker.Chunk, int, error)
	Wait(w *broker.Waiter) (waiting bool, err error)
	CancelWait(w *broker.Waiter) bool
}

// Options configures a Manager. All fields except Registerer are required.
type Options struct {
	Pool         *buf.Pool
	QueueMemory  *budget.Budget // for queued live frames; a shared frame is charged once
	ReplayMemory *budget.Budget // for pages being replayed
	ReadSlots    chan struct{}  // semaphore that limits concurrent log reads during replay
	// Go runs a function in a new goroutine. After the server has closed it does nothing and returns false.
	Go func(func()) bool

	QueueBytes      int // maximum payload bytes queued for one subscription
	WriteBytes      int // maximum size of one write to a QUIC stream
	EventsPerFrame  int // maximum number of events in a frame
	BytesPerFrame   int // maximum size of a frame that holds more than one event
	MaxRecordBytes  int // records with larger values are not sent
	MaxDecodedBytes int // maximum size of a decompressed batch

	Logger     *zap.Logger
	PeerLogger *zap.Logger // rate-limited, for messages that a client can trigger
	Registerer prometheus.Registerer
}

// Manager holds the hubs and memory budgets that a server's subscriptions share. It is safe for concurrent use.
type Manager struct {
	bursts atomic.Int32 // see BeginBurst

	opts         Options
	metrics      *metrics
	replayMemory *budget.Pool
	// decompressSlots limits how many hubs decompress at once, because frames are charged only when finished.
	decompressSlots chan struct{}

	mu           sync.Mutex // guards the fields below
	hubs         map[hubKey]*hub
	tenantMemory map[string]*budget.Budget // children of QueueMemory; never pruned, because tenants are few
}

// NewManager returns a manager with no subscriptions.
func NewManager(opts Options) *Manager {
	return &Manager{
		opts:    opts,
		metrics: newMetrics(&opts),
		replayMemory: budget.NewPool(opts.ReplayMemory, budget.PoolOptions{
			TenantPercent: 50, ConnPercent: 25, Stall: replayStall,
		}),
		decompressSlots: make(chan struct{}, runtime.GOMAXPROCS(0)),
		hubs:            map[hubKey]*hub{},
		tenantMemory:    map[string]*budget.Budget{},
	}
}

// Stats describes the resources that a Manager currently holds.
type Stats struct {
	Hubs                    int
	QueueBytes, ReplayBytes int64
}

// Stats returns the manager's current resource usage.
func (m *Manager) Stats() Stats {
	m.mu.Lock()
	defer m.mu.Unlock()
	return Stats{Hubs: len(m.hubs), QueueBytes: m.opts.QueueMemory.Used(), ReplayBytes: m.replayMemory.Used()}
}

// newEncoder returns a frame encoder that starts at offset from and logs the records it cannot deliver.
func (m *Manager) newEncoder(shard ids.ShardID, from ids.Offset) frameEncoder {
	return frameEncoder{
		opts: &m.opts, maxBytes: m.opts.BytesPerFrame, encoded: m.metrics.encoded, prevEnd: from, next: from,
		onUndeliverable: func(offset ids.Offset, err error) { m.reportUndeliverable(shard, offset, err) },
	}
}

// ReportTooLarge counts and logs a record for which Payload returned false.
func (m *Manager) ReportTooLarge(shard ids.ShardID, offset ids.Offset) {
	m.reportUndeliverable(shard, offset, errEventTooLarge)
}

func (m *Manager) reportUndeliverable(shard ids.ShardID, offset ids.Offset, err error) {
	m.metrics.undeliverable.Inc()
	m.opts.PeerLogger.Error("record cannot be delivered to native readers",
		zap.Stringer("shard", shard), zap.Int64("offset", int64(offset)), zap.Error(err))
}

// logStartOf returns the log start offset if err reports a read below it.
func logStartOf(err error) (start ids.Offset, ok bool) {
	if rangeErr, ok := errors.AsType[*errcode.RangeError](err); ok && rangeErr.TooOld() {
		return ids.Offset(rangeErr.Start), true
	}
	return 0, false
}

// BeginBurst announces that a publisher has more records to append at once. Until the matching EndBurst, frames for TCP
// subscribers go through their queues, whose writer goroutines combine them.
func (m *Manager) BeginBurst() { m.bursts.Add(1) }

// EndBurst undoes BeginBurst.
func (m *Manager) EndBurst() { m.bursts.Add(-1) }
