package groups

import "github.com/felixlog/felix/internal/errcode"

// ErrOffsetMemoryFull rejects a commit that needs more memory than Options.OffsetMemory has available.
var ErrOffsetMemoryFull = errcode.New(errcode.InvalidCommitOffsetSize,
	"groups: no memory for more committed offsets: delete unused groups or raise memory_budget_bytes")

// Estimated bytes of a group and of a committed offset, excluding names and metadata.
const (
	groupOverhead  = 1024
	offsetOverhead = 80
)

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

// maxPendingBytes returns the limit on one shard's uncommitted records.
func (o *Options) maxPendingBytes() int64 {
	const limit = 64 << 20
	if o.OffsetMemory == nil {
		return limit
	}
	return min(o.OffsetMemory.Guarantee()/4, limit)
}

// chargeOffsetsLocked changes e's charge to Options.OffsetMemory by n bytes. It never fails, so that acknowledged
// offsets load even after the budget was lowered.
func (s *shard) chargeOffsetsLocked(e *groupEntry, n int64) {
	if n != 0 {
		e.offsetBytes += n
		s.c.opts.OffsetMemory.Charge(n)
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
	return s.c.opts.OffsetMemory.Admit(growth)
}
