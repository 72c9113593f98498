package groups

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// expireLoop calls ExpireOnce periodically until the coordinator closes.
func (c *Coordinator) expireLoop(ctx context.Context) {
	t := time.NewTicker(c.opts.ExpiryInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
			c.ExpireOnce()
		}
	}
}

// ExpireOnce deletes expired offsets, offsets of deleted topics, groups of deleted tenants, and groups with no
// members or offsets.
func (c *Coordinator) ExpireOnce() {
	const chunkSize = 256 // groups checked before releasing the lock, so that requests can proceed
	for p := range int32(metadata.GroupsPartitions) {
		var all []*groupEntry
		// A shard that is not loaded is skipped until the next pass.
		_ = c.visit(p, func(s *shard) {
			s.purgeDeletedTenantsLocked()
			s.purgeDeletedTopicsLocked()
			s.expireTxnProducersLocked()
			all = slices.Collect(maps.Values(s.groups))
		})
		slices.SortFunc(all, compareGroups)
		for chunk := range slices.Chunk(all, chunkSize) {
			_ = c.visit(p, func(s *shard) {
				for _, e := range chunk {
					s.expireGroupLocked(e)
				}
			})
		}
	}
}

// compareGroups orders groups, so that the records written for them do not depend on map order.
func compareGroups(a, b *groupEntry) int { return strings.Compare(a.id, b.id) }

// expireGroupLocked deletes a group's expired offsets, and the group itself if nothing remains. It skips a group with
// pending offset writes.
func (s *shard) expireGroupLocked(e *groupEntry) {
	if e.removed || s.hasPendingLocked(e) || s.txns.offsets[e.key] != nil {
		return
	}
	if e.share != nil {
		s.expireShareLocked(e)
		return
	}
	expired := s.expiredOffsetsLocked(e, s.tx.Now())
	s.c.metrics.offsetsExpired.Add(float64(len(expired)))
	if len(expired) == len(e.offsets) && e.idle() {
		s.deleteGroupLocked(e)
		return
	}
	s.tx.Split()
	s.queueTombstonesLocked(e, expired)
}

// expiredOffsetsLocked returns the offsets of e whose retention has passed (KIP-211, KIP-496). Retention counts from
// when the group became empty, or from the commit if the group never had members. In a group with members, offsets
// expire only if the group is stable and known not to subscribe to their topic.
func (s *shard) expiredOffsetsLocked(e *groupEntry, now time.Time) []offsetKey {
	var since int64 // Unix ms; -1 means each offset's commit time
	subscribed := func(ids.TopicID) bool { return false }
	switch g := e.offsetGroup(); {
	case e.empty() && g != nil:
		_, since = g.lastChange()
	case e.empty() && e.g.protocolType != "":
		since = e.g.changedAt
	case e.empty():
		since = -1
	case g != nil, e.g.state == stateStable && e.g.protocolType == consumerType:
		since = -1
		var err error
		if subscribed, err = s.subscriptionFilterLocked(e); err != nil {
			return nil
		}
	default:
		return nil
	}
	var expired []offsetKey
	// Neither a wrong clock nor a wrong setting on this node may delete offsets early.
	ms := min(now.UnixMilli(), s.c.opts.ClusterNow().UnixMilli())
	img := s.c.opts.Image()
	retention := max(s.c.opts.OffsetRetention.Milliseconds(), img.Settings().OffsetRetentionMs)
	shelf := img.ShelfTime()
	for at, o := range e.offsets {
		from, limit := o.committedAt, retention
		if until := o.expiresAt(); until >= 0 {
			limit = until - from // the commit has asked for its own retention
		} else {
			if since >= 0 {
				from = max(from, since)
			}
			if o.copied {
				detached, expires := copiedSince(img.TopicByID(s.topics.id(at)))
				if !expires {
					continue
				}
				from = max(from, detached)
			}
		}
		if shelf.AgeMs(from, ms) >= limit && !subscribed(s.topics.id(at)) {
			expired = append(expired, at)
		}
	}
	return expired
}

// purgeDeletedTenantsLocked deletes all groups of deleted tenants, even those with members. It reads the metadata
// under the lock, because an earlier image might lack the tenant of a new group.
func (s *shard) purgeDeletedTenantsLocked() {
	img := s.c.opts.Image()
	var expired []*groupEntry
	for _, e := range s.groups {
		if img.TenantDeleted(e.key.Tenant, e.key.Incarnation) {
			expired = append(expired, e)
		}
	}
	slices.SortFunc(expired, compareGroups)
	for _, e := range expired {
		s.deleteGroupLocked(e)
	}
	if len(expired) > 0 {
		s.c.logger.Info("removed groups of deleted tenants", zap.Int32("shard", s.index), zap.Int("groups", len(expired)))
	}
}

// purgeDeletedTopicsLocked deletes the committed offsets of topics whose deletion the metadata records. A topic that is
// merely absent may be newer than this node's metadata, so its offsets are left to expire.
func (s *shard) purgeDeletedTopicsLocked() {
	img := s.c.opts.Image()
	deleted := make([]bool, len(s.topics.list))
	found := false
	for i, id := range s.topics.list {
		if s.topics.counts[i] > 0 && img.TopicByID(id) == nil && img.WasDeleted(id) {
			deleted[i], found = true, true
		}
	}
	if !found {
		return
	}
	var expired []offsetKey
	for _, e := range slices.SortedFunc(maps.Values(s.groups), compareGroups) {
		expired = expired[:0]
		for at := range e.offsets {
			if deleted[at.topic()] {
				expired = append(expired, at)
			}
		}
		// A group that has nothing left would otherwise count against its user's limits until the next expiry pass.
		allExpired := len(expired) > 0 && len(expired) == len(e.offsets)
		if allExpired && e.idle() && !s.hasPendingLocked(e) && s.txns.offsets[e.key] == nil {
			s.deleteGroupLocked(e)
			continue
		}
		s.tx.Split()
		s.queueTombstonesLocked(e, expired)
	}
}
