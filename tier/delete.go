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

// isBusy reports whether retention should wait, so that the deletion of many objects does not overflow the queue.
func (q *deletionQueue) isBusy() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.objects > maxQueuedDeletions/2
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
	position string    // in the listing of the current pass
	secondAt time.Time // when the second pass may begin; zero during the first
	retryAt  time.Time
	err      error // of the last step
}

// purgeDeleted deletes the objects of deleted topics, and of those whose tiering was switched off, until ctx is done.
// The topics take turns with one page of their listings, so that neither a large nor a failing one delays the others.
func (s *Service) purgeDeleted(ctx context.Context) {
	states := map[metadata.TierDeletion]*purgeState{}
	await.Every(ctx, tickInterval, func() {
		for ctx.Err() == nil && s.purgeRound(ctx, states) {
		}
	})
}

// purgeRound gives each deletion that is due one turn, and reports whether any has further pages.
func (s *Service) purgeRound(ctx context.Context, states map[metadata.TierDeletion]*purgeState) (more bool) {
	img := s.opts.Metadata.Image()
	pending, isPurger := map[metadata.TierDeletion]bool{}, len(img.Tiering().Deletions) > 0 && s.isPurger(img)
	var firstErr error
	for _, d := range img.Tiering().Deletions {
		if pending[d] = true; states[d] == nil {
			states[d] = &purgeState{after: img.Tiering().Claim.Count}
		}
		st, now := states[d], time.Now()
		if !isPurger || !s.owner.hasClaimAfter(st.after) {
			continue
		}
		if !now.Before(st.retryAt) && !now.Before(st.secondAt) {
			st.err = s.purgePage(ctx, d, st)
			more = more || st.err == nil && st.position != ""
			if st.err != nil && ctx.Err() == nil {
				st.retryAt = time.Now().Add(storeRetryInterval)
				s.metrics.errors.WithLabelValues(string(OpDelete)).Inc()
				s.warnings.Warn("cannot delete the objects of a topic", zap.Error(st.err))
			}
		}
		// A round over many topics is slow while the store is down, so the status does not wait for its end.
		if firstErr == nil && st.err != nil {
			firstErr = st.err
			s.store.setPurgeError(firstErr)
		}
	}
	maps.DeleteFunc(states, func(d metadata.TierDeletion, _ *purgeState) bool { return !pending[d] })
	s.store.setPurgeError(firstErr)
	return more
}

// isPurger reports whether this node is the first live one with the cluster's store. Two purgers would do no harm.
func (s *Service) isPurger(img *metadata.Image) bool {
	id, err := s.store.current()
	first := slices.IndexFunc(img.Nodes(), func(n metadata.Node) bool {
		return n.Live && img.Tiering().Nodes[n.Broker].ID == id
	})
	return err == nil && first >= 0 && img.Nodes()[first].Broker == s.opts.Self
}

// purgePage deletes the next page of a topic's objects up to d's generation. Later ones belong to tiering that was
// switched on again.
func (s *Service) purgePage(ctx context.Context, d metadata.TierDeletion, st *purgeState) error {
	b, err := s.own(bucket{store: s.opts.Store, dir: s.layout().topicDir(d.Topic)}, st.after)
	if err != nil {
		return err
	}
	objects, more, err := b.listPage(ctx, st.position)
	if err != nil {
		return err
	}
	t := s.opts.Metadata.Image().TopicByID(d.Topic)
	uploading := t != nil && t.Tiered() // a temporary file may then belong to an upload of the new generation
	var names []string
	for _, o := range objects {
		id, _, ok := parseName(o.Name)
		// Another restore of the same backup uses the same directory, with other tags.
		deleted := ok && b.tags.has(id) && id.Generation <= d.Generation
		if deleted || isTemporary(o.Name) && !uploading {
			names = append(names, o.Name)
		}
	}
	if err := b.delete(ctx, names); err != nil {
		return err
	}
	s.metrics.deletedObjects.Add(float64(len(names)))
	if more {
		st.position = objects[len(objects)-1].Name
		return nil
	}
	// A directory that is not mounted looks empty, and the objects would then be forgotten.
	if err := b.confirm(ctx); err != nil {
		return err
	}
	if st.position = ""; st.secondAt.IsZero() {
		st.secondAt = time.Now().Add(purgeGrace)
		return nil
	}
	res, err := s.opts.Metadata.Propose(ctx, metadata.FinishTierDeletion{TierDeletion: d})
	return cmp.Or(err, res.Err)
}
