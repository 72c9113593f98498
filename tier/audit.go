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

// runAudit compares the manifest with the store. If everything is there, it deletes the objects that the manifest does
// not list. Otherwise it repairs the manifest as far as possible, and deletes nothing.
func (p *pass) runAudit(ctx context.Context) error {
	p.w.beginAudit()
	if p.storeErr != nil {
		return p.storeErr
	}
	listing, err := p.bucket.list(ctx)
	if err != nil {
		return err
	}
	m, damage := p.bucket.readManifest(ctx, p.tier) // not from the cache, which would hide its loss
	if damage != nil && !isDamage(damage) {
		return damage
	}
	for id := range p.w.knownCorrupt() {
		name := id.name(recordsSuffix)
		if object, ok := listing[name]; ok {
			object.corrupt = true // it is replaced if its records are still local
			listing[name] = object
		}
	}
	// DeleteRecords may have raised both offsets meanwhile. It raises the Tier's first, so that is loaded last.
	localStart := p.log.Bounds().LocalStart
	if now := p.log.Tier(); now != nil && now.Manifest == p.tier.Manifest && now.Generation == p.tier.Generation {
		p.tier = now
	}
	end := max(p.tier.End, localStart)
	if damage = cmp.Or(damage, p.findDamage(m, listing, end)); damage != nil {
		return p.repair(ctx, m, listing, end, damage)
	}
	p.w.rememberOldest(p.tier.Manifest, m)
	return p.sweep(ctx, m, listing)
}

// findDamage returns an error for the first offset up to end that no existing object of m has.
func (p *pass) findDamage(m manifest, listing listing, end ids.Offset) error {
	for _, e := range m.from(p.tier.Start) {
		if err := p.bucket.checkListed(&e, listing); err != nil {
			return e.withOffsets(err)
		}
	}
	if base, end := m.firstGap(p.tier.Start, end); base < end {
		return gapError(base, end)
	}
	return nil
}

func (b bucket) checkListed(e *entry, listing listing) error {
	switch object, ok := listing[e.name()]; {
	case !ok:
		return objectError("find", b.dir+e.name(), errMissing)
	case object.corrupt || object.bytes != e.Bytes:
		return b.corrupt(e.name())
	}
	return nil
}

