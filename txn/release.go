package txn

import (
	"context"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica/projection"
)

// releaseDelay is how long Release assumes that a producer may still ask for the outcome of its transaction.
const releaseDelay = 10 * time.Minute

func (s State) open() bool { return s == Ongoing || s.preparing() }

// Release deletes a shard's transactional IDs that are charged to r.Owner, as if they had expired, and waits for the
// commit. It keeps those with an open transaction.
func (c *Coordinator) Release(ctx context.Context, id ids.ShardID, r *budget.Release) error {
	owned := func(e *entry) bool { return e != nil && r.Selects(e.key.Tenant, e.User) }
	list := func(s *shard) (keys []Key) {
		for k, e := range s.entries {
			if owned(e) {
				keys = append(keys, k)
			}
		}
		return keys
	}
	return projection.Sweep(ctx, c.shards, id, list, func(s *shard, tx *projection.Tx, k Key) {
		e, inUse := s.entries[k], ""
		switch {
		case !owned(e):
			return // it was deleted, or initialized by another user, while Sweep waited for a commit
		case e.State.open():
			// Its partitions need their markers, and only this entry has the outcome.
			r.Report(k.ID, "has an open transaction; see felixctl txn abort")
			return
		case e.Marker != NoProducer && tx.Now().Sub(time.UnixMilli(e.UpdatedAt)) < releaseDelay:
			// The producer may have missed the response to its commit. Without the ID, its retry would fail like an
			// aborted transaction, and the application would write the records again. An ID that has never ended a
			// transaction has no outcome to lose.
			inUse = "was used in the last 10 minutes"
		}
		if r.Approve(k.ID, inUse) {
			s.delete(tx, e)
		}
	})
}

// purgeDeletedTenants deletes the transactional IDs of deleted tenants. It aborts an ongoing transaction first, and
// leaves its ID to a later call.
func (c *Coordinator) purgeDeletedTenants(m *metadata.Image) {
	if m.LastTenantDeletion() == 0 {
		return
	}
	c.shards.EachLoaded(func(s *shard, tx *projection.Tx) {
		for k, e := range s.entries {
			switch t := e.Transaction; {
			case !m.TenantDeleted(k.Tenant, k.Incarnation), t.State.preparing():
				// A decided transaction keeps its ID, or the next coordinator would not write its missing markers.
			case t.State == Ongoing:
				t.fence(NoProducer) // the marker discards its offsets in the groups topic
				s.put(tx, k, t)
			default:
				s.delete(tx, e)
			}
			tx.Split()
		}
	})
}
