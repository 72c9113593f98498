package groups

import (
	"context"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica/projection"
)

// Release deletes a shard's groups that are charged to r.Owner, with their offsets, and waits for the commit.
// The queues of a share group have their own owners, and are released with the other queues.
func (c *Coordinator) Release(ctx context.Context, id ids.ShardID, r *budget.Release) error {
	owned := func(e *groupEntry) bool { return e != nil && r.Selects(e.key.Tenant, e.account.user) }
	list := func(s *shard) (keys []Key) {
		for _, e := range s.groups {
			if owned(e) {
				keys = append(keys, e.key)
			}
		}
		return keys
	}
	return projection.Sweep(ctx, c.shards, id, list, func(s *shard, _ *projection.Tx, k Key) {
		e, inUse := s.findLocked(k), ""
		switch {
		case !owned(e):
			return
		case s.txns.offsets[k] != nil:
			// The transaction would commit its records without its offsets, and the input would be processed twice.
			r.Report(k.Group, "has offsets in an open transaction; see felixctl txn abort")
			return
		case !e.empty():
			// The members would rejoin without offsets, and then skip or repeat records.
			inUse = "has members"
		}
		if r.Approve(k.Group, inUse) {
			s.deleteGroupLocked(e)
		}
	})
}
