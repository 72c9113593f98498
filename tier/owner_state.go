package tier

import (
	"sync"
	"time"

	"github.com/felixlog/felix/metadata"
)

// ownerPhase is the state of a process in the table of transitions in docs/design/tiered-storage.md.
type ownerPhase uint8

const (
	// watching only reads the claim, because the process may run from a snapshot of a cluster that is still running.
	watching ownerPhase = iota
	// claiming also makes claims. It is final: whether the cluster is a copy is in the metadata, and is checked first.
	claiming
)

// roundAction is the work that is due in a round.
type roundAction uint8

const (
	skipRound roundAction = iota
	readOnly
	readAndRenew
)

// ownerState is the state machine of an owner. It does no I/O and reads no clock. It is safe for concurrent use.
type ownerState struct {
	mu    sync.Mutex
	phase ownerPhase

	// While watching, reads counts the consecutive reads of the cluster's own claim. The last was at readAt.
	reads  int
	readAt time.Time

	committed   metadata.Claim // the latest claim in the metadata
	committedAt time.Time      // when it was first seen
	stored      metadata.Claim // the cluster's latest claim that this process has found in the store

	err          error // of the last round
	failingSince time.Time
	watch        takeoverWatch
}

// onCommitted records the latest claim in the metadata.
func (st *ownerState) onCommitted(c metadata.Claim, now time.Time) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.committedAt.IsZero() || c != st.committed {
		st.committed, st.committedAt = c, now
	}
}

// nextAction returns the work of a round, if a claim is to be renewed at the age maxAge.
func (st *ownerState) nextAction(maxAge time.Duration, now time.Time) roundAction {
	st.mu.Lock()
	defer st.mu.Unlock()
	switch {
	case now.Sub(st.committedAt) >= maxAge:
		return readAndRenew
	case st.phase == watching:
		return readOnly
	case st.stored != st.committed:
		return readOnly // changes may be waiting for another broker's claim to reach the store
	default:
		return skipRound
	}
}

// onAccepted records the read of a claim that the cluster may build on, and reports whether to make the next one now.
// noOtherOwner means that the cluster cannot be running elsewhere with objects in the store.
func (st *ownerState) onAccepted(action roundAction, noOtherOwner bool, now time.Time) (renew bool) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.phase == claiming {
		return action == readAndRenew
	}
	// Rounds can follow each other faster than ticks, which must not shorten the watch.
	if now.Sub(st.readAt) >= tickInterval {
		st.reads, st.readAt = st.reads+1, now
	}
	if !noOtherOwner && st.reads < startupReads {
		return false
	}
	st.phase = claiming
	return noOtherOwner || action == readAndRenew
}

// onInterrupted restarts the watch, because a running owner may have been unable to make its claims too.
func (st *ownerState) onInterrupted() {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.reads = 0
}

// onTakeover ends the watch, because the takeover has had its own.
func (st *ownerState) onTakeover() {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.phase = claiming
}

// onStored records that a claim of this cluster is in the store, and reports whether it is a new one.
func (st *ownerState) onStored(c metadata.Claim) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	if c.Count <= st.stored.Count {
		return false
	}
	st.stored = c
	return true
}

// onResult records the result of a round.
func (st *ownerState) onResult(err error, now time.Time) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.err == nil {
		st.failingSince = now
	}
	st.err = err
}

func (st *ownerState) isClaiming() bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.phase == claiming
}

// hasStoredAfter reports whether the store has had a claim of the given takeover, with a count above the given one.
func (st *ownerState) hasStoredAfter(takeover uint32, count uint64) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.stored.Count > count && st.stored.Takeover == takeover
}

// problem returns the error of the last round, unless it is recent and may be transient.
func (st *ownerState) problem(now time.Time) error {
	st.mu.Lock()
	defer st.mu.Unlock()
	if mayBeTransient(st.err) && now.Sub(st.failingSince) < claimFailureDelay {
		return nil
	}
	return st.err
}

// watchClaim records that the store had the given claim at the time now, and returns for how long it has had that.
func (st *ownerState) watchClaim(claim metadata.Claim, now time.Time) time.Duration {
	st.mu.Lock()
	defer st.mu.Unlock()
	if w := st.watch; w.claim != claim || now.IsZero() || now.Sub(w.readAt) > maxTakeoverPause {
		st.watch = takeoverWatch{claim: claim, since: now}
	}
	st.watch.readAt = now
	return now.Sub(st.watch.since)
}
