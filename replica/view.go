package replica

import (
	"runtime"
	"sync/atomic"

	"github.com/felixlog/felix/internal/ids"
)

// view is all that a Term's methods know without the shard's lock. A reader loads it once, so it never combines values
// from before and after a change, such as a later leader's epoch with this term's high watermark.
type view struct {
	*role
	readLimit  ids.Offset // first offset that readers may not see; frozen when the term ends
	lastStable ids.Offset // at most readLimit
	hiddenEnd  ids.Offset // the value of readLimit before a failed sync lowered it, or 0
}

// role is the part of a view that rarely changes. It is immutable.
type role struct {
	ended      error // nil while the term lasts
	notServing error // nil while the term accepts appends
	// epoch keeps following the shard's epoch after the term has ended, until this node starts another term.
	epoch          ids.LeaderEpoch
	inSync         int
	isolated       bool // a Quorum shard has been without a majority for graceTicks
	rule           commitRule
	readsNeedLease bool
}

// leaseOnly reports whether nothing works without the lease, which then also confirms reads.
func (r *role) leaseOnly() bool { return r.rule.needsLease() && r.readsNeedLease }

// sharedView publishes a view under a sequence lock, so that a commit allocates nothing. The shard's lock serializes
// the writers.
type sharedView struct {
	sequence                         atomic.Uint64 // odd during a store
	role                             atomic.Pointer[role]
	readLimit, lastStable, hiddenEnd atomic.Int64
}

func (p *sharedView) load() view {
	for {
		sequence := p.sequence.Load()
		v := view{
			p.role.Load(), ids.Offset(p.readLimit.Load()), ids.Offset(p.lastStable.Load()), ids.Offset(p.hiddenEnd.Load()),
		}
		if sequence%2 == 0 && sequence == p.sequence.Load() {
			return v
		}
		runtime.Gosched() // the writer may have been preempted
	}
}

func (p *sharedView) store(v view) {
	if v == p.load() {
		return
	}
	p.sequence.Add(1)
	p.role.Store(v.role)
	p.readLimit.Store(int64(v.readLimit))
	p.lastStable.Store(int64(v.lastStable))
	p.hiddenEnd.Store(int64(v.hiddenEnd))
	p.sequence.Add(1)
}

// role returns the current role. It is consistent by itself, so it needs no sequence lock.
func (t *Term) role() *role { return t.view.role.Load() }

// setRole publishes the shard's current state together with the given errors.
func (t *Term) setRole(ended, notServing error) {
	s, v := t.r.shard, t.view.load()
	v.role = &role{
		ended: ended, notServing: notServing, epoch: s.epoch, inSync: max(1, len(s.assignment.InSync())),
		isolated: s.isolated(), rule: s.rule, readsNeedLease: s.readsNeedLease,
	}
	t.view.store(v)
}

// publishRoles publishes a change that neither starts nor ends a term.
func (s *shard) publishRoles() {
	for _, r := range s.logs {
		if t := r.Term(); t != nil {
			t.setRole(t.role().ended, t.role().notServing)
		}
	}
}
