package tier

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

const (
	// maxQueuedDeletions limits the objects that wait for a claim. Audits delete the others.
	maxQueuedDeletions = 20_000
	// purgeGrace is the time between the two passes over a deleted topic. The second removes the uploads that were in
	// flight during the first.
	purgeGrace = time.Minute
)

// deletionQueue holds the objects that the metadata has stopped listing, until the next claim is in the store.
type deletionQueue struct {
	s *Service

	mu      sync.Mutex
	batches []deletionBatch // oldest first
	objects int
}

type deletionBatch struct {
	bucket ownedBucket
	names  []string
}

// add schedules the deletion of objects. Call it after the commit that has stopped listing them.
func (q *deletionQueue) add(b ownedBucket, names []string) {
	b.after = q.s.latestClaim()
	q.mu.Lock()
	fits := q.objects+len(names) <= maxQueuedDeletions
	if fits {
		q.batches, q.objects = append(q.batches, deletionBatch{b, names}), q.objects+len(names)
	}
	q.mu.Unlock()
	if !fits {
		q.s.requestAudit(b.shard)
	}
}

// takeReady removes the batches whose claim is in the store.
func (q *deletionQueue) takeReady() []deletionBatch {
	q.mu.Lock()
	defer q.mu.Unlock()
	n := 0
	for ; n < len(q.batches) && q.s.owner.hasClaimAfter(q.batches[n].bucket.after); n++ {
		q.objects -= len(q.batches[n].names)
	}
	ready := q.batches[:n]
	q.batches = slices.Clone(q.batches[n:])
	return ready
}

func (q *deletionQueue) run(ctx context.Context) {
	await.Every(ctx, tickInterval, func() {
		_ = inParallel(ctx, q.takeReady(), func(ctx context.Context, batch deletionBatch) error {
			if err := batch.bucket.delete(ctx, batch.names); err != nil {
				q.s.requestAudit(batch.bucket.shard) // it tries again, and reports a failure
				return nil                           //nolint:nilerr // the other shards continue
			}
			for _, name := range batch.names {
				if strings.HasSuffix(name, recordsSuffix) {
					q.s.metrics.deletedObjects.Inc()
				}
			}
			return nil
		})
	})
}

// purgeState is the progress of a metadata.TierDeletion.
type purgeState struct {
	after    uint64    // the latest claim when the deletion was first seen
	purgedAt time.Time // of the first pass
}

// purgeDeleted deletes the objects of deleted topics, and of those whose tiering was switched off, until ctx is done.
func (s *Service) purgeDeleted(ctx context.Context) {
	states := map[metadata.TierDeletion]*purgeState{}
	await.Every(ctx, tickInterval, func() {
		img := s.opts.Metadata.Image()
		var err error
		for _, d := range img.Tiering().Deletions {
			if states[d] == nil {
				states[d] = &purgeState{after: img.Tiering().Claim.Count}
			}
			if err == nil && s.isPurger(img) && s.owner.hasClaimAfter(states[d].after) {
				err = s.purgeIfDue(ctx, d, states[d])
			}
		}
		maps.DeleteFunc(states, func(d metadata.TierDeletion, _ *purgeState) bool {
			return !slices.Contains(img.Tiering().Deletions, d)
		})
		s.store.mu.Lock()
		s.store.purgeErr = err
		s.store.mu.Unlock()
		if err != nil && ctx.Err() == nil {
			s.metrics.errors.WithLabelValues(string(OpDelete)).Inc()
			s.warnings.Warn("cannot delete the objects of a topic", zap.Error(err))
			_ = await.Sleep(ctx, storeRetryInterval)
		}
	})
}

// isPurger reports whether this node is the first live one with the cluster's store. Two purgers would do no harm.
func (s *Service) isPurger(img *metadata.Image) bool {
	id, err := s.store.current()
	first := slices.IndexFunc(img.Nodes(), func(n metadata.Node) bool {
		return n.Live && img.Tiering().Nodes[n.Broker].ID == id
	})
	return err == nil && first >= 0 && img.Nodes()[first].Broker == s.opts.Self
}

func (s *Service) purgeIfDue(ctx context.Context, d metadata.TierDeletion, state *purgeState) error {
	purged := !state.purgedAt.IsZero()
	if purged && time.Since(state.purgedAt) < purgeGrace {
		return nil
	}
	b, err := s.own(bucket{store: s.opts.Store, dir: s.layout().topicDir(d.Topic)}, state.after)
	if err != nil {
		return err
	}
	if err := s.purge(ctx, b, d.Topic, d.Generation); err != nil {
		return err
	}
	if !purged {
		state.purgedAt = time.Now()
		return nil
	}
	// A directory that is not mounted looks empty, and the objects would then be forgotten.
	if err := b.confirm(ctx); err != nil {
		return err
	}
	res, err := s.opts.Metadata.Propose(ctx, metadata.FinishTierDeletion{TierDeletion: d})
	return cmp.Or(err, res.Err)
}

// purge deletes a topic's objects up to the given generation. Later ones belong to tiering that was switched on again.
func (s *Service) purge(ctx context.Context, b ownedBucket, topic ids.TopicID, generation uint64) error {
	found, err := b.list(ctx)
	if err != nil {
		return err
	}
	t := s.opts.Metadata.Image().TopicByID(topic)
	uploading := t != nil && t.Tiered()
	var names []string
	for name := range found {
		id, _, ok := parseName(name)
		deleted := ok && b.tags.has(id) && id.Generation <= generation
		if deleted || isTemporary(name) && !uploading {
			names = append(names, name)
		}
	}
	if err := b.delete(ctx, names); err != nil {
		return err
	}
	s.metrics.deletedObjects.Add(float64(len(names)))
	return nil
}
