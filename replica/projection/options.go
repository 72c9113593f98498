package projection

import (
	"cmp"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica"
)

// Record is one record of a projection's log. It holds the whole value for its key, never a delta, so that a
// compacted log yields the same state. Key and Value are valid only during the call that provides them.
type Record struct {
	Offset    ids.Offset
	Timestamp int64 // Unix ms
	Key       []byte
	Value     []byte // nil for a tombstone
}

// Machine is the state derived from one log. Calls to its methods never overlap.
type Machine interface {
	// Apply applies a committed record, during the replay and afterwards. It must return an error for a record that
	// it does not understand, which makes the projection unavailable. tx is nil during the replay. Afterwards,
	// functions that Apply passes to tx.Defer run in log order.
	Apply(tx *Tx, r *Record) error
	// Start is called after the replay and before the first request. An error fails the load.
	Start(tx *Tx) error
	// Deadline returns when Tick is next due, or the zero time. It is called after every request and must be cheap.
	Deadline() time.Time
	// Tick is called when the deadline has passed.
	Tick(tx *Tx)
	// Stop is the last call on every machine, even one whose load failed. It releases memory and fails parked
	// requests through tx.Defer. It must not write or call tx.Reply.
	Stop(tx *Tx, cause error)
}

// Options configures a Runtime. Term and New are required.
type Options[M Machine] struct {
	// Term returns this node's leadership of the log. After a NotLeader, NoLeader or UnknownShard error the runtime
	// stays unloaded until the next Load. Other errors are retried with backoff.
	Term func() (*replica.Term, error)
	// New returns an empty machine. The machine may keep term to read committed records, outside the runtime's lock.
	New func(term *replica.Term) M

	CommitTimeout   time.Duration  // how long a reply may wait; default 5 s
	BatchBytes      int            // size at which a batch accepts no further requests; default 1 MiB
	MaxPendingBytes int64          // uncommitted bytes at which Tx.CheckCapacity fails; default 64 MiB
	Memory          *budget.Budget // charged for uncommitted records; may be nil
	LoadSlots       chan struct{}  // semaphore that limits concurrent replays across runtimes; may be nil

	// OnLoad and OnWriteFailure report to the owner's metrics. They run under the runtime's lock and may be nil.
	OnLoad         func(took time.Duration, err error)
	OnWriteFailure func()

	Logger *zap.Logger
	Now    func() time.Time // defaults to time.Now
}

func (o Options[M]) withDefaults() Options[M] {
	o.CommitTimeout = cmp.Or(o.CommitTimeout, 5*time.Second)
	o.BatchBytes = cmp.Or(o.BatchBytes, 1<<20)
	o.MaxPendingBytes = cmp.Or(o.MaxPendingBytes, 64<<20)
	if o.OnLoad == nil {
		o.OnLoad = func(time.Duration, error) {}
	}
	if o.OnWriteFailure == nil {
		o.OnWriteFailure = func() {}
	}
	if o.Logger == nil {
		o.Logger = zap.NewNop()
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	return o
}
