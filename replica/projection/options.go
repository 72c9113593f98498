package projection

import (
	"cmp"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/logsample"
	"github.com/felixlog/felix/metadata"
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

// Resumable is implemented by an ApplyAfterCommit machine that can outlive its term. The runtime keeps it while this
// node remains the assigned leader, as it does during a lease expiry, and uses it again if no other node can have led.
type Resumable interface {
	// Suspend is called in place of Stop when the term ends. It fails parked requests, under the same rules as Stop.
	// The next call is Resume or Stop.
	Suspend(tx *Tx, cause error)
	// Resume provides the new term. Apply then receives the records that were in flight, as in a replay, and Start
	// follows.
	Resume(term *replica.Term)
}

// Model says when a machine's state changes, and therefore how it recovers from a rejected append.
type Model uint8

const (
	// ApplyAfterCommit machines change their stored state only in Apply. Requests see uncommitted writes through
	// Tx.Pending. A rejected append leaves the machine valid.
	ApplyAfterCommit Model = iota
	// RunAhead machines change their state in the request that writes the record, so Apply does so only during the
	// replay. A rejected append discards the machine, and a new one is loaded.
	RunAhead
)

// Options describes a service for Register. New is required, and so is either Topic or Selects.
type Options[M Machine] struct {
	// Topic is an internal topic whose shards are all loaded by their leaders, which creates their logs.
	Topic ids.TopicID
	// Selects reports whether the service stores state in t's logs of the given kind. The host loads only the logs that
	// exist; Runtime.LoadAndDo creates the others. Selects is called at every change of leadership and must be cheap.
	Selects func(t *metadata.Topic, kind ids.LogKind) bool
	Model   Model
	// Standby makes the followers of a durable log keep a suspended machine current, so that they can take over without a
	// replay. M must be Resumable. For a standby, New and Resume get a nil term, and an error from Apply only drops it.
	Standby bool
	// New returns an empty machine for r's log, which belongs to t. It is called without locks and may block. The
	// machine may keep term to read committed records, outside the runtime's lock. Errors are handled like those of
	// HostOptions.Term.
	New func(r *Runtime[M], t *metadata.Topic, term *replica.Term) (M, error)

	LoadTimeout     time.Duration  // how long Runtime.LoadAndDo waits for a load; default no limit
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

	accounts    *budget.Budget // see Tx.Admit
	rejections  *zap.Logger
	standbySlot chan struct{} // limits the long replays of followers to one core
}

const defaultPendingBytes = 64 << 20

func (o Options[M]) withDefaults() Options[M] {
	o.CommitTimeout = cmp.Or(o.CommitTimeout, 5*time.Second)
	o.BatchBytes = cmp.Or(o.BatchBytes, 1<<20)
	o.MaxPendingBytes = cmp.Or(o.MaxPendingBytes, defaultPendingBytes)
	o.accounts = budget.New(o.MaxPendingBytes / 2) // so that no tenant can fill a shard's queue
	o.standbySlot = make(chan struct{}, 1)
	if o.OnLoad == nil {
		o.OnLoad = func(time.Duration, error) {}
	}
	if o.OnWriteFailure == nil {
		o.OnWriteFailure = func() {}
	}
	if o.Logger == nil {
		o.Logger = zap.NewNop()
	}
	o.rejections = logsample.New(o.Logger, 1, budget.RejectionWindow)
	if o.Now == nil {
		o.Now = time.Now
	}
	return o
}

// PendingLimit returns a value for Options.MaxPendingBytes that suits memory, which may be nil.
func PendingLimit(memory *budget.Budget) int64 {
	if memory == nil {
		return defaultPendingBytes
	}
	return min(memory.Guarantee()/2, defaultPendingBytes)
}
