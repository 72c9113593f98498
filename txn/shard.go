package txn

import (
	"context"
	"errors"
	"maps"
	"math/bits"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/deadline"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

const (
	// entryBytes and entryPartitionBytes estimate the memory of a transactional ID and of each of its partitions.
	entryBytes, entryPartitionBytes = 384, 24
	// markerBytes estimates what a shard of the groups topic remembers about a producer after its transaction has ended.
	markerBytes = 256

	minMarkerBackoff, maxMarkerBackoff = 10 * time.Millisecond, 500 * time.Millisecond
)

// shard is the projection.Machine for one partition of the transactions topic. Its state runs ahead of the log.
type shard struct {
	c       *Coordinator
	runtime *projection.Runtime[*shard]
	epoch   int32           // the coordinator epoch: the leader epoch at the start of the term
	ctx     context.Context //nolint:containedctx // ends when the machine stops
	cancel  context.CancelFunc

	entries   map[Key]*entry
	counts    map[*budget.Budget]int64 // of the entries in each account
	timeouts  deadline.Queue[entry]    // of ongoing transactions, on the monotonic clock
	expiries  deadline.Queue[entry]    // of idle IDs, by Options.Now
	undecided map[ids.Offset]*entry    // by the offset of a Prepare record that is not committed yet

	// Requests cannot end a transaction until pause is done; see Coordinator.Pause.
	pause  context.Context //nolint:containedctx // a timer that can be cancelled and that ends with ctx
	resume context.CancelFunc
	// commitsEnd is after the last PrepareCommit record. It increases with each one, even from one term to the next.
	commitsEnd ids.Offset
}

func (c *Coordinator) newShard(r *projection.Runtime[*shard], _ *metadata.Topic, term *replica.Term) (*shard, error) {
	s := &shard{
		c: c, runtime: r, epoch: int32(term.FirstEpoch()), entries: map[Key]*entry{}, undecided: map[ids.Offset]*entry{},
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.pause, s.resume = context.WithCancel(s.ctx)
	s.resume() // a term starts without a pause
	return s, nil
}

type entry struct {
	key Key
	Transaction
	completed chan struct{}  // not nil in the Prepare states; closed when they end
	memory    *budget.Budget // the account of User
	bytes     int64
	markers   uint64                // a bit for each shard of the groups topic that any of its transactions has included
	deadline  deadline.Entry[entry] // in shard.timeouts if the state is Ongoing, otherwise in shard.expiries
}

func (e *entry) owner() budget.Owner { return budget.Owner{Tenant: e.key.Tenant, User: e.User} }

// count adds n to the number of entries in an account.
func (s *shard) count(account *budget.Budget, n int64) {
	if s.counts == nil {
		s.counts = map[*budget.Budget]int64{}
	}
	if s.counts[account] += n; s.counts[account] == 0 {
		delete(s.counts, account) // the key would keep the account from being garbage collected
	}
}

// memoryBytes returns the charge for t as the state of k, and the new value of entry.markers.
func (s *shard) memoryBytes(k Key, t *Transaction) (bytes int64, markers uint64) {
	if e := s.entries[k]; e != nil {
		markers = e.markers
	}
	for _, id := range t.Partitions {
		if id.Topic == metadata.GroupsTopicID {
			markers |= 1 << uint32(id.Partition)
		}
	}
	names := len(k.Tenant) + len(k.ID) + len(t.User)
	return int64(entryBytes + names + len(t.Partitions)*entryPartitionBytes +
		bits.OnesCount64(markers)*markerBytes), markers
}

// accountOf returns the budget that t is charged to as the state of k.
func (s *shard) accountOf(k Key, t *Transaction) *budget.Budget {
	if e := s.entries[k]; e != nil && e.memory != nil && e.User == t.User {
		return e.memory
	}
	return s.c.opts.Memory.For(budget.Owner{Tenant: k.Tenant, User: t.User})
}

// set changes the state of k in memory.
func (s *shard) set(k Key, t Transaction) *entry {
	e := s.entries[k]
	memory := s.accountOf(k, &t)
	if e == nil {
		e = &entry{key: k}
		s.entries[k] = e
		s.count(memory, 1)
	} else if memory != e.memory {
		s.count(e.memory, -1)
		s.count(memory, 1)
	}
	bytes, markers := s.memoryBytes(k, &t)
	e.memory.Release(e.bytes)
	memory.Charge(bytes)
	// A replay may see two transactions without the records between them, which compaction has removed. The second must
	// not inherit the deadline of the first.
	continues := e.State == Ongoing && t.State == Ongoing && e.StartedAt == t.StartedAt
	if !continues {
		s.clearDeadline(e)
	}
	e.Transaction, e.memory, e.bytes, e.markers, e.completed = t, memory, bytes, markers, nil
	switch {
	case continues:
		// Adding partitions does not restart the timeout.
	case t.State.preparing():
		// A decided transaction neither times out nor expires, however long its markers take.
		e.completed = make(chan struct{})
	case t.State == Ongoing:
		// An open transaction blocks read_committed consumers, so a wrong clock must not prolong it. The cluster's time
		// only supplies the age that it certainly has, as after a failover. The rest runs on the monotonic clock.
		ageMs := max(0, s.c.opts.Now().UnixMilli()-t.StartedAt)
		remaining := time.Duration(max(0, int64(t.TimeoutMs)-ageMs)) * time.Millisecond
		s.timeouts.Set(e, &e.deadline, time.Now().Add(remaining))
	default:
		s.expiries.Set(e, &e.deadline, time.UnixMilli(t.UpdatedAt).Add(s.c.opts.IDExpiry))
	}
	return e
}

func (s *shard) clearDeadline(e *entry) {
	if e.State == Ongoing {
		s.timeouts.Remove(&e.deadline)
	} else {
		s.expiries.Remove(&e.deadline)
	}
}

func (s *shard) remove(e *entry) {
	delete(s.entries, e.key)
	s.count(e.memory, -1)
	s.clearDeadline(e)
	e.memory.Release(e.bytes)
}

// delete removes e and queues its tombstone.
func (s *shard) delete(tx *projection.Tx, e *entry) {
	s.remove(e)
	tx.Put(encodeKey(e.key), nil)
}

// put changes the state of k and queues its record.
func (s *shard) put(tx *projection.Tx, k Key, t Transaction) {
	t.UpdatedAt = s.c.opts.LatestNow().UnixMilli()
	e, offset := s.set(k, t), tx.Put(encodeKey(k), encodeValue(&t))
	// The partitions sync their records and markers, so the state behind them must survive a power failure too.
	// If a Complete record is lost, the markers are only written again. The next transaction's record syncs it.
	if t.State != CompleteCommit && t.State != CompleteAbort {
		tx.MarkTransactionState()
	}
	if t.State.preparing() {
		s.undecided[offset] = e // Apply starts the markers
	}
	if t.State == PrepareCommit {
		s.commitsEnd = offset + 1
	}
}

// update applies a transition to a copy of k's state, and stores the copy if it has changed. replaces is true if
// other IDs have just expired to make space for k.
func (s *shard) update(
	tx *projection.Tx, k Key, transition func(*Transaction) error, replaces bool,
) (Transaction, error) {
	old, oldBytes := Transaction{Status: Status{Producer: NoProducer, Previous: NoProducer, Marker: NoProducer}}, int64(0)
	if e := s.entries[k]; e != nil {
		old, oldBytes = e.Transaction, e.bytes
	}
	t := old
	err := transition(&t)
	bytes, _ := s.memoryBytes(k, &t)
	owner := budget.Owner{Tenant: k.Tenant, User: t.User}
	need := needsSpaceError{owner: owner, bytes: bytes - oldBytes, isNew: oldBytes == 0 && !replaces}
	if need.bytes > 0 { // a transaction must be able to end even if its account is over the limit
		need.account = s.accountOf(k, &t)
	}
	switch {
	case t.Status == old.Status && len(t.Partitions) == len(old.Partitions):
		// Nothing has changed. A request only adds partitions, so comparing their number is enough.
	case t.State.preparing() && s.pause.Err() == nil:
		// A backup has paused the decisions.
		return old, ErrConcurrent
	case tx.Admit(owner, bytes) != nil:
		return old, ErrNotAvailable
	case need.missing() > 0:
		return old, need
	default:
		// The change is stored even if the transition failed: init aborts a transaction and returns ErrConcurrent.
		s.put(tx, k, t)
	}
	return t, err
}

// Apply implements projection.Machine. After the replay, it only starts the markers of committed decisions.
func (s *shard) Apply(tx *projection.Tx, r *projection.Record) error {
	if tx != nil {
		// put has already changed the state in memory. The markers had to wait until now: if one partition had a commit
		// marker and a failover then lost the Prepare record, the next coordinator could abort the other partitions.
		if e := s.undecided[r.Offset]; e != nil {
			delete(s.undecided, r.Offset)
			s.startMarkers(e, r.Offset+1)
		}
		return nil
	}
	// The replay only restores the state. A later record may complete this one, so the markers wait for Start.
	k, err := parseKey(r.Key)
	if err != nil {
		return err
	}
	if r.Value == nil {
		if e := s.entries[k]; e != nil {
			s.remove(e)
		}
		return nil
	}
	t, err := parseValue(r.Value)
	if err == nil {
		s.set(k, t)
	}
	return err
}

// Start implements projection.Machine. It completes the transactions that an earlier coordinator decided.
func (s *shard) Start(tx *projection.Tx) error {
	s.commitsEnd = tx.Applied()
	for _, e := range s.entries {
		if e.State.preparing() {
			// The replay saw only committed records, so this decision is final. The log does not show which markers
			// the earlier coordinator wrote, so all partitions get one. That cannot end a later transaction, because
			// none starts before the Complete record.
			s.startMarkers(e, tx.Applied())
		}
	}
	accounts := slices.Collect(maps.Keys(s.counts))
	s.c.wg.Go(func() { s.c.expiry.makeSpaceAfterLoad(s.ctx, accounts) })
	return nil
}

// Deadline implements projection.Machine.
func (s *shard) Deadline() time.Time {
	next := s.expiries.Next()
	if s.timeouts.Len() > 0 {
		// The runtime uses Options.Now, which may have jumped since the last call.
		timeout := s.c.opts.Now().Add(time.Until(s.timeouts.Next()))
		if next.IsZero() || timeout.Before(next) {
			return timeout
		}
	}
	return next
}

// Tick implements projection.Machine. It aborts transactions that have timed out and deletes idle IDs.
func (s *shard) Tick(tx *projection.Tx) {
	now := time.Now()
	for e := s.timeouts.PopExpired(now); e != nil; e = s.timeouts.PopExpired(now) {
		s.c.logger.Info("aborting a transaction that timed out", e.key.logFields()...)
		s.c.metrics.timeouts.Inc()
		// The producer may still be running. The new epoch rejects its further batches and its commit, but lets it
		// recover with Init. Like any other decision, the abort is committed before its markers are sent.
		t := e.Transaction
		t.fence(t.Producer)
		s.put(tx, e.key, t)
		tx.Split()
	}
	for e := s.expiries.PopExpired(tx.Now()); e != nil; e = s.expiries.PopExpired(tx.Now()) {
		s.delete(tx, e)
		tx.Split()
	}
}

// Stop implements projection.Machine.
func (s *shard) Stop(*projection.Tx, error) {
	s.cancel()
	for _, e := range s.entries {
		s.remove(e)
		if e.completed != nil {
			close(e.completed)
		}
	}
}

// startMarkers writes the markers of e in the background, and then completes it. serial exceeds that of the markers of
// all its earlier transactions.
func (s *shard) startMarkers(e *entry, serial ids.Offset) {
	t := e.Transaction
	marker := replica.EndTransaction{
		ProducerID: t.Marker.ID, ProducerEpoch: t.Marker.Epoch, Bumped: t.Bumped, Commit: t.State == PrepareCommit,
		CoordinatorEpoch: s.epoch, Serial: int64(serial),
	}
	s.c.wg.Go(func() {
		done, epochLost := s.writeMarkers(e.key, marker, t.Partitions)
		if !done {
			return
		}
		// If this fails, or a failover loses the Complete record, the next machine writes the markers again.
		_ = s.runtime.Do(func(current *shard, tx *projection.Tx) error {
			if current != s {
				return nil // the shard was reloaded, and the new machine has started its own markers
			}
			// t is still current, because no transition changes a Prepare state. The waiting requests need not wait for
			// the commit of the Complete record: their own records follow it in the log.
			close(e.completed)
			t.complete()
			if epochLost {
				t.retire()
			}
			s.put(tx, e.key, t)
			s.c.metrics.completed(marker.Commit)
			return nil
		})
	})
}

// writeMarkers retries until all markers are committed. It has no deadline, because the outcome is final and a
// partition without its marker blocks read_committed consumers. done is false if the machine stops first.
func (s *shard) writeMarkers(k Key, marker replica.EndTransaction, partitions []ids.ShardID) (done, epochLost bool) {
	for backoff := minMarkerBackoff; ; backoff = min(2*backoff, maxMarkerBackoff) {
		var err error
		partitions, err = s.c.opts.WriteMarkers(s.ctx, marker, partitions)
		// A partition that has reported a later epoch is not asked again, so the last attempt may not return that error.
		epochLost = epochLost || errors.Is(err, errEpochLost)
		if len(partitions) == 0 {
			return true, epochLost
		}
		s.c.metrics.markerRetries.Inc()
		if backoff < maxMarkerBackoff && 2*backoff >= maxMarkerBackoff { // once, when the backoff reaches its limit
			s.c.logger.Warn("cannot write a transaction marker; retrying",
				append(k.logFields(), zap.Stringer("shard", partitions[0]), zap.Error(err))...)
		}
		if await.Sleep(s.ctx, backoff) != nil {
			return false, false
		}
	}
}

func (k Key) logFields() []zap.Field {
	const maxIDBytes = 256
	return []zap.Field{zap.String("tenant", k.Tenant), zap.String("transactional_id", k.ID[:min(len(k.ID), maxIDBytes)])}
}
