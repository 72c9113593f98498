package tier

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// repair rebuilds the manifest for the offsets up to end, from the intact entries of m, unlisted objects and local
// records. It returns an error for the first offset that none of them has.
func (p *pass) repair(ctx context.Context, m manifest, listing listing, end ids.Offset, damage error) error {
	// In a wrong or unmounted store, everything seems to be missing.
	if err := p.bucket.confirm(ctx); err != nil {
		return err
	}
	if end > p.tier.End && p.log.OthersMayHaveHead() {
		return damage // that replica takes over, and uploads the records
	}
	t := p.tier
	existing, err := p.bucket.survey(ctx, p.bucket.tags, t, m, listing, end)
	if err != nil {
		return err
	}
	if len(existing.entries) == 0 && t.Start == t.End && end > t.End {
		// Nothing was uploaded. The log has lost its oldest records by itself, and has reported that.
		return p.s.AdvanceStart(ctx, p.log, end)
	}
	r := repairer{pass: p, listed: m, listing: listing, epochs: existing.epochs, next: t.Start}
	for _, e := range existing.entries {
		if err := r.fill(ctx, e.Offset); err != nil {
			return err
		}
		r.add(e)
	}
	if err := r.fill(ctx, end); err != nil {
		return err
	}
	unchanged := slices.Equal(r.chain, m.from(t.Start)) && end == t.End && int64(len(m)) == t.Objects
	if unchanged {
		return damage
	}
	err = p.publish(ctx, r.chain, r.uploaded, func(next *metadata.Tier) {
		for _, e := range r.chain.from(next.End) {
			for _, start := range r.epochs[e.objectID] {
				if start.Offset < e.End {
					next.Epochs = withEpoch(next.Epochs, start.Epoch, start.Offset)
				}
			}
		}
		next.End = max(next.End, end)
	})
	if err != nil {
		return err
	}
	p.s.metrics.repairs.Inc()
	p.s.opts.Logger.Warn("rebuilt the manifest of a tiered shard", append(p.s.shardFields(p.bucket.shard, damage),
		zap.Int("objects", len(r.chain)), zap.Int("uploaded_again", len(r.uploaded)))...)
	p.w.requestAudit()
	return p.firstDamage(r.chain, listing, end)
}

// survey describes the existing objects that hold a shard's records.
type survey struct {
	entries manifest                           // it may have gaps
	epochs  map[objectID][]metadata.EpochStart // of the entries that were not listed
}

// survey chooses an existing object for each offset from the log start offset up to end, as far as there is one. listed
// is t's manifest, or nil if that cannot be read. It changes nothing.
func (b bucket) survey(
	ctx context.Context, tags ownerTags, t *metadata.Tier, listed manifest, listing listing, end ids.Offset,
) (survey, error) {
	s := survey{epochs: map[objectID][]metadata.EpochStart{}}
	var candidates []entry
	var mu sync.Mutex
	err := inParallel(ctx, unlisted(tags, t, listed, listing), func(ctx context.Context, name string) error {
		id, suffix, ok := parseName(name)
		limit := min(end, historyEnd(t, tags.takeoverOf(id), id.Offset))
		if !ok || suffix != recordsSuffix || listing[name].corrupt || id.Offset >= limit {
			return nil
		}
		x, err := b.readUnlisted(ctx, id, listing[name].bytes)
		if isDamage(err) {
			return nil
		} else if err != nil {
			return err
		}
		e := x.entry(id)
		if e.End = min(e.End, limit); sharesEpochs(t, x, e.End) {
			mu.Lock()
			defer mu.Unlock()
			candidates, s.epochs[id] = append(candidates, e), x.epochs
		}
		return nil
	})
	if err != nil {
		return survey{}, err
	}
	slices.SortFunc(candidates, compareBases)
	next := t.Start
	for _, p := range listed.parts(Range{t.Start, end}) {
		// A listed object is known to have the shard's records, so no other one ever replaces it while it is intact.
		if b.checkListed(&p.entry, listing) == nil {
			s.entries = append(append(s.entries, cover(tags, candidates, next, p.base)...), p.entry)
			next = p.End
		}
	}
	s.entries = append(s.entries, cover(tags, candidates, next, end)...)
	return s, nil
}

// historyEnd returns the offset up to which an object that begins at base, and was written under the given takeover
// number, has the records of t's history.
func historyEnd(t *metadata.Tier, takeover uint32, base ids.Offset) ids.Offset {
	const unlimited = ids.Offset(1<<63 - 1)
	i := slices.IndexFunc(t.Takeovers, func(s metadata.TakeoverStart) bool { return s.Takeover == takeover })
	switch {
	case i >= 0 && i+1 < len(t.Takeovers):
		return t.Takeovers[i+1].Offset // the history that was given up continued from there
	case i >= 0:
		return unlimited
	case base >= t.End:
		// These offsets are needed only if the log has trimmed them, so the metadata is older than the log.
		return unlimited
	default:
		return 0
	}
}

