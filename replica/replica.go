package replica

import (
	"sync"
	"sync/atomic"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/list"
	"github.com/felixlog/felix/log"
)

// Options configures a Replica.
type Options struct {
	Store Store        // New takes ownership
	Self  ids.BrokerID // this node
	// CommitOnSync commits records only after they are synced (the on_commit sync mode).
	CommitOnSync bool
}

// Replica tracks leadership and the high watermark for one replica of a shard. It is safe for concurrent use. Readers
// do not lock it: they read the store directly, up to ReadLimit.
type Replica struct {
	store Store

	// Written under mu and read without it.
	readLimit atomic.Int64 // first offset that readers may not see
	epoch     atomic.Int32

	mu       sync.Mutex
	m        machine
	closeErr error // ErrClosed or ErrDeleted; nil while open
	waiters  waitList
}

// New returns a replica for an open store. It rejects appends until Lead is called.
func New(opts Options) *Replica {
	r := &Replica{store: opts.Store}
	b := opts.Store.Bounds()
	r.m = machine{self: opts.Self, leader: ids.NoBroker, epoch: b.Epoch, commitOnSync: opts.CommitOnSync}
	r.m.init(b.Start, b.End, b.DurableEnd)
	r.publishLocked()
	return r
}

// Lead makes r the shard's leader at epoch. A record is committed once quorum members of set have stored it. If epoch
// is stale, Lead does nothing and returns false.
func (r *Replica) Lead(epoch ids.LeaderEpoch, set []ids.BrokerID, quorum int) bool {
	r.mu.Lock()
	ok := r.m.becomeLeader(epoch, set, quorum)
	ready := r.publishLocked()
	r.mu.Unlock()
	notify(ready)
	return ok
}

// Resign records that leader took over at epoch and fails all waiters with an *errcode.NotLeaderError. If epoch is
// stale, Resign does nothing and returns false.
func (r *Replica) Resign(epoch ids.LeaderEpoch, leader ids.BrokerID) bool {
	r.mu.Lock()
	ok := r.m.resign(epoch, leader)
	var ready list.List[Waiter]
	if ok {
		ready = r.waiters.takeAll(r.m.notLeader())
		r.publishLocked()
	}
	r.mu.Unlock()
	notify(ready)
	return ok
}

// Append appends one validated batch with the current leader epoch. The records may not be committed yet: call
// Commit, then wait for the high watermark to reach the result's Next.
//
// See log.Log.Append for buffer ownership and storage errors. Append can also return *errcode.NotLeaderError,
// ErrStopped, ErrClosed or ErrDeleted.
func (r *Replica) Append(in log.AppendInput) (log.AppendResult, error) {
	r.mu.Lock()
	if err := r.checkAppendLocked(); err != nil {
		r.mu.Unlock()
		return log.AppendResult{}, err
	}
	in.Epoch = r.m.epoch
	res, err := r.store.Append(in)
	if err != nil || res.Duplicate {
		r.mu.Unlock()
		return res, err
	}
	r.m.onAppend(res.Next)
	ready := r.publishLocked()
	r.mu.Unlock()
	notify(ready)
	return res, nil
}

// Commit syncs the appended records in on_commit mode and does nothing in other modes. Every Append must be followed
// by a Commit, though one Commit can cover several appends. Sync errors are reported to the waiters.
//
// If now is true, Commit runs or joins a sync and waits for it, which saves a lone producer two goroutine handoffs.
// Otherwise the sync runs in the background.
func (r *Replica) Commit(now bool) {
	switch {
	case !r.m.commitOnSync: // never changes, so it needs no lock
	case now:
		_, _ = r.store.SyncNow() // the log reports failures through its OnDurable callback
	default:
		r.store.RequestSync()
	}
}

// OnDurable records that the log is synced up to end, or that a sync failed. Use it as log.Options.OnDurable.
func (r *Replica) OnDurable(end ids.Offset, err error) {
	r.mu.Lock()
	var ready list.List[Waiter]
	if err != nil {
		r.m.onSyncFailure()
		ready = r.waiters.takeAll(ErrStopped)
		r.publishLocked()
	} else {
		r.m.onSync(end)
		ready = r.publishLocked()
	}
	r.mu.Unlock()
	notify(ready)
}

// AdvanceStart durably raises the log start offset. The new offset must not exceed the high watermark.
func (r *Replica) AdvanceStart(to ids.Offset) error {
	if err := r.store.AdvanceStart(to); err != nil {
		return err
	}
	r.mu.Lock()
	r.m.onStartAdvanced(to)
	ready := r.publishLocked()
	r.mu.Unlock()
	notify(ready)
	return nil
}

// ReadLimit returns the first offset that readers may not see. It is the high watermark, capped at the end of the
// synced records if a sync has failed.
func (r *Replica) ReadLimit() ids.Offset { return ids.Offset(r.readLimit.Load()) }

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

// Wait registers w to be notified when the high watermark reaches w.Until. It returns false, and never calls Notify,
// if the offset has already been reached or, with an error, if this replica can no longer reach it.
func (r *Replica) Wait(w *Waiter) (waiting bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ReadLimit() >= w.Until {
		return false, nil
	}
	if err := r.checkAppendLocked(); err != nil {
		return false, err
	}
	r.waiters.add(w)
	return true, nil
}

// CancelWait unregisters w. It returns false if Notify has been or will be called, in which case w must not be reused
// until then.
func (r *Replica) CancelWait(w *Waiter) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !w.waiting {
		return false
	}
	r.waiters.remove(w)
	return true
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

func (r *Replica) shutdown(reason error) bool {
	r.mu.Lock()
	first := r.closeErr == nil
	var ready list.List[Waiter]
	if first {
		r.closeErr = reason
		ready = r.waiters.takeAll(reason)
	}
	r.mu.Unlock()
	notify(ready)
	return first
}

func (r *Replica) checkAppendLocked() error {
	if r.closeErr != nil {
		return r.closeErr
	}
	return r.m.checkAppend()
}

// publishLocked publishes the read limit and epoch to readers. It removes and returns the waiters that are now
// satisfied, for the caller to notify after unlocking.
func (r *Replica) publishLocked() list.List[Waiter] {
	limit := r.m.readLimit()
	r.readLimit.Store(int64(limit))
	r.epoch.Store(int32(r.m.epoch))
	r.store.SetFloor(r.m.highWatermark)
	return r.waiters.takeUntil(limit)
}
