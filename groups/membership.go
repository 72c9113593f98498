package groups

import (
	"errors"
	"slices"
)

// Join handles a JoinGroup request. It calls done when the next generation starts, which can take until all members
// have joined or the rebalance times out.
//
// The result's error can be ErrInvalidGroupID, ErrInvalidSessionTimeout, ErrInconsistentProtocol, ErrGroupFull,
// ErrTooManyGroups, ErrUnknownMember, ErrFencedInstance, or ErrMemberIDRequired together with the ID to rejoin with.
func (c *Coordinator) Join(r *JoinRequest, done func(*JoinResult)) {
	if r.Group == "" {
		done(&JoinResult{Err: ErrInvalidGroupID, Generation: -1, MemberID: r.MemberID})
		return
	}
	err := c.do(r.Key, func(s *shard) error {
		e, err := s.groupForJoinLocked(r)
		if err != nil {
			return err
		}
		if e.assigned() != nil {
			// These checks come first, so that a request that cannot succeed does not convert the group.
			switch {
			case e.share != nil, e.streams != nil && !e.empty():
				return ErrInconsistentProtocol
			case r.SessionTimeout < c.limits.minSession || r.SessionTimeout > c.limits.maxSession:
				return ErrInvalidSessionTimeout
			case r.ProtocolType == "" || len(r.Protocols) == 0:
				return ErrInconsistentProtocol
			case !e.empty():
				return s.joinConsumerLocked(e, r, done)
			case r.MemberID != "":
				return ErrUnknownMember
			}
			s.downgradeLocked(e)
		}
		fx := effects{clientReason: r.Reason}
		e.g.join(s.tx.Now(), newMemberID(r), r, done, &fx)
		s.applyEffectsLocked(e, &fx)
		return nil
	})
	if err != nil {
		done(&JoinResult{Err: err, Generation: -1, MemberID: r.MemberID})
	}
}

// groupForJoinLocked returns the group that r wants to join. It creates a missing group only if r has no member ID.
func (s *shard) groupForJoinLocked(r *JoinRequest) (*groupEntry, error) {
	if e := s.findLocked(r.Key); e != nil || r.MemberID == "" {
		return s.getOrCreateLocked(r.Key, r.User)
	}
	return nil, ErrUnknownMember
}

// Sync handles a SyncGroup request. It calls done with the member's assignment once the leader's assignments are
// committed to the log.
//
// The result's error can be ErrInvalidGroupID, ErrUnknownMember, ErrIllegalGeneration, ErrFencedInstance,
// ErrInconsistentProtocol, ErrRebalanceInProgress or a write error.
func (c *Coordinator) Sync(r *SyncRequest, done func(*SyncResult)) {
	err := c.doAsMember(r.Key, func(s *shard, e *groupEntry) error {
		if e.consumer != nil {
			return s.syncConsumerLocked(e, r, done)
		}
		var fx effects
		e.g.sync(s.tx.Now(), r, done, &fx)
		s.applyEffectsLocked(e, &fx)
		return nil
	})
	if err != nil {
		done(&SyncResult{Err: err})
	}
}

// doAsMember runs a request from an existing member, or returns ErrUnknownMember if there is no such group.
func (c *Coordinator) doAsMember(k Key, request func(*shard, *groupEntry) error) error {
	if k.Group == "" {
		return ErrInvalidGroupID
	}
	return c.do(k, func(s *shard) error {
		if e := s.findLocked(k); e != nil {
			return request(s, e)
		}
		return ErrUnknownMember
	})
}

// Heartbeat renews a member's session. It always succeeds while the shard is loading, because clients do not expect a
// loading error from a heartbeat.
//
// It can return ErrInvalidGroupID, ErrUnknownMember, ErrIllegalGeneration, ErrFencedInstance or
// ErrRebalanceInProgress.
func (c *Coordinator) Heartbeat(k Key, member, instance string, generation int32) error {
	err := c.doAsMember(k, func(s *shard, e *groupEntry) error {
		if e.consumer != nil {
			defer s.applyEffectsLocked(e, &effects{})
			return e.consumer.ClassicHeartbeat(c.consumerEnv(e, s.tx.Now()), member, instance, generation)
		}
		// A heartbeat only postpones deadlines, so there are no effects to apply.
		return e.g.heartbeat(s.tx.Now(), member, instance, generation)
	})
	if errors.Is(err, ErrLoading) {
		return nil
	}
	return err
}

// Leave removes members from a group. done receives either a request-level error, such as ErrInvalidGroupID, or one
// result per member: nil, ErrUnknownMember or ErrFencedInstance.
func (c *Coordinator) Leave(k Key, members []LeavingMember, done func(err error, itemErrs []error)) {
	var itemErrs []error
	err := c.doAsMember(k, func(s *shard, e *groupEntry) error {
		var fx effects
		if e.consumer == nil {
			itemErrs = e.g.leave(s.tx.Now(), members, &fx)
		} else {
			for _, m := range members {
				itemErrs = append(itemErrs, e.consumer.Remove(s.tx.Now(), m.MemberID, m.InstanceID))
			}
		}
		s.applyEffectsLocked(e, &fx)
		return nil
	})
	if errors.Is(err, ErrUnknownMember) { // the group does not exist
		itemErrs, err = slices.Repeat([]error{ErrUnknownMember}, len(members)), nil
	}
	done(err, itemErrs)
}