// sharesEpochs reports whether an unlisted object has the shard's records up to end. Any leader uploads only committed
// records, but those beyond the Tier's end could since have been lost with all replicas, and their offsets used again.
func sharesEpochs(t *metadata.Tier, x *index, end ids.Offset) bool {
	last := min(end, t.End) - 1
	if last < max(x.base(), t.Start) {
		return true // the metadata knows nothing about these offsets
	}
	own := metadata.Tier{Epochs: x.epochs}
	return own.EpochAt(last) == t.EpochAt(last)
}

// cover returns entries for as many of the offsets from next to end as the candidates have. They are sorted by base offset.
func cover(tags ownerTags, candidates []entry, next, end ids.Offset) (chosen manifest) {
	// If two histories have objects for offsets that the metadata does not know, the later one has replaced the other.
	compare := func(a, b *entry) int {
		return cmp.Or(cmp.Compare(tags.takeoverOf(a.objectID), tags.takeoverOf(b.objectID)),
			cmp.Compare(a.Epoch, b.Epoch), cmp.Compare(a.End, b.End))
	}
	var open []entry // the candidates that have the offset next
	for next < end {
		for ; len(candidates) > 0 && candidates[0].Offset <= next; candidates = candidates[1:] {
			open = append(open, candidates[0])
		}
		open = slices.DeleteFunc(open, func(e entry) bool { return e.End <= next })
		switch {
		case len(open) > 0:
			best := slices.MaxFunc(open, func(a, b entry) int { return compare(&a, &b) })
			best.End = min(best.End, end)
			chosen, next = append(chosen, best), best.End
		case len(candidates) > 0:
			next = candidates[0].Offset
		default:
			return chosen
		}
	}
	return chosen
}

// repairer builds the manifest of one repair.
type repairer struct {
	*pass
	listed  manifest // nil if it cannot be read
	listing listing
	epochs  map[objectID][]metadata.EpochStart

	chain    manifest
	uploaded manifest
	next     ids.Offset // the offsets below it are done
}

func (r *repairer) add(e entry) {
	if e.End > r.next {
		r.chain, r.next = append(r.chain, e), e.End
	}
}

func (r *repairer) addUploaded(e entry) {
	r.add(e)
	r.uploaded = append(r.uploaded, e)
	r.listing[e.name()] = listedObject{bytes: e.Bytes}
}

// fill deals with the offsets up to end, which no existing object has.
func (r *repairer) fill(ctx context.Context, end ids.Offset) error {
	localStart := r.log.Bounds().LocalStart
	for r.next < end {
		switch lost := r.listed.from(r.next); {
		case r.next >= localStart:
			added, _, err := r.uploadRange(ctx, r.next, end)
			if err != nil {
				return err
			}
			for _, e := range added {
				r.addUploaded(e)
			}
		case len(lost) > 0 && lost[0].Offset <= r.next:
			// The entry stays, so that errors name the object, and an operator can put it back.
			e := lost[0]
			e.End = min(e.End, end, localStart)
			r.add(e)
		case len(lost) > 0:
			r.next = min(end, localStart, lost[0].Offset)
		case r.next < r.tier.End:
			r.next = min(end, localStart, r.tier.End)
		default:
			if err := r.addGap(ctx, Range{r.next, min(end, localStart)}); err != nil {
				return err
			}
		}
	}
	return nil
}

// addGap uploads an object without records, for offsets that were never uploaded and that no replica has. The log has
// reported that loss, or felix log repair has. In a topic that is not tiered, readers would continue after them too.
func (r *repairer) addGap(ctx context.Context, gap Range) error {
	// A consumer would take a lower epoch than the previous record's for a truncation.
	epoch := r.tier.EpochAt(gap.Start - 1)
	if n := len(r.chain); n > 0 {
		epoch = max(epoch, (&metadata.Tier{Epochs: r.epochs[r.chain[n-1].objectID]}).EpochAt(gap.Start-1))
	}
	e, err := r.uploadGap(ctx, gap, epoch, r.now.UnixMilli())
	if err != nil {
		return err
	}
	r.s.opts.Logger.Error("records were lost before they were uploaded; readers continue after them",
		r.s.shardFields(r.bucket.shard, gapError(gap.Start, gap.End))...)
	r.addUploaded(e)
	return nil
}

// readManifest returns t's manifest. The owner of the store deletes the manifests of a copy, so a copy rebuilds them in
// memory from the objects that remain.
func (s *Service) readManifest(ctx context.Context, b bucket, t *metadata.Tier) (manifest, error) {
	m, err := b.readManifest(ctx, t)
	if !isDamage(err) || !s.isCopy() {
		return m, err
	}
	listing, err := b.list(ctx)
	if err != nil {
		return nil, err
	}
	existing, err := b.survey(ctx, tagsOf(s.opts.Metadata.Image().Tiering()), t, nil, listing, t.End)
	return existing.entries, err
}
