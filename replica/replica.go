package replica

import (
	"sync"
	"sync/atomic"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/list"
)

// Options configures a Replica.
type Options struct {
	Store Store        // New takes ownership
	Self  ids.BrokerID // this node
	// CommitOnSync commits records only after they are synced (the on_commit sync mode).
	CommitOnSync bool
}

// Replica tracks leadership and the high watermark for one replica of a shard. It is safe for concurrent use. Clients
// are served through its Term.
type Replica struct {
	store Store

	// Written under mu and read without it.
	term      atomic.Pointer[Term] // the latest term, which may have ended
	epoch     atomic.Int32
	needsSync atomic.Bool

	mu       sync.Mutex
	m        machine
	closeErr error             // ErrClosed or ErrDeleted; nil while open
	waiters  waitList          // at level Committed
	others   []*waitList       // one for each other level that has been waited for
	ready    list.List[Waiter] // to be notified by publishAndUnlock
}

// New returns a replica for an open store. It rejects appends until Lead is called.
func New(opts Options) *Replica {
	r := &Replica{store: opts.Store}
	b := opts.Store.Bounds()
	r.m = machine{self: opts.Self, leader: ids.NoBroker, epoch: b.Epoch, commitOnSync: opts.CommitOnSync}
	r.m.init(b.Start, b.End, b.DurableEnd)
	r.mu.Lock()
	r.term.Store(&Term{r: r})
	r.endTermLocked(r.m.notLeader())
	r.publishAndUnlock()
	return r
}

// Term returns the replica's latest term. If this node is not the leader, that term has ended.
func (r *Replica) Term() *Term { return r.term.Load() }

// Lead makes r the shard's leader at epoch. A record is committed once quorum members of set have stored it. If epoch
// is stale or belongs to another leader, or r is closed, Lead does nothing and returns false.
//
// The current term continues unless an epoch was skipped, during which another member of the set may have led.
func (r *Replica) Lead(epoch ids.LeaderEpoch, set []ids.BrokerID, quorum int) bool {
	r.mu.Lock()
	defer r.publishAndUnlock()
	interrupted := epoch > r.m.epoch+1 && max(len(set), len(r.m.members)) > 1
	if r.closeErr != nil || !r.m.becomeLeader(epoch, set, quorum) {
		return false
	}
	if interrupted {
		r.endTermLocked(r.m.notLeader())
	}
	if r.Term().Ended() != nil {
		t := &Term{r: r}
		t.readLimit.Store(int64(r.m.readLimit()))
		r.term.Store(t)
	}
	return true
}

// Resign records that leader took over at epoch and ends the term with an *errcode.NotLeaderError. If epoch is stale,
// Resign does nothing and returns false.
func (r *Replica) Resign(epoch ids.LeaderEpoch, leader ids.BrokerID) bool {
	r.mu.Lock()
	defer r.publishAndUnlock()
	if !r.m.resign(epoch, leader) {
		return false
	}
	r.endTermLocked(r.m.notLeader())
	return true
}

// Ack is a follower's report to its leader.
type Ack struct {
	Follower ids.BrokerID
	Epoch    ids.LeaderEpoch // the leader epoch that the follower has accepted
	Stored   ids.Offset      // the follower has stored the leader's records below this offset
	Round    int64           // the latest value of Replica.Round that the follower has received
}

// OnAck records a follower's progress. It ignores reports from other leader epochs and from outside the replica set.
func (r *Replica) OnAck(a Ack) {
	r.mu.Lock()
	defer r.publishAndUnlock()
	r.m.onAck(a)
}

// Round returns the number of the latest Term.Confirm call. Followers confirm the leadership by echoing it in an Ack.
func (r *Replica) Round() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.m.round
}

// NeedsSync reports whether the latest records commit only after a sync.
func (r *Replica) NeedsSync() bool { return r.needsSync.Load() }

