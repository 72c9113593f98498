package txn

import (
	"errors"
	"math"
	"slices"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// Errors of requests. Only after ErrNotCoordinator and ErrNotAvailable may the request have taken effect.
var (
	ErrFenced          = errcode.New(errcode.ProducerFenced, "the transaction timed out, or a newer producer uses its ID")
	ErrUnknownProducer = errcode.New(errcode.InvalidProducerIDMapping, "the transactional ID has no such producer ID")
	ErrInvalidState    = errcode.New(errcode.InvalidTxnState, "the request is invalid in the transaction's state")
	ErrConcurrent      = errcode.New(errcode.ConcurrentTransactions, "the previous transaction is still completing")
	ErrInvalidTimeout  = errcode.New(errcode.InvalidTransactionTimeout, "the transaction timeout is out of range")
	ErrNotFound        = errcode.New(errcode.TransactionalIDNotFound, "the transactional ID does not exist")
	ErrMemoryFull      = errcode.New(errcode.CoordinatorNotAvailable,
		"the user's share of committed_offsets memory is full: reuse transactional IDs, or see "+
			"felixctl usage release --transactional-ids")
	ErrNotCoordinator = errcode.New(errcode.NotCoordinator, "this node is not the transaction's coordinator")
	ErrLoading        = errcode.New(errcode.CoordinatorLoading, "the transaction coordinator is loading")
	ErrNotAvailable   = errcode.New(errcode.CoordinatorNotAvailable, "the transaction state cannot be stored")
)

// errNeedsID asks the caller to allocate a producer ID and to repeat the transition.
var errNeedsID = errors.New("a new producer ID is required")

// Key identifies a transactional ID within one incarnation of a tenant.
type Key struct {
	Tenant      string
	Incarnation uint64
	ID          string
}

// Producer is a producer ID and epoch.
type Producer struct {
	ID    int64
	Epoch int16
}

// NoProducer is sent by a producer that has not been initialized.
var NoProducer = Producer{-1, -1}

// maxClientEpoch leaves one epoch for the markers that fence the client.
const maxClientEpoch = math.MaxInt16 - 1

// State is the state of a transactional ID. The values are stored.
type State uint8

// The states have Kafka's names. In the Prepare states, the outcome is decided and the markers are being written.
const (
	Empty State = iota
	Ongoing
	PrepareCommit
	PrepareAbort
	CompleteCommit
	CompleteAbort
)

// String returns Kafka's name for the state.
func (s State) String() string {
	return [...]string{"Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort"}[s]
}

func (s State) preparing() bool { return s == PrepareCommit || s == PrepareAbort }

// decided reports whether the latest transaction has the given outcome.
func (s State) decided(commit bool) bool {
	if commit {
		return s == PrepareCommit || s == CompleteCommit
	}
	return s == PrepareAbort || s == CompleteAbort
}

// Status holds the fixed-size fields of a Transaction, in their stored order.
type Status struct {
	State    State
	Producer Producer
	// Previous may retry the request that replaced it, or recover from a timeout (KIP-360). It is NoProducer otherwise.
	Previous Producer
	// Marker is written in the markers. Bumped reports whether its epoch is higher than that of the records.
	Marker Producer
	Bumped bool

	TimeoutMs            int32
	StartedAt, UpdatedAt int64 // Unix ms; StartedAt is -1 before the first transaction
}

// Transaction is the state of a transactional ID. Its transitions do no I/O.
type Transaction struct {
	Status
	Partitions []ids.ShardID // sorted and immutable
	User       string        // the budget.Owner.User that initialized the ID last, and is charged for it
}

// reused reports whether the ID was initialized more than once, or has had several transactions under KIP-890. Each of
// these raises the epoch, which starts at 0.
func (t *Transaction) reused() bool {
	raisedByItsEnd := t.Producer.Epoch == 1 && t.Bumped && t.Marker == t.Producer
	return t.Producer.Epoch > 0 && !raisedByItsEnd
}

// check validates the producer of a request.
func (t *Transaction) check(p Producer) error {
	switch {
	case p.ID < 0 || p.ID != t.Producer.ID:
		// A transactional ID that does not exist has NoProducer, which a request must not match.
		return ErrUnknownProducer
	case p.Epoch != t.Producer.Epoch || p.Epoch > maxClientEpoch:
		// A transaction in the highest epoch could not be fenced, because the epoch would overflow.
		return ErrFenced
	}
	return nil
}

// next returns the producer's next epoch, or newID if there is none. newID is negative until one has been allocated.
func (t *Transaction) next(newID int64) (Producer, error) {
	switch {
	case t.Producer != NoProducer && t.Producer.Epoch < maxClientEpoch:
		return Producer{t.Producer.ID, t.Producer.Epoch + 1}, nil
	case newID < 0:
		return NoProducer, errNeedsID
	}
	return Producer{ID: newID}, nil
}

// init handles InitProducerId. It aborts an ongoing transaction, and then returns ErrConcurrent.
func (t *Transaction) init(p Producer, timeoutMs int32, newID int64) error {
	// A new instance sends NoProducer and always wins. A recovering one must not take the ID back from its successor,
	// but may continue if the ID has expired.
	recovering := p != NoProducer
	replaced := t.Producer != NoProducer && p != t.Producer && p != t.Previous
	switch {
	case recovering && replaced:
		return ErrFenced
	case t.State == Ongoing:
		// The request is repeated after the abort markers, so the new epoch starts without an open transaction.
		t.fence(p)
		return ErrConcurrent
	case t.State.preparing():
		// The Empty state would erase the decision, which the next coordinator needs to write the missing markers.
		return ErrConcurrent
	}
	// If p is the previous producer, a fence or a request whose response was lost has already raised the epoch for it.
	// It gets that epoch, unless the epoch is too high for a client.
	alreadyBumped := recovering && p == t.Previous
	if !alreadyBumped || t.Producer.Epoch > maxClientEpoch {
		next, err := t.next(newID)
		if err != nil {
			return err
		}
		t.Producer, t.Previous = next, p
	}
	t.State, t.TimeoutMs, t.StartedAt = Empty, timeoutMs, -1
	return nil
}

// fence aborts the ongoing transaction in a new epoch. From then on, check rejects the old epoch at the coordinator,
// and the markers make each partition reject it. Only mayRecover can obtain the new epoch.
func (t *Transaction) fence(mayRecover Producer) {
	t.Producer.Epoch++
	t.State, t.Previous, t.Marker, t.Bumped = PrepareAbort, mayRecover, t.Producer, true
}

func (t *Transaction) lacks(id ids.ShardID) bool {
	_, found := slices.BinarySearchFunc(t.Partitions, id, ids.ShardID.Compare)
	return !found
}

// add adds partitions to the ongoing transaction, or starts one at time now.
func (t *Transaction) add(p Producer, partitions []ids.ShardID, now int64) error {
	if err := t.check(p); err != nil {
		return err
	}
	if t.State.preparing() {
		// A marker of the previous transaction is still in flight, and could end this one.
		return ErrConcurrent
	}
	if t.State != Ongoing {
		t.State, t.StartedAt, t.Previous = Ongoing, now, NoProducer
	}
	if slices.ContainsFunc(partitions, t.lacks) {
		all := slices.Concat(t.Partitions, partitions)
		slices.SortFunc(all, ids.ShardID.Compare)
		t.Partitions = slices.Clone(slices.Compact(all))
	}
	return nil
}

// end handles EndTxn in the classic flow, in which consecutive transactions share an epoch.
func (t *Transaction) end(p Producer, commit bool) error {
	switch err := t.check(p); {
	case err != nil:
		return err
	case t.State == Ongoing:
		t.prepare(commit, p, false)
	case !t.State.decided(commit):
		return ErrInvalidState
	default:
		// The request is a retry, for example after a failover, and the outcome that it asks for is already decided.
	}
	return nil
}

// endWithBump handles EndTxn in the flow of KIP-890, in which each transaction has its own epoch.
func (t *Transaction) endWithBump(p Producer, commit bool, newID int64) error {
	// The decision raises the epoch, so a retry carries the previous one. So does a request that arrives after the
	// timeout, which has decided to abort. In the Empty state, it was init that raised the epoch.
	alreadyEnded := p == t.Previous && p != NoProducer && t.State != Empty
	// Success would give the client t.Producer. If that epoch is too high for a client, it must recover with init.
	if alreadyEnded && t.Producer.Epoch <= maxClientEpoch {
		switch {
		case t.State.decided(commit):
			return nil
		case commit:
			// The transaction timed out. Kafka Streams recovers from this error, but stops on ErrInvalidState.
			return ErrFenced
		default:
			return ErrInvalidState
		}
	}
	switch err := t.check(p); {
	case err != nil:
		return err
	case t.State.preparing():
		return ErrConcurrent
	case t.State != Ongoing && commit:
		return ErrInvalidState
	}
	// An abort is valid without an ongoing transaction, because the producer cannot know whether a failed batch started
	// one. The new epoch rejects that batch if it arrives later.
	next, err := t.next(newID)
	if err == nil {
		// The partitions know the transaction by p.ID, so the markers use it even if next has a new ID.
		t.prepare(commit, Producer{p.ID, p.Epoch + 1}, true)
		t.Producer, t.Previous = next, p
	}
	return err
}

func (t *Transaction) prepare(commit bool, marker Producer, bumped bool) {
	t.State, t.Marker, t.Bumped = PrepareAbort, marker, bumped
	if commit {
		t.State = PrepareCommit
	}
}

// complete records that all markers are committed.
func (t *Transaction) complete() {
	t.Partitions = nil
	if t.State == PrepareCommit {
		t.State = CompleteCommit
	} else {
		t.State = CompleteAbort
	}
}

// retire exhausts the producer's epochs, so that the next InitProducerId allocates a new producer ID.
func (t *Transaction) retire() { t.Previous, t.Producer.Epoch = t.Producer, math.MaxInt16 }
