package projection

import (
	"iter"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica"
)

// recordOverhead is the approximate memory used by a pending record, excluding its key and value.
const recordOverhead = 64

// Tx gives a request or machine method access to the write queue. A machine gets the same Tx in every call, and may
// use it only while the runtime's lock is held. There is no rollback: validate a request before the first Put.
type Tx struct {
	term       *replica.Term
	clock      func() time.Time
	timeout    time.Duration
	batchBytes int
	memory     *budget.Budget
	accounts   *budget.Budget // see Admit
	rejections *zap.Logger

	batches []*batch   // not applied yet, oldest first
	sent    int        // batches[:sent] have been passed to the log and accept no more records
	applied ids.Offset // end of the applied records
	next    ids.Offset // offset of the next Put

	// overlay has the latest pending record for each key, among those below indexed. Pending fills it on demand, so
	// machines that do not call Pending do not pay for it.
	overlay map[string]Record
	indexed ids.Offset

	// State of the current request.
	now      time.Time
	current  *batch
	admitted charge // moves to the batch of the next Put
	calls    []call // to run after unlocking
}

// batch is a group of records that are appended together. A batch without records is a read barrier.
type batch struct {
	records          []Record
	data             []byte  // backs the keys and values
	large            *[]byte // backs one large value instead; may be nil
	bytes            int     // charged to Tx.memory
	charges          []charge
	deadline         time.Time
	hooks            []func(*Tx, error)
	replies          []func(error)
	reloadIfRejected bool
	transactionState bool
}

var spareBatches = sync.Pool{New: func() any { return &batch{data: []byte{}} }}

// charge is the part of a batch that counts against one account.
type charge struct {
	account *budget.Budget
	bytes   int64
}

// release returns the memory of a batch that is no longer pending.
func (tx *Tx) release(b *batch) {
	tx.memory.Release(int64(b.bytes))
	for _, c := range b.charges {
		c.account.Release(c.bytes)
	}
	clear(b.charges)
	b.charges = b.charges[:0]
}

func (b *batch) isBarrier() bool { return len(b.records) == 0 }

// clone copies the concatenation of head and tail into the batch. It returns nil if head is nil.
func (b *batch) clone(head, tail []byte) []byte {
	if head == nil {
		return nil
	}
	to := &b.data
	if size := len(head) + len(tail); size > maxSpareBytes/2 && b.large == nil {
		b.large = getLargeBuffer(size)
		to = b.large
	}
	start := len(*to)
	*to = append(append(*to, head...), tail...)
	return slices.Clip((*to)[start:])
}

// call is a deferred function, or a reply and its result.
type call struct {
	deferred func()
	reply    func(error)
	err      error
}

// Now returns the current time. It does not change during a request.
func (tx *Tx) Now() time.Time {
	if tx.now.IsZero() {
		tx.now = tx.clock()
	}
	return tx.now
}

// Applied returns the end offset of the applied records. The records from there to Next are pending.
func (tx *Tx) Applied() ids.Offset { return tx.applied }

// Next returns the offset that the next Put will return. It decreases when an append is rejected.
func (tx *Tx) Next() ids.Offset { return tx.next }

// CheckCapacity returns ErrFull if Options.MaxPendingBytes are pending. Call it before writing on behalf of a client.
func (tx *Tx) CheckCapacity() error {
	if tx.memory.Used() >= tx.memory.Limit() {
		return ErrFull
	}
	return nil
}

// Admit is CheckCapacity for logs that all users share. It also returns ErrFull unless owner has capacity for a request
// whose records have about the given size, and otherwise charges owner for them while they are pending. The limit
// covers all shards. One request of a user may exceed it, unless the tenant is at its limit too.
func (tx *Tx) Admit(owner budget.Owner, bytes int64) error {
	account := tx.accounts.For(owner)
	if bytes > account.Available() {
		// Several users must not add up their excess, or their tenant could fill the queue.
		if tenant := tx.accounts.For(budget.Owner{Tenant: owner.Tenant}); account.Used() > 0 || tenant.Available() <= 0 {
			tx.rejections.Warn("a user's writes outpace replication, and are rejected until it catches up",
				zap.String("tenant", owner.Tenant), zap.String("user", owner.User), zap.Int64("limit_bytes", account.Limit()))
			return ErrFull
		}
	}
	tx.admitted = charge{account, bytes}
	return tx.CheckCapacity()
}

// Put queues a copy of a record and returns the offset it will have if it is committed. A nil value is a tombstone.
func (tx *Tx) Put(key, value []byte) ids.Offset { return tx.PutParts(key, value, nil) }

// PutParts is like Put for a value that consists of head and tail. If head is nil, tail must be empty.
func (tx *Tx) PutParts(key, head, tail []byte) ids.Offset {
	b := tx.current
	if b == nil {
		// Only a request's first record chooses a batch, so that all its records commit together. It does not join a
		// barrier, whose reads would then wait for a write and fail with it.
		b = tx.lastUnsent()
		if b == nil || b.isBarrier() || b.bytes >= tx.batchBytes {
			b = tx.addBatch()
		}
		tx.current = b
	}
	b.records = append(b.records, Record{
		Offset: tx.next, Timestamp: tx.Now().UnixMilli(), Key: b.clone(key, nil), Value: b.clone(head, tail),
	})
	size := len(key) + len(head) + len(tail) + recordOverhead
	b.bytes += size
	tx.memory.Charge(int64(size))
	if c := tx.admitted; c.account != nil {
		c.account.Charge(c.bytes)
		b.charges, tx.admitted = append(b.charges, c), charge{}
	}
	tx.next++
	return tx.next - 1
}