// unlisted returns the objects of t's generation that neither t nor its manifest m refers to.
func unlisted(storeID string, t *metadata.Tier, m manifest, listing listing) (names []string) {
	listed := map[string]bool{t.Manifest: true}
	for _, name := range m.names() {
		listed[name] = true
	}
	for name := range listing {
		id, suffix, ok := parseName(name)
		ours := ok && id.Owner == ownerOf(storeID) && id.Generation == t.Generation
		// Objects below First belong to a Tier that the metadata has lost, and may be the only copy of their records.
		predatesTier := suffix == recordsSuffix && id.Offset < t.First
		if (ours && !predatesTier || isTemporary(name)) && !listed[name] {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// sweep deletes the objects that failed uploads, replaced leaders and interrupted deletions have left.
func (p *pass) sweep(ctx context.Context, m manifest, listing listing) error {
	names := unlisted(p.storeID, p.tier, m, listing)
	if len(names) == 0 {
		return nil
	}
	// This commit follows the listing. It proves that no later leader had uploaded anything by then, and it makes every
	// update that is still in flight fail. No manifest can therefore come to list these objects.
	err := p.s.commit(ctx, p.log, "", func(next *metadata.Tier) error {
		if next.Manifest != p.tier.Manifest {
			return errManifestChanged
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := p.bucket.delete(ctx, names); err != nil {
		return err
	}
	p.s.metrics.orphans.Add(float64(len(names)))
	return nil
}

// repair rebuilds the manifest for the offsets up to end, from the intact entries of m, unlisted objects and local
// records. It returns an error for the first offset that none of them has.
func (p *pass) repair(ctx context.Context, m manifest, listing listing, end ids.Offset, damage error) error {
	// In a wrong or unmounted store, everything seems to be missing.
	if err := p.s.store.confirm(ctx, p.storeID); err != nil {
		return err
	}
	if end > p.tier.End && p.log.OthersMayHaveHead() {
		return damage // that replica takes over, and uploads the records
	}
	r := repairer{pass: p, listed: m, listing: listing, end: end}
	if err := r.findCandidates(ctx); err != nil {
		return err
	}
	t := p.tier
	if len(r.candidates) == 0 && t.Start == t.End && end > t.End {
		// Nothing was uploaded. The log has lost its oldest records by itself, and has reported that.
		return p.s.AdvanceStart(ctx, p.log, end)
	}
	if err := r.buildChain(ctx); err != nil {
		return err
	}
	unchanged := slices.Equal(r.chain, m.from(t.Start)) && end == t.End && int64(len(m)) == t.Objects
	if unchanged {
		return damage
	}
	err := p.publish(ctx, r.chain, r.uploaded, func(next *metadata.Tier) {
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
	return p.findDamage(r.chain, listing, end)
}

// repairer holds the state of one repair.
type repairer struct {
	*pass
	listed  manifest // nil if it cannot be read
	listing listing
	end     ids.Offset

	candidates []entry // the objects that exist, sorted by base offset
	epochs     map[objectID][]metadata.EpochStart
	chain      manifest
	uploaded   manifest
}

// findCandidates reads the index of each unlisted object.
func (r *repairer) findCandidates(ctx context.Context) error {
	for _, e := range r.listed {
		if r.bucket.checkListed(&e, r.listing) == nil {
			r.candidates = append(r.candidates, e)
		}
	}
	r.epochs = map[objectID][]metadata.EpochStart{}
	var mu sync.Mutex
	err := inParallel(ctx, unlisted(r.storeID, r.tier, r.listed, r.listing), func(ctx context.Context, name string) error {
		id, suffix, _ := parseName(name)
		if suffix != recordsSuffix || isTemporary(name) || r.listing[name].corrupt {
			return nil
		}
		x, err := r.bucket.readUnlisted(ctx, id, r.listing[name].bytes)
		if isDamage(err) || err == nil && !r.sharesHistory(x) {
			return nil
		}
		if err == nil {
			mu.Lock()
			defer mu.Unlock()
			r.candidates, r.epochs[id] = append(r.candidates, x.entry(id)), x.epochs
		}
		return err
	})
	slices.SortFunc(r.candidates, compareBases)
	return err
}

// sharesHistory reports whether an unlisted object has the shard's records. Any leader uploads only committed records,
// but those beyond the Tier's end could since have been lost with all replicas, and their offsets used again.
func (r *repairer) sharesHistory(x *index) bool {
	last := min(x.end(), r.tier.End) - 1
	if last < max(x.base(), r.tier.Start) {
		return true // the metadata knows nothing about these offsets
	}
	own := metadata.Tier{Epochs: x.epochs}
	return own.EpochAt(last) == r.tier.EpochAt(last)
}

// buildChain chooses an object for each offset from the log start offset on.
func (r *repairer) buildChain(ctx context.Context) error {
	localStart, candidates := r.log.Bounds().LocalStart, r.candidates
	for next := r.tier.Start; next < r.end; {
		var best entry
		for ; len(candidates) > 0 && candidates[0].Offset <= next; candidates = candidates[1:] {
			if candidates[0].End > best.End {
				best = candidates[0]
			}
		}
		gapEnd := r.end
		if len(candidates) > 0 {
			gapEnd = min(gapEnd, candidates[0].Offset)
		}
		switch lost := r.listed.from(next); {
		case best.End > next:
			best.End = min(best.End, r.end)
			r.chain, next = append(r.chain, best), best.End
		case next >= localStart:
			added, _, err := r.uploadRange(ctx, next, gapEnd)
			if err != nil {
				return err
			}
			for _, e := range added {
				r.listing[e.name()] = listedObject{bytes: e.Bytes}
			}
			r.chain, r.uploaded = append(r.chain, added...), append(r.uploaded, added...)
			next = added[len(added)-1].End
		case len(lost) > 0 && lost[0].Offset <= next:
			// The entry stays, so that errors name the object, and an operator can put it back.
			e := lost[0]
			e.End = min(e.End, gapEnd, localStart)
			r.chain, next = append(r.chain, e), e.End
		case len(lost) > 0:
			next = min(gapEnd, localStart, lost[0].Offset)
		case next < r.tier.End:
			next = min(gapEnd, localStart, r.tier.End)
		default:
			end := min(gapEnd, localStart)
			if err := r.addGap(ctx, next, end); err != nil {
				return err
			}
			next = end
		}
	}
	return nil
}

// addGap uploads an object without records, for offsets that were never uploaded and that no replica has. The log has
// reported that loss, or felix log repair has. In a topic that is not tiered, readers would continue after them too.
func (r *repairer) addGap(ctx context.Context, from, to ids.Offset) error {
	// A consumer would take a lower epoch than the previous record's for a truncation.
	epoch := r.tier.EpochAt(from - 1)
	if n := len(r.chain); n > 0 {
		epoch = max(epoch, (&metadata.Tier{Epochs: r.epochs[r.chain[n-1].objectID]}).EpochAt(from-1))
	}
	id := r.newObjectID(from)
	object, x, err := encodeGap(r.bucket.shard, from, to, epoch, r.now.UnixMilli())
	if err != nil {
		return err
	}
	e := x.entry(id)
	if err := r.bucket.put(ctx, e.name(), object); err != nil {
		return err
	}
	r.s.opts.Logger.Error("records were lost before they were uploaded; readers continue after them",
		r.s.shardFields(r.bucket.shard, gapError(from, to))...)
	r.chain, r.uploaded = append(r.chain, e), append(r.uploaded, e)
	r.listing[e.name()] = listedObject{bytes: e.Bytes}
	return nil
}
