package groups

import (
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
)

// expireLoop calls ExpireOnce periodically until the coordinator closes.
func (c *Coordinator) expireLoop() {
	t := time.NewTicker(c.opts.ExpiryInterval)
	defer t.Stop()
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-t.C:
			c.ExpireOnce()
		}
	}
}

// ExpireOnce deletes expired offsets, offsets of deleted topics, groups of deleted tenants, and groups with no
// members or offsets.
func (c *Coordinator) ExpireOnce() {
	for _, s := range c.shards {
		s.purgeDeletedTenants()
		s.purgeDeletedTopics()
		s.expireOffsets()
	}
}

// expireOffsets deletes the shard's expired offsets. It releases the lock between chunks of groups so that requests
// can proceed.
func (s *shard) expireOffsets() {
	s.mu.Lock()
	all := make([]*groupEntry, 0, len(s.groups))
	for _, e := range s.groups {
		all = append(all, e)
	}
	s.mu.Unlock()
	const chunkSize = 256
	for len(all) > 0 {
		n := min(chunkSize, len(all))
		var out outbox
		s.mu.Lock()
		if s.state == shardReady {
			now := s.c.now()
			for _, e := range all[:n] {
				s.expireGroupLocked(e, now, &out)
			}
		}
		s.mu.Unlock()
		out.send()
		s.flush()
		all = all[n:]
	}
}

// expireGroupLocked deletes a group's expired offsets, and the group itself if nothing remains. It skips a group with
// pending offset writes.
func (s *shard) expireGroupLocked(e *groupEntry, now time.Time, out *outbox) {
	if e.removed || e.pendingChanges > 0 {
		return
	}
	expired := s.expiredOffsetsLocked(e, now)
	if len(expired) == len(e.offsets) && e.idle() {
		if len(expired) == 0 && !e.hasRecord {
			s.removeLocked(e) // never stored, so no tombstone is needed
			return
		}
		s.c.metrics.offsetsExpired.Add(float64(len(expired)))
		s.tombstoneGroupLocked(e, now, out)
		return
	}
	if len(expired) == 0 {
		return
	}
	s.c.metrics.offsetsExpired.Add(float64(len(expired)))
	b := s.batchWithCapacityLocked(len(expired) * (offsetRecordBytes + len(e.id)))
	for _, at := range expired {
		s.queueChangeLocked(b, now, offsetChange{e: e, key: at, deleted: true})
	}
}

// expiredOffsetsLocked returns the offsets of e whose retention has passed (KIP-211, KIP-496). Retention counts from
// when the group became empty, or from the commit if the group never had members. In a group with members, offsets
// expire only if the group is stable and known not to subscribe to their topic.
func (s *shard) expiredOffsetsLocked(e *groupEntry, now time.Time) []offsetKey {
	var since int64 // Unix ms; -1 means each offset's commit time
	subscribed := func(ids.TopicID) bool { return false }
	switch {
	case e.g.state == stateEmpty && e.g.protocolType != "":
		since = e.g.changedAt
	case e.g.state == stateEmpty:
		since = -1
	case e.g.state == stateStable && e.g.protocolType == consumerType:
		since = -1
		var err error
		if subscribed, err = s.subscriptionFilterLocked(e); err != nil {
			return nil
		}
	default:
		return nil
	}
	var expired []offsetKey
	ms, retention := now.UnixMilli(), s.c.opts.OffsetRetention.Milliseconds()
	for at, o := range e.offsets {
		until := o.expiresAt()
		if until < 0 {
			from := o.committedAt
			if since >= 0 {
				from = max(from, since)
			}
			until = from + retention
		}
		if ms >= until && !subscribed(s.topics.id(at)) {
			expired = append(expired, at)
		}
	}
	return expired
}

// purgeDeletedTenants deletes all groups of deleted tenants, even those with members.
func (s *shard) purgeDeletedTenants() {
	var out outbox
	s.mu.Lock()
	if s.state == shardReady {
		s.purgeDeletedTenantsLocked(&out)
	}
	s.mu.Unlock()
	out.send()
	s.flush()
}

// purgeDeletedTenantsLocked implements purgeDeletedTenants. It reads the metadata under the lock, because an earlier
// image might lack the tenant of a new group.
func (s *shard) purgeDeletedTenantsLocked(out *outbox) {
	img := s.c.opts.Image()
	var expired []*groupEntry
	for _, e := range s.groups {
		if tenantDeleted(img, e.key) {
			expired = append(expired, e)
		}
	}
	now := s.c.now()
	for _, e := range expired {
		if !e.hasRecord && e.pendingChanges == 0 && len(e.offsets) == 0 {
			e.g.abort(ErrNotCoordinator, &out.fx)
			s.removeLocked(e)
			continue
		}
		s.tombstoneGroupLocked(e, now, out)
	}
	if len(expired) > 0 {
		s.resetTimerLocked()
		s.c.logger.Info("removed groups of deleted tenants", zap.Int32("shard", s.index), zap.Int("groups", len(expired)))
	}
}

// tenantDeleted reports whether k's tenant has been deleted. Being absent from img is not enough, because a previous
// leader with newer metadata may have written the group. img must also include a tenant deletion made after the
// tenant was created.
func tenantDeleted(img *cluster.Image, k Key) bool {
	return !img.HasTenant(k.Tenant, k.Incarnation) && k.Incarnation < img.LastTenantDeletion()
}

// purgeDeletedTopics deletes the committed offsets of deleted topics.
func (s *shard) purgeDeletedTopics() {
	s.mu.Lock()
	if s.state == shardReady {
		s.purgeDeletedTopicsLocked()
	}
	s.mu.Unlock()
	s.flush()
}

// purgeDeletedTopicsLocked implements purgeDeletedTopics. It reads the metadata under the lock, because an earlier
// image might lack the topic of a new offset.
func (s *shard) purgeDeletedTopicsLocked() {
	img := s.c.opts.Image()
	deleted := make([]bool, len(s.topics.list))
	found := false
	for i, id := range s.topics.list {
		if s.topics.counts[i] > 0 && img.TopicByID(id) == nil {
			deleted[i], found = true, true
		}
	}
	if !found {
		return
	}
	now := s.c.now()
	var expired []offsetKey
	for _, e := range s.groups {
		expired = expired[:0]
		for at := range e.offsets {
			if deleted[at.topic()] {
				expired = append(expired, at)
			}
		}
		if len(expired) == 0 {
			continue
		}
		b := s.batchWithCapacityLocked(len(expired) * (offsetRecordBytes + len(e.id)))
		for _, at := range expired {
			s.queueChangeLocked(b, now, offsetChange{e: e, key: at, deleted: true})
		}
	}
}
