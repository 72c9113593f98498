package groups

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
	var out outbox
	s := c.shardFor(r.Key)
	s.mu.Lock()
	e, err := s.groupForJoinLocked(r)
	if err == nil {
		e.g.join(c.now(), newMemberID(r), r, done, &out.fx)
		s.applyEffectsLocked(e, &out.fx)
		s.resetTimerLocked()
	}
	s.mu.Unlock()
	if err != nil {
		done(&JoinResult{Err: err, Generation: -1, MemberID: r.MemberID})
		return
	}
	out.send()
	s.flush()
}

// groupForJoinLocked returns the group that r wants to join. It creates a missing group only if r has no member ID.
func (s *shard) groupForJoinLocked(r *JoinRequest) (*groupEntry, error) {
	if err := s.checkReadyLocked(); err != nil {
		return nil, err
	}
	if r.MemberID == "" && s.c.memory.Used() >= s.c.memory.Limit() {
		return nil, ErrGroupFull
	}
	if e := s.findLocked(r.Key); e != nil || r.MemberID == "" {
		return s.getOrCreateLocked(r.Key)
	}
	return nil, ErrUnknownMember
}

// Sync handles a SyncGroup request. It calls done with the member's assignment once the leader's assignments are
// committed to the log.
//
// The result's error can be ErrInvalidGroupID, ErrUnknownMember, ErrIllegalGeneration, ErrFencedInstance,
// ErrInconsistentProtocol, ErrRebalanceInProgress or a write error.
func (c *Coordinator) Sync(r *SyncRequest, done func(*SyncResult)) {
	var out outbox
	s := c.shardFor(r.Key)
	s.mu.Lock()
	e, err := s.groupForMemberLocked(r.Key)
	if err == nil {
		e.g.sync(c.now(), r, done, &out.fx)
		s.applyEffectsLocked(e, &out.fx)
		s.resetTimerLocked()
	}
	s.mu.Unlock()
	if err != nil {
		done(&SyncResult{Err: err})
		return
	}
	out.send()
	s.flush()
}

// groupForMemberLocked returns the group for a request from an existing member, or ErrUnknownMember if there is no
// such group.
func (s *shard) groupForMemberLocked(k Key) (*groupEntry, error) {
	if k.Group == "" {
		return nil, ErrInvalidGroupID
	}
	if err := s.checkReadyLocked(); err != nil {
		return nil, err
	}
	if e := s.findLocked(k); e != nil {
		return e, nil
	}
	return nil, ErrUnknownMember
}

// Heartbeat renews a member's session. It always succeeds while the shard is loading, because clients do not expect a
// loading error from a heartbeat.
//
// It can return ErrInvalidGroupID, ErrUnknownMember, ErrIllegalGeneration, ErrFencedInstance or
// ErrRebalanceInProgress.
func (c *Coordinator) Heartbeat(k Key, member, instance string, generation int32) error {
	s := c.shardFor(k)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state == shardLoading && k.Group != "" {
		return nil
	}
	e, err := s.groupForMemberLocked(k)
	if err != nil {
		return err
	}
	// A heartbeat only postpones deadlines, so there are no effects to apply.
	return e.g.heartbeat(c.now(), member, instance, generation)
}

// Leave removes members from a group. done receives either a request-level error, such as ErrInvalidGroupID, or one
// result per member: nil, ErrUnknownMember or ErrFencedInstance.
func (c *Coordinator) Leave(k Key, members []LeavingMember, done func(err error, itemErrs []error)) {
	var out outbox
	s := c.shardFor(k)
	s.mu.Lock()
	e, err := s.groupForMemberLocked(k)
	var itemErrs []error
	switch {
	case err == nil:
		itemErrs = e.g.leave(c.now(), members, &out.fx)
		s.applyEffectsLocked(e, &out.fx)
		s.resetTimerLocked()
	case s.state == shardReady && k.Group != "": // the group does not exist
		itemErrs = make([]error, len(members))
		for i := range itemErrs {
			itemErrs[i] = ErrUnknownMember
		}
		err = nil
	}
	s.mu.Unlock()
	out.send()
	done(err, itemErrs)
	s.flush()
}
