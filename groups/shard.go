package groups

import (
	"time"

	"github.com/felixlog/felix/groups/consumer"
	"github.com/felixlog/felix/groups/share"
	"github.com/felixlog/felix/groups/streams"
	"github.com/felixlog/felix/internal/deadline"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

// shard is the projection.Machine for one partition of the groups topic during one term. Its offsets reflect only
// committed records. Its group state machines run ahead of the log and are told the result of each write. Methods
// named ...Locked run under the runtime's lock.
type shard struct {
	c     *Coordinator
	index int32
	term  *replica.Term
	tx    *projection.Tx // nil during the replay

	groups    map[string]*groupEntry // by encoded key
	topics    topicTable
	txns      txnTable
	deadlines deadline.Queue[groupEntry] // groups with a pending timeout
	last      *groupEntry                // caches Apply's last lookup, since a group's records are often adjacent

	key, value []byte // scratch buffers for encoding
}

func newShard(c *Coordinator, index int32, term *replica.Term) *shard {
	return &shard{c: c, index: index, term: term, txns: newTxnTable(), groups: map[string]*groupEntry{}}
}

// groupEntry holds a group's state machine, its committed offsets and the shard's bookkeeping for it.
type groupEntry struct {
	key           Key
	id            string // the encoded key
	g             *group
	offsets       map[offsetKey]offset // committed offsets
	hasRecord     bool                 // a group record has been written or queued
	replayed      []byte               // the latest encoded group record, until Start decodes it
	changesEnd    ids.Offset           // log offset after the latest offset change that was queued
	copiedOffsets int                  // how many of offsets a mirror has stored
	removed       bool                 // no longer in shard.groups

	account       account
	limits        limits // for g, with the memory of account
	chargedBytes  int    // charged to account.members
	offsetBytes   int64  // charged to account.offsets
	hasUserRecord bool   // a user record has been written or queued
	userStored    bool   // the latest one has account.user

	// At most one of these is set, and g is then empty and has no record. A share group never changes its type, and has
	// no offsets.
	consumer *consumer.Group
	share    *share.Group
	streams  *streams.Group
	records  replayedRecords // of one of them, until Start decodes them

	timeout deadline.Entry[groupEntry] // in shard.deadlines
}

// empty reports whether the group, of any type, is in the Empty state.
func (e *groupEntry) empty() bool {
	if g := e.assigned(); g != nil {
		return g.Size() == 0
	}
	return e.g.state == stateEmpty
}

// idle reports whether the group has no members, pending member IDs or pending writes of its record.
func (e *groupEntry) idle() bool {
	g := e.g
	return e.empty() && len(g.byID) == 0 && len(g.pending) == 0 && len(g.writes) == 0
}

// hasPendingLocked reports whether e may have offset changes that are not committed yet.
func (s *shard) hasPendingLocked(e *groupEntry) bool {
	return min(e.changesEnd, s.tx.Next()) > s.tx.Applied()
}

// storedLocked reports whether the log has, or may soon have, records for e.
func (s *shard) storedLocked(e *groupEntry) bool {
	return e.hasRecord || e.hasUserRecord || e.assigned() != nil || len(e.offsets) > 0 || s.hasPendingLocked(e)
}

// respondLocked sends responses after the lock is released.
func (s *shard) respondLocked(responses []response) {
	if len(responses) == 0 {
		return
	}
	s.tx.Defer(func() {
		for i := range responses {
			r := &responses[i]
			if r.joinDone != nil {
				r.joinDone(r.join)
			}
			if r.syncDone != nil {
				r.syncDone(r.sync)
			}
		}
	})
}

// abortLocked fails e's pending joins and syncs with cause and removes it from memory.
func (s *shard) abortLocked(e *groupEntry, cause error) {
	var fx effects
	e.g.abort(cause, &fx)
	s.respondLocked(fx.responses)
	s.removeLocked(e)
}

// findLocked returns the group for k, or nil. It does not allocate.
func (s *shard) findLocked(k Key) *groupEntry {
	s.key = appendGroupID(s.key[:0], k)
	return s.groups[string(s.key)]
}

// getOrCreateLocked returns the group for k. If necessary, it creates the group and charges it to user, or returns
// ErrTooManyGroups if that exceeds a limit.
func (s *shard) getOrCreateLocked(k Key, user string) (*groupEntry, error) {
	if e := s.findLocked(k); e != nil {
		return e, nil
	}
	a := s.c.accountOf(k, user)
	if !s.c.admitGroup(a, k) {
		return nil, ErrTooManyGroups
	}
	return s.addLocked(k, a), nil
}

// addLocked creates an empty group, regardless of limits.
func (s *shard) addLocked(k Key, a account) *groupEntry {
	e := &groupEntry{key: k, id: string(appendGroupID(nil, k)), limits: s.c.limits}
	e.g = newGroup(k, &e.limits)
	e.setAccountLocked(a)
	s.groups[e.id] = e
	e.chargeOffsetsLocked(groupCost(k))
	return e
}

// removeLocked removes a group from memory. Its queued writes still proceed.
func (s *shard) removeLocked(e *groupEntry) {
	if e.removed {
		return
	}
	e.removed = true
	delete(s.groups, e.id)
	e.account.groups.Release(1)
	s.topics.subtract(e.offsets)
	s.deadlines.Remove(&e.timeout)
	e.setMemoryUsageLocked(0)
	e.chargeOffsetsLocked(-e.offsetBytes)
}

// setMemoryUsageLocked updates the bytes that e has charged for its members.
func (e *groupEntry) setMemoryUsageLocked(bytes int) {
	if bytes != e.chargedBytes {
		e.account.members.Charge(int64(bytes - e.chargedBytes))
		e.chargedBytes = bytes
	}
}

// applyEffectsLocked carries out fx, the output of one step of e's state machine. It queues the responses and any
// write, updates the group's memory usage and deadline, and removes the group if it has no state left.
func (s *shard) applyEffectsLocked(e *groupEntry, fx *effects) {
	if g := e.assigned(); g != nil {
		fx.rebalance = g.TakeRebalance()
	}
	s.c.logEvents(e.key, fx)
	s.respondLocked(fx.responses)
	if fx.persist {
		s.queueGroupLocked(e)
	}
	if g := e.assigned(); g != nil {
		s.queueChangesLocked(e, g)
	}
	if e.consumer != nil && e.consumer.CanDowngrade() {
		s.downgradeLocked(e)
	}
	bytes := e.g.bytes
	at, due := e.g.deadline()
	if g := e.assigned(); g != nil {
		bytes, at, due = g.Bytes(), g.Deadline(), g.Size() > 0
	}
	e.setMemoryUsageLocked(bytes)
	// An open transaction relies on the group's count, because its commit cannot be rejected.
	if !s.storedLocked(e) && e.idle() && s.txns.offsets[e.key] == nil {
		s.removeLocked(e)
		return
	}
	if due {
		s.deadlines.Set(e, &e.timeout, at)
	} else {
		s.deadlines.Remove(&e.timeout)
	}
}

// Deadline implements projection.Machine.
func (s *shard) Deadline() time.Time { return s.deadlines.Next() }

// Tick implements projection.Machine. It handles session and rebalance timeouts.
func (s *shard) Tick(tx *projection.Tx) {
	var expired []*groupEntry // collect first, so that each group is handled only once
	for e := s.deadlines.PopExpired(tx.Now()); e != nil; e = s.deadlines.PopExpired(tx.Now()) {
		expired = append(expired, e)
	}
	for _, e := range expired {
		var fx effects
		if g := e.assigned(); g != nil {
			fx.evictions = g.Expire(tx.Now())
		} else {
			e.g.expire(tx.Now(), &fx)
		}
		s.applyEffectsLocked(e, &fx)
		tx.Split()
	}
}

// Stop implements projection.Machine. It fails pending joins and syncs and releases the groups.
func (s *shard) Stop(tx *projection.Tx, cause error) {
	s.tx = tx
	s.txns.release()
	for _, e := range s.groups {
		s.abortLocked(e, clientError(cause))
	}
}

// clientError maps an error from the projection runtime to the coordinator error that the client receives.
var clientError = projection.CoordinatorErrors{
	NotCoordinator: ErrNotCoordinator, Loading: ErrLoading, NotAvailable: ErrNotAvailable, TooLarge: ErrTooLarge,
}.Map