// Split allows the following records to go into another batch. Bulk work such as expiry calls it between independent
// changes to keep batches near Options.BatchBytes.
func (tx *Tx) Split() { tx.current = nil }

// BatchFull reports whether the batch that the current request writes to has reached Options.BatchBytes.
func (tx *Tx) BatchFull() bool { return tx.current != nil && tx.current.bytes >= tx.batchBytes }

// Pending returns the latest record for key that has been Put but not applied.
func (tx *Tx) Pending(key []byte) (Record, bool) {
	if tx.overlay == nil {
		tx.overlay = map[string]Record{}
	}
	for r := range tx.PendingFrom(tx.indexed) {
		tx.overlay[string(r.Key)] = *r
	}
	tx.indexed = tx.next
	r, ok := tx.overlay[string(key)]
	return r, ok
}

// PendingFrom iterates in order over the pending records at or after offset from.
func (tx *Tx) PendingFrom(from ids.Offset) iter.Seq[*Record] {
	return func(yield func(*Record) bool) {
		for _, b := range tx.batches {
			if b.isBarrier() {
				continue
			}
			for i := int(max(from, tx.applied, b.records[0].Offset) - b.records[0].Offset); i < len(b.records); i++ {
				if !yield(&b.records[i]) {
					return
				}
			}
		}
	}
}

// Reply calls done with nil once all records Put so far, by any request, are applied and the leadership is confirmed.
// Use it after the request's last Put, and for any result that depends on pending records, such as a failed condition.
//
// done is called exactly once, without the lock, possibly before Do returns. It may call Do but must not block. After
// an Unacknowledged, LeadershipLost or StorageFailed error the request's records may still be committed. After any
// other error they were not written.
func (tx *Tx) Reply(done func(error)) {
	if len(tx.batches) == 0 {
		tx.Confirm(done) // nothing is pending, so the request saw only applied state
		return
	}
	b := tx.barrier()
	b.replies = append(b.replies, done)
}

// Confirm is Reply for a request that wrote nothing and read only applied state. It makes the read linearizable, and
// does not wait if the leadership holds without asking followers.
func (tx *Tx) Confirm(done func(error)) {
	if tx.term.Confirmed() {
		tx.calls = append(tx.calls, call{reply: done})
		return
	}
	// Another node may have become the leader and committed writes that this machine lacks. A batch that was sent
	// before this request cannot rule that out, so the reply waits for one that is sent afterwards.
	b := tx.barrier()
	b.replies = append(b.replies, done)
}

// OnResult is like Reply, but hook runs under the lock and may change the machine and write. It is the place to undo
// changes to leader-only state after a rejection or ErrTimeout. It is not called if the machine is stopped first.
func (tx *Tx) OnResult(hook func(tx *Tx, err error)) {
	b := tx.barrier()
	b.hooks = append(b.hooks, hook)
}

// ReloadIfRejected applies the RunAhead model to the latest Put. An ApplyAfterCommit machine calls it after a change
// that runs ahead of the log and cannot be undone.
func (tx *Tx) ReloadIfRejected() { tx.barrier().reloadIfRejected = true }

// MarkTransactionState declares that the outcome of a Kafka transaction depends on the latest Put. Replicas then sync
// it like the transaction's records; see log.Shared.SyncTransactions.
func (tx *Tx) MarkTransactionState() { tx.barrier().transactionState = true }

// Defer calls f as soon as the lock is released, without waiting for a commit. f must not block.
func (tx *Tx) Defer(f func()) { tx.calls = append(tx.calls, call{deferred: f}) }

// barrier returns an unsent batch that follows or contains all pending records. Its completion confirms the
// leadership, because it is sent after the current request.
func (tx *Tx) barrier() *batch {
	if tx.current != nil {
		return tx.current
	}
	if b := tx.lastUnsent(); b != nil {
		return b
	}
	return tx.addBatch()
}

// lastUnsent returns the newest batch if requests can still join it, or nil. It must be unsent and have more than
// half of its timeout left, because the requests in a batch share its deadline.
func (tx *Tx) lastUnsent() *batch {
	if n := len(tx.batches); n > tx.sent && tx.batches[n-1].deadline.Sub(tx.Now()) > tx.timeout/2 {
		return tx.batches[n-1]
	}
	return nil
}

func (tx *Tx) addBatch() *batch {
	b := spareBatches.Get().(*batch)
	b.deadline = tx.Now().Add(tx.timeout)
	tx.batches = append(tx.batches, b)
	return b
}

// complete reports err to b's hooks and replies. b must no longer accept requests.
func (tx *Tx) complete(b *batch, err error) {
	for _, hook := range b.hooks {
		tx.Split()
		hook(tx, err)
	}
	for _, done := range b.replies {
		tx.calls = append(tx.calls, call{reply: done, err: err})
	}
	clear(b.replies)
	b.hooks, b.replies = nil, b.replies[:0]
}

// replyDeadline returns when the oldest reply or hook times out, or the zero time.
func (tx *Tx) replyDeadline() time.Time {
	for _, b := range tx.batches {
		if len(b.replies)+len(b.hooks) > 0 {
			return b.deadline
		}
	}
	return time.Time{}
}
