package tier

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

const (
	// minOrphanAge is the age at which an audit deletes an unlisted object with records. Until then, a mistaken takeover
	// can be undone.
	minOrphanAge = 7 * 24 * time.Hour
	// smallShardObjects is the size up to which every audit is a full one, because that takes one request to list.
	smallShardObjects = 900
)

// errAuditContinues is the result of each step of an audit but the last.
var errAuditContinues = errors.New("the audit continues")

// audit is the progress of one comparison of the manifest with the store. Each step handles one window, so uploads and
// deletions continue in between.
type audit struct {
	// full is false if the audit may skip the older objects. A new leader needs only the newest, where its predecessor
	// may have left an upload unfinished.
	full    bool
	started bool
	after   string // the position in the listing
	damage  error  // the first that no repair could fix
}

// runAudit compares the next window with the manifest. If everything is there, it deletes the objects that the manifest
// does not list. Otherwise it repairs the manifest as far as possible, and deletes nothing.
func (p *pass) runAudit(ctx context.Context) error {
	a := p.w.beginAudit()
	if p.storeErr != nil {
		return p.storeErr
	}
	if p.tier.Version == 0 {
		if err := p.commitFirstTier(ctx); err != nil {
			return err
		}
	}
	end := p.requiredEnd()
	m, err := p.s.storedManifest(ctx, p.bucket.bucket, p.tier) // not from the cache, which would hide its loss
	if err == nil && !a.started {
		err = p.startAudit(ctx, a, m)
	}
	if isDamage(err) {
		return p.endAudit(a, p.repair(ctx, Range{0, end}, err))
	} else if err != nil {
		return err
	}
	w, err := p.bucket.listWindow(ctx, a.after)
	if err != nil {
		return err
	}
	err = p.checkWindow(ctx, m, w, end)
	switch {
	case isDamage(err):
		err = p.repair(ctx, w.offsets, err)
	case err == nil && a.damage == nil: // an unlisted object may be needed once an operator has put others back
		err = p.sweep(ctx, w)
	}
	if !w.more || err != nil && !isDamage(err) {
		return p.endAudit(a, err)
	}
	a.after, a.damage = w.last, cmp.Or(a.damage, err)
	return errAuditContinues
}

// startAudit chooses the position at which a begins.
func (p *pass) startAudit(ctx context.Context, a *audit, m manifest) error {
	gap, err := m.firstGap(ctx, Range{p.tier.Start, p.tier.End})
	if err != nil {
		return err
	}
	a.started, a.full = true, a.full || p.tier.Objects <= smallShardObjects || !gap.isEmpty()
	if !a.full && len(m.head.entries) > 0 {
		a.after = cursorAt(m.head.entries[0].Offset)
	}
	return nil
}

// endAudit returns the result of a, whose last step has returned err. If that is a failure of the store, the step is
// repeated later.
func (p *pass) endAudit(a *audit, err error) error {
	if err != nil && !isDamage(err) {
		return err
	}
	p.w.endAudit(a)
	return cmp.Or(a.damage, err)
}

// requiredEnd returns the offset up to which the store must have the records. It is above the Tier's end if the log has
// been trimmed further than the metadata knows.
func (p *pass) requiredEnd() ids.Offset {
	// DeleteRecords may have raised both offsets meanwhile. It raises the Tier's first, so that is loaded last.
	localStart := p.log.Bounds().LocalStart
	if now := p.log.Tier(); now != nil && hasSameManifest(now, p.tier) {
		p.tier = now
	}
	return max(p.tier.End, localStart)
}

func hasSameManifest(a, b *metadata.Tier) bool {
	return a.Generation == b.Generation && a.Manifest == b.Manifest && a.ExpiredEnd == b.ExpiredEnd
}

// commitFirstTier fixes the offset at which the uploads begin. If objects of this generation exist already, the
// metadata has lost their commits, and the log has been trimmed since. The Tier then begins with them, so that a repair
// lists them.
func (p *pass) commitFirstTier(ctx context.Context) error {
	first := p.tier.First
	err := p.bucket.eachObject(ctx, "", func(id objectID) bool {
		if p.bucket.tags.has(id) && id.Generation == p.tier.Generation {
			first = min(first, id.Offset)
		}
		return id.Offset < first
	})
	if err != nil {
		return err
	}
	return p.s.commit(ctx, p.log, "", func(next *metadata.Tier) error {
		// DeleteRecords may have committed a Tier meanwhile, and then the objects below its start are not wanted.
		if next.Version == 1 && first < p.tier.First {
			next.First, next.Start, next.End = first, first, first
		}
		return nil
	})
}

// checkWindow returns an error for the first damage in w, among the offsets up to end.
func (p *pass) checkWindow(ctx context.Context, m manifest, w *window, end ids.Offset) error {
	corrupt := p.w.knownCorrupt()
	var first error
	err := w.compare(ctx, p.tier, m, func(listed part, damage error) bool {
		if damage == nil && corrupt[listed.objectID] {
			damage = p.bucket.corrupt(listed.name()) // it is replaced if its records are still local
		}
		first = listed.withOffsets(damage)
		return first == nil
	})
	if err := cmp.Or(err, first); err != nil {
		return err
	}
	// The window's unlisted objects may be the ones that fill a gap.
	return m.checkCovers(ctx, Range{max(p.tier.Start, w.offsets.Start), min(end, w.offsets.End)})
}

// sweep deletes the objects that failed uploads, replaced leaders, interrupted deletions and takeovers have left.
func (p *pass) sweep(ctx context.Context, w *window) error {
	names := slices.DeleteFunc(w.unlisted(p.bucket.tags, p.tier), func(name string) bool {
		id, suffix, ok := parseName(name)
		unexpiredRecords := ok && suffix == recordsSuffix && id.Offset >= p.tier.Start
		return unexpiredRecords && p.now.Sub(id.created()) < minOrphanAge
	})
	// This release cannot tell what the object of a later one is needed for.
	names, err := p.bucket.withoutNewerFormats(ctx, names)
	if err != nil || len(names) == 0 {
		return err
	}
	// This commit follows the listing. It proves that no later leader had uploaded anything by then, and it makes every
	// update that is still in flight fail. No manifest can therefore come to list these objects.
	if err := p.s.commit(ctx, p.log, "", p.checkManifestUnchanged); err != nil {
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

// checkManifestUnchanged fails if an update that was in flight has changed the manifest since the plan was made.
func (p *pass) checkManifestUnchanged(next *metadata.Tier) error {
	if !hasSameManifest(next, p.tier) {
		return errManifestChanged
	}
	return nil
}
