package tier

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

const (
	// takeoverWait is how long the claim must stay unchanged before a takeover. An owner that has just started is silent
	// for a shorter time.
	takeoverWait = startupReads*tickInterval + 2*claimInterval
	// maxTakeoverPause is the longest time between two calls of TakeOver that continue one wait. During a longer one, the
	// store may have been unreachable for the owner too.
	maxTakeoverPause = 5 * time.Second
)

// ErrOwnerRunning rejects a takeover.
var ErrOwnerRunning = errcode.New(errcode.PolicyViolation, "the cluster that owns the object store is running: stop "+
	"it first, or give this cluster a copy of the bucket")

// takeoverWatch is the state of a takeover that waits for the owner's next claim.
type takeoverWatch struct {
	claim         metadata.Claim
	since, readAt time.Time
}

// Ownership describes which cluster owns the object store.
type Ownership struct {
	// Obstacle is ErrCopy or ErrOutdatedStore, or nil if this cluster is the owner.
	Obstacle error
	// Own is this cluster's latest claim, and Found the one in the store.
	Own, Found metadata.Claim
	// Remaining is how much longer a takeover has to wait.
	Remaining time.Duration
}

// FoundID identifies the claim in the store, for TakeOver.
func (o *Ownership) FoundID() string {
	return fmt.Sprintf("%d-%d-%x", o.Found.Takeover, o.Found.Count, o.Found.Token)
}

// Ownership reads the claim in the store and compares it with the latest metadata.
func (s *Service) Ownership(ctx context.Context) (Ownership, error) {
	storeID, err := s.store.current()
	if err != nil {
		return Ownership{}, operatorError(err)
	}
	before := s.opts.Metadata.Image().Tiering()
	found, err := s.store.readClaim(ctx, storeID)
	if err == nil {
		err = s.opts.Sync(ctx)
	}
	if err != nil {
		return Ownership{}, operatorError(err)
	}
	t := s.opts.Metadata.Image().Tiering()
	o := Ownership{Own: t.Claim, Found: found}
	switch {
	case t.ForeignStoreID == storeID || t.CompareClaim(found) == metadata.ClaimForeign:
		o.Obstacle = ErrCopy
	case t.StoreID != "" && !s.owner.isOwn(before, found):
		o.Obstacle = ErrOutdatedStore
	}
	if o.Obstacle != nil && !found.Released {
		o.Remaining = takeoverWait
	}
	return o, nil
}

// TakeOver makes this cluster the owner of the object store, and every other history a copy. foundID comes from
// Ownership. Call it about once a second until the result has no Obstacle; nothing changes before that.
//
// It fails with ErrOwnerRunning if the claim in the store is no longer that one.
func (s *Service) TakeOver(ctx context.Context, foundID string) (Ownership, error) {
	o, err := s.Ownership(ctx)
	switch {
	case err != nil:
		s.owner.state.watchClaim(metadata.Claim{}, time.Time{}) // the wait starts again
		return o, err
	case o.Obstacle == nil:
		return o, nil
	case o.FoundID() != foundID:
		return o, s.owner.readNote(ctx).annotate(ErrOwnerRunning)
	}
	if o.Remaining = max(o.Remaining-s.owner.state.watchClaim(o.Found, time.Now()), 0); o.Remaining > 0 {
		return o, nil
	}
	storeID, err := s.store.current()
	if err != nil {
		return o, operatorError(err)
	}
	s.owner.rounds.Lock()
	defer s.owner.rounds.Unlock()
	if err := s.owner.renew(ctx, metadata.ClaimTierStore{StoreID: storeID, Found: o.Found, TakeOver: true}); err != nil {
		return o, operatorError(err)
	}
	if o, err = s.Ownership(ctx); err != nil || o.Obstacle != nil {
		return o, cmp.Or[error](err, ErrOwnerRunning) // it came back at the last moment
	}
	s.owner.state.onTakeover()
	s.opts.Logger.Warn("this cluster has taken over the object store", zap.Uint32("takeover", o.Own.Takeover))
	return o, nil
}
