package roster

import (
	"slices"
	"time"
)

// Holdings are the stored sets of a member that has exclusive use of its items.
type Holdings[T Item[T]] struct {
	Target, Assigned, Revoking Set[T]
	// Acquired has the epoch in which the member received each item in Assigned and Revoking.
	Acquired map[T]int32
}

// Step is the input to Holdings.Reconcile.
type Step[T Item[T]] struct {
	Epoch    int32     // of the target assignment
	Keep     Set[T]    // what the member need not revoke: its target, and anything that it holds in the meantime
	Owned    *Set[T]   // what it reports to use; nil if the request has no report
	RevokeBy time.Time // the deadline for a revocation that begins now
	// Take makes the member the holder of an item, if that is free. Free is called for an item that it has released.
	Take func(T) bool
	Free func(T)
}

// Reconciled reports whether m, whose holdings are h, has reached the target of the given epoch.
func (h *Holdings[T]) Reconciled(m *Epochs, epoch int32) bool {
	return m.Epoch == epoch && len(h.Revoking) == 0 && slices.Equal(h.Assigned, h.Target)
}

// Reconcile moves m, whose holdings are h, toward its target, as in KIP-848. It reports whether stored state has
// changed. The member first revokes what it must not keep, then advances to the target's epoch, and then acquires
// the rest of its target as that becomes free.
func (h *Holdings[T]) Reconcile[M Member](m M, step *Step[T]) (changed bool) {
	// Only a report proves a release. Another member must not get an item that this one may still use.
	mayUseRevoked := func() bool {
		return len(h.Revoking) > 0 && (step.Owned == nil || slices.ContainsFunc(h.Revoking, step.Owned.Contains))
	}
	if mayUseRevoked() {
		return false
	}
	changed = h.ReleaseRevoked(m, step.Free)
	if h.Revoking = h.Assigned.Without(step.Keep); len(h.Revoking) > 0 {
		h.Assigned, changed = h.Assigned.Without(h.Revoking), true
		if mayUseRevoked() {
			// The member keeps its epoch, so that it can still commit the offsets of what it revokes.
			m.session().RebalanceEnd = step.RevokeBy
			return true
		}
		h.ReleaseRevoked(m, step.Free)
	}
	if e := m.epochs(); e.Epoch != step.Epoch {
		e.PreviousEpoch, e.Epoch, changed = e.Epoch, step.Epoch, true
	}
	var taken []T
	for _, item := range h.Target.Without(h.Assigned) {
		if step.Take(item) {
			taken, h.Acquired[item] = append(taken, item), step.Epoch
		}
	}
	if len(taken) > 0 {
		h.Assigned, changed = h.Assigned.With(taken), true
	}
	return changed
}

// ReleaseRevoked ends the revocation of m, whose holdings are h, and reports whether it had one. It calls free for each
// item, after removing that from Acquired.
func (h *Holdings[T]) ReleaseRevoked[M Member](m M, free func(T)) bool {
	revoked := h.Revoking
	h.Revoking, m.session().RebalanceEnd = nil, time.Time{}
	for _, item := range revoked {
		delete(h.Acquired, item)
		free(item)
	}
	return len(revoked) > 0
}

// HeldSince reports whether the member has held item ever since the given epoch. It may then commit with that epoch,
// because a commit can race with a heartbeat (KIP-1251).
func (h *Holdings[T]) HeldSince(item T, epoch int32) bool {
	since, held := h.Acquired[item]
	return held && since <= epoch
}