// SetSyncRecords makes commits wait for a sync once n records are unsynced (flush.messages). Zero removes the limit.
func (r *Replica) SetSyncRecords(n int64) {
	r.mu.Lock()
	r.m.syncRecords = n
	r.m.maybeAdvanceHighWatermark()
	r.publishAndUnlock()
	if n > 0 && r.NeedsSync() {
		r.store.RequestSync() // for records appended under a higher limit
	}
}

// OnDurable records that the log is synced up to end, or that a sync failed. Use it as log.Options.OnDurable.
func (r *Replica) OnDurable(end ids.Offset, err error) {
	r.mu.Lock()
	defer r.publishAndUnlock()
	if err != nil {
		r.m.onSyncFailure()
		r.failWaitersLocked(ErrStopped)
		return
	}
	r.m.onSync(end)
}

// Epoch returns the current leader epoch, or NoEpoch if there has been no leader.
func (r *Replica) Epoch() ids.LeaderEpoch { return ids.LeaderEpoch(r.epoch.Load()) }

// CheckEpoch validates a client's leader epoch against the current one (KIP-320). NoEpoch skips the check.
func (r *Replica) CheckEpoch(known ids.LeaderEpoch) error {
	switch current := r.Epoch(); {
	case known == ids.NoEpoch || known == current:
		return nil
	case known < current:
		return ErrFencedEpoch
	default:
		return ErrUnknownEpoch
	}
}

// Close closes the replica and its store, and fails waiters with ErrClosed. If clean is true, it syncs the store
// first.
func (r *Replica) Close(clean bool) error {
	if !r.shutdown(ErrClosed) {
		return nil
	}
	return r.store.Close(clean)
}

// Delete closes the replica, deletes its records and fails waiters with ErrDeleted.
func (r *Replica) Delete() error {
	r.shutdown(ErrDeleted)
	return r.store.Delete()
}

// shutdown marks the replica closed and ends its term with reason. It returns false if it was already closed.
func (r *Replica) shutdown(reason error) bool {
	r.mu.Lock()
	defer r.publishAndUnlock()
	if r.closeErr != nil {
		return false
	}
	r.closeErr = reason
	r.endTermLocked(reason)
	return true
}

// endTermLocked ends the current term and fails its waiters. A term that has already ended keeps its cause.
func (r *Replica) endTermLocked(cause error) {
	t := r.Term()
	t.confirmed.Store(false)
	t.cause.CompareAndSwap(nil, &cause)
	r.failWaitersLocked(cause)
}

func (r *Replica) failWaitersLocked(err error) {
	r.waiters.take(Never, err, &r.ready)
	for _, l := range r.others {
		l.take(Never, err, &r.ready)
	}
}

// waitListLocked returns the wait list for a level, creating it if necessary.
func (r *Replica) waitListLocked(level Level) *waitList {
	if level == Committed {
		return &r.waiters
	}
	for _, l := range r.others {
		if l.level == level {
			return l
		}
	}
	l := &waitList{level: level}
	r.others = append(r.others, l)
	return l
}

// publishAndUnlock publishes the machine's state to readers, releases r.mu, and notifies the waiters that have
// succeeded or failed.
func (r *Replica) publishAndUnlock() {
	r.epoch.Store(int32(r.m.epoch))
	if needed := r.m.needsSync(); needed != r.needsSync.Load() {
		r.needsSync.Store(needed)
	}
	r.store.SetFloor(r.m.highWatermark)
	if t := r.Term(); t.Ended() == nil {
		limit := r.m.readLimit()
		t.readLimit.Store(int64(limit))
		if alone := r.m.quorum == 1; alone != t.confirmed.Load() {
			t.confirmed.Store(alone)
		}
		r.waiters.take(limit, nil, &r.ready)
		for _, l := range r.others {
			l.take(r.m.reached(l.level), nil, &r.ready)
		}
	}
	ready := r.ready
	r.ready = list.List[Waiter]{}
	r.mu.Unlock()
	notify(ready)
}
