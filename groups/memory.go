package groups

import (
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/replica/projection"
)

// ErrOffsetMemoryFull rejects a commit that needs more memory than the user's part of Options.OffsetMemory has
// available.
var ErrOffsetMemoryFull = errcode.New(errcode.InvalidCommitOffsetSize,
	"groups: the user's share of committed_offsets memory is full: delete unused groups or raise memory_budget_bytes")

// Estimated bytes of a group and of a committed offset, excluding names and metadata.
const (
	groupOverhead  = 1024
	offsetOverhead = 80
)

// minCommitLimitBytes is the size of the records that one commit can have on any budget.
const minCommitLimitBytes = 2 << 20

// account holds the budgets of one user.
type account struct {
	user             string
	members, offsets *budget.Budget
	groups           *budget.Budget // counts groups
}

func (c *Coordinator) accountOf(k Key, user string) account {
	o := budget.Owner{Tenant: k.Tenant, User: user}
	return account{user: user, members: c.opts.Memory.For(o), offsets: c.opts.OffsetMemory.For(o), groups: c.groups.For(o)}
}

// admitGroup reports whether a can hold the new group k.
func (c *Coordinator) admitGroup(a account, k Key) bool {
	// An account's minimum must not exceed the configured limit.
	if !c.groups.Admit(1) || !a.groups.Admit(1) {
		a.offsets.Reject()
		return false
	}
	return a.offsets.Admit(groupCost(k))
}

// setAccountLocked moves e's charges to a.
func (e *groupEntry) setAccountLocked(a account) {
	e.account.groups.Move(a.groups, 1)
	e.account.members.Move(a.members, int64(e.chargedBytes))
	e.account.offsets.Move(a.offsets, e.offsetBytes)
	e.account, e.limits.memory = a, a.members
}

// queueUserLocked stores the user that e is charged to, unless that is done. It must precede every other record of e
// except a tombstone. Without it, each failover would give the user a new, empty account.
func (s *shard) queueUserLocked(e *groupEntry) {
	if e.userStored || e.account.user == "" {
		return
	}
	s.tx.Put(encodeUserKey(e.key), appendBytes([]byte{valueVersion}, e.account.user))
	e.userStored, e.hasUserRecord = true, true
	s.tx.OnResult(func(_ *projection.Tx, err error) { e.userStored = e.userStored && err == nil })
}

// groupCost estimates the bytes of memory that group k uses, excluding its members and offsets.
func groupCost(k Key) int64 { return int64(groupOverhead + 2*(len(k.Tenant)+len(k.Group))) }

// cost estimates the bytes of memory that a committed offset uses.
func (o *offset) cost() int64 { return int64(offsetOverhead + len(o.metadata())) }

// offsetCost returns the estimated memory, in bytes, of the offset stored under k, or 0 if there is none.
func (e *groupEntry) offsetCost(k offsetKey) int64 {
	if o, ok := e.offsets[k]; ok {
		return o.cost()
	}
	return 0
}

// chargeOffsetsLocked changes e's charge to Options.OffsetMemory by n bytes. It never fails, so that acknowledged
// offsets load even after the budget was lowered.
func (e *groupEntry) chargeOffsetsLocked(n int64) {
	if n != 0 {
		e.offsetBytes += n
		e.account.offsets.Charge(n)
	}
}

// commitFitsLocked reports whether there is memory for r. A commit that only advances existing offsets always fits.
func (s *shard) commitFitsLocked(e *groupEntry, r *CommitRequest) bool {
	var growth int64
	for i := range r.Offsets {
		o := &r.Offsets[i]
		old := e.offsetCost(newOffsetKey(s.topics.intern(o.Topic), o.Partition))
		growth += max(int64(offsetOverhead+len(o.Metadata))-old, 0)
	}
	return e.account.offsets.Admit(growth)
}

// admitCommitLocked checks that r's user may queue the records for r.
func (s *shard) admitCommitLocked(r *CommitRequest) error {
	bytes := int64(len(r.Offsets) * (offsetOverhead + len(r.Tenant) + len(r.Group)))
	for i := range r.Offsets {
		bytes += int64(min(len(r.Offsets[i].Metadata), s.c.opts.OffsetMetadataMax))
	}
	// Entries can repeat, and each has a record with the group's ID, so a small request could fill the queue.
	if bytes > max(projection.PendingLimit(s.c.opts.OffsetMemory)/4, minCommitLimitBytes) {
		return ErrTooLarge
	}
	return clientError(s.tx.Admit(budget.Owner{Tenant: r.Tenant, User: r.User}, bytes))
}
