package tier

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// minOrphanAge is the age at which an audit deletes an unlisted object with records. Until then, a mistaken takeover can
// be undone.
const minOrphanAge = 7 * 24 * time.Hour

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
	if p.tier.Version == 0 {
		if err := p.commitFirstTier(ctx, listing); err != nil {
			return err
		}
	}
	m, damage := p.bucket.readManifest(ctx, p.tier) // not from the cache, which would hide its loss
	if damage != nil && !isDamage(damage) {
		return damage
	}
	for id := range p.w.knownCorrupt() {
		name := id.name(recordsSuffix)
		// A lost manifest is first rebuilt with these objects too, because most of their records can still be read.
		if object, ok := listing[name]; ok && damage == nil {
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
	if damage = cmp.Or(damage, p.firstDamage(m, listing, end)); damage != nil {
		return p.repair(ctx, m, listing, end, damage)
	}
	p.w.rememberOldest(p.tier.Manifest, m)
	return p.sweep(ctx, m, listing)
}

// commitFirstTier fixes the offset at which the uploads begin. If objects of this generation exist already, the metadata
// has lost their commits, and the log has been trimmed since. The Tier then begins with them, so that a repair lists them.
func (p *pass) commitFirstTier(ctx context.Context, listing listing) error {
	first := p.tier.First
	for name := range listing {
		id, suffix, ok := parseName(name)
		if ok && suffix == recordsSuffix && p.bucket.tags.has(id) && id.Generation == p.tier.Generation {
			first = min(first, id.Offset)
		}
	}
	return p.s.commit(ctx, p.log, "", func(next *metadata.Tier) error {
		// DeleteRecords may have committed a Tier meanwhile, and then the objects below its start are not wanted.
		if next.Version == 1 && first < p.tier.First {
			next.First, next.Start, next.End = first, first, first
		}
		return nil
	})
}

// firstDamage returns an error for the first offset up to end that no existing object of m has.
func (p *pass) firstDamage(m manifest, listing listing, end ids.Offset) error {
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
func unlisted(tags ownerTags, t *metadata.Tier, m manifest, listing listing) (names []string) {
	listed := map[string]bool{t.Manifest: true}
	for _, name := range m.names() {
		listed[name] = true
	}
	for name := range listing {
		id, suffix, ok := parseName(name)
		ours := ok && tags.has(id) && id.Generation == t.Generation
		// Objects below First belong to a Tier that the metadata has lost, and may be the only copy of their records.
		predatesTier := suffix == recordsSuffix && id.Offset < t.First
		if (ours && !predatesTier || isTemporary(name)) && !listed[name] {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// sweep deletes the objects that failed uploads, replaced leaders, interrupted deletions and takeovers have left.
func (p *pass) sweep(ctx context.Context, m manifest, listing listing) error {
	names := slices.DeleteFunc(unlisted(p.bucket.tags, p.tier, m, listing), func(name string) bool {
		id, suffix, ok := parseName(name)
		unexpiredRecords := ok && suffix == recordsSuffix && id.Offset >= p.tier.Start
		return unexpiredRecords && p.now.Sub(id.created()) < minOrphanAge
	})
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
	// That holds only for this history. A claim after the commit shows that no other one can own the store.
	b := p.bucket
	b.after = p.s.latestClaim()
	p.s.passes.Release(1) // the other shards must not wait for this
	err = p.s.owner.awaitClaimAfter(ctx, b.after)
	_ = p.s.passes.Acquire(context.WithoutCancel(ctx), 1) // cannot fail
	if err != nil {
		return err
	}
	if err := b.delete(ctx, names); err != nil {
		return err
	}
	p.s.metrics.orphans.Add(float64(len(names)))
	return nil
}
