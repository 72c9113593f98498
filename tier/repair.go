package tier

import (
	"cmp"
	"context"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// repair replaces the damaged entries in the given range with unlisted objects or local records, and fills the gaps
// there. Once it has changed something, it rewrites the rest of the manifest. It returns an error for the first offset
// that it finds nowhere. cause is the damage that has led to the repair, or nil.
func (p *pass) repair(ctx context.Context, offsets Range, cause error) error {
	// In a wrong or unmounted store, everything seems to be missing.
	if err := p.bucket.confirm(ctx); err != nil {
		return err
	}
	end := p.requiredEnd()
	t := p.tier
	if end > t.End && p.log.OthersMayHaveHead() {
		return gapError(t.End, end) // that replica takes over, and uploads the records
	}
	r, err := p.newRepairer(ctx, offsets.Start, end)
	if err != nil {
		return err
	}
	if t.Start == t.End && end > t.End {
		if c, resume, err := r.objects.find(ctx, Range{t.End, end}); err != nil {
			return err
		} else if c == nil && resume == end {
			// Nothing was uploaded. The log has lost its oldest records by itself, and has reported that.
			return p.s.AdvanceStart(ctx, p.log, end)
		}
	}
	// A rewrite must add every later entry, also beyond the given range.
	for r.next < end && (r.next < offsets.End || r.out != nil || r.lostPages) {
		if err := r.step(ctx, end); err != nil {
			return err
		}
	}
	if r.out == nil && !r.lostPages {
		return r.damage
	}
	if err := r.beginRewrite(ctx); err != nil {
		return err
	}
	err = p.publish(ctx, r.out, r.uploaded, func(next *metadata.Tier) {
		for _, s := range r.takeovers {
			next.Takeovers = withTakeover(next.Takeovers, s.Takeover, max(s.Offset, next.End))
		}
		for _, s := range r.epochs {
			next.Epochs = withEpoch(next.Epochs, s.Epoch, s.Offset)
		}
		next.End = max(next.End, end)
	})
	if err != nil {
		return err
	}
	p.s.metrics.repairs.Inc()
	p.s.opts.Logger.Warn("rebuilt the manifest of a tiered shard", append(p.s.shardFields(p.bucket.shard, cause),
		zap.Int64("objects", r.out.objects), zap.Int("uploaded_again", len(r.uploaded)))...)
	p.w.forgetOldest()
	p.w.requestAudit() // it deletes the replaced pages
	return r.damage
}

// repairer goes through a shard's offsets, and chooses an object for each.
type repairer struct {
	*pass
	listed    manifest // damaged pages are empty
	lostPages bool     // the head or a page is damaged, so the manifest must be written again
	objects   *finder

	next     ids.Offset      // the offsets below it are done
	out      *manifestWriter // nil while the result equals listed
	uploaded []string
	damage   error // the first that remains
	// These describe the entries beyond the Tier's end.
	epochs    []metadata.EpochStart
	takeovers []metadata.TakeoverStart
}

// newRepairer returns a repairer that begins with the entry for offset from, or earlier.
func (p *pass) newRepairer(ctx context.Context, from, end ids.Offset) (*repairer, error) {
	m, err := p.s.storedManifest(ctx, p.bucket.bucket, p.tier)
	if err != nil && !isDamage(err) {
		return nil, err
	}
	r := &repairer{pass: p, lostPages: err != nil}
	r.listed = m.withoutDamagedPages(func(*pageRef, error) { r.lostPages = true })
	// A damaged page with deleted records would stop retention. The rewrite drops it.
	if err := r.listed.walk(ctx, 0, enterAll, func(e part) bool { return e.End < p.tier.Start }); err != nil {
		return nil, err
	}
	r.listed.expiredEnd = p.tier.Start
	first, found, err := r.listed.first(ctx, from)
	switch {
	case err != nil:
		return nil, err
	case r.lostPages:
		from = 0 // the lost entries may begin anywhere below
	case found && first.base <= from:
		r.next, from = first.base, first.Offset // the listing must include the entry's object
	default:
		r.next = min(from, p.tier.End)
		from = r.next
	}
	r.next = max(r.next, p.tier.Start)
	r.objects = newFinder(p.bucket.bucket, p.bucket.tags, p.tier, Range{from, end})
	return r, nil
}

// step deals with the offset r.next, and as many of the following ones up to end as it can in the same way.
func (r *repairer) step(ctx context.Context, end ids.Offset) error {
	listed, found, err := r.listed.first(ctx, r.next)
	if err != nil {
		return err
	}
	// The rewrite shares the pages that end at or below r.next. It must therefore begin before r.next passes a damaged
	// page, even if no object is found for any of that page's offsets.
	if r.lostPages {
		if err := r.beginRewrite(ctx); err != nil {
			return err
		}
	}
	covered := found && listed.Offset <= r.next
	var damage error
	switch {
	case covered:
		damage, end = r.objects.checkListed(ctx, &listed.entry), listed.End
		if damage == nil && r.w.knownCorrupt()[listed.objectID] {
			damage = r.bucket.corrupt(listed.name())
		}
		damage = r.bucket.diagnose(ctx, listed.name(), damage)
		if damage == nil {
			// A listed object is known to have the shard's records, so no other one ever replaces it while it is intact.
			return r.keep(ctx, listed.entry)
		} else if !isDamage(damage) {
			return damage
		}
	case found:
		end = listed.Offset
	}

	c, end, err := r.objects.find(ctx, Range{r.next, end})
	localStart := r.log.Bounds().LocalStart
	switch {
	case err != nil:
		return err
	case c != nil:
		e := c.entry
		e.End = min(e.End, end)
		return r.add(ctx, e, c.epochs)
	case r.next >= localStart:
		return r.uploadAgain(ctx, end)
	}
	end = min(end, localStart)
	switch {
	case covered:
		// The entry stays, so that errors name the object, and an operator can put it back.
		e := listed.entry
		e.End = end
		r.damage = cmp.Or(r.damage, e.withOffsets(damage))
		if end == listed.End {
			return r.keep(ctx, e)
		}
		return r.add(ctx, e, nil)
	case r.next < r.tier.End:
		// These records were uploaded, and their object may come back. Only AcceptLoss lets readers skip them.
		end = min(end, r.tier.End)
		r.damage = cmp.Or(r.damage, gapError(r.next, end))
		r.next = end
		return nil
	default:
		return r.addGap(ctx, Range{r.next, end})
	}
}

// keep adds a listed entry unchanged.
func (r *repairer) keep(ctx context.Context, e entry) error {
	if r.out == nil {
		r.next = e.End
		return nil
	}
	return r.add(ctx, e, nil)
}

// add adds an entry for the offsets from r.next on. epochs are those of its object, unless the Tier has them.
func (r *repairer) add(ctx context.Context, e entry, epochs []metadata.EpochStart) error {
	if err := r.beginRewrite(ctx); err != nil {
		return err
	}
	if e.End > r.tier.End {
		// The commit of this object was lost, and with it the Tier's record of its takeover and epochs.
		r.takeovers = withTakeover(r.takeovers, r.bucket.tags.takeoverOf(e.objectID), e.Offset)
		for _, s := range epochs {
			if s.Offset < e.End {
				r.epochs = withEpoch(r.epochs, s.Epoch, s.Offset)
			}
		}
	}
	r.next = e.End
	return r.out.add(ctx, e)
}

func (r *repairer) beginRewrite(ctx context.Context) (err error) {
	if r.out == nil {
		r.out, err = r.rewriteFrom(ctx, r.listed, r.next)
	}
	return err
}

// uploadAgain uploads local records from r.next toward end.
func (r *repairer) uploadAgain(ctx context.Context, end ids.Offset) error {
	added, epochs, err := r.uploadRange(ctx, r.next, end)
	for i := 0; err == nil && i < len(added); i++ {
		r.uploaded = append(r.uploaded, added[i].name())
		err = r.add(ctx, added[i], epochs)
	}
	return err
}

// addGap uploads an object without records, for offsets that were never uploaded and that no replica has. The log has
// reported that loss, or felix log repair has. In a topic that is not tiered, readers would continue after them too.
func (r *repairer) addGap(ctx context.Context, gap Range) error {
	// A consumer would take a lower epoch than the previous record's for a truncation.
	epoch := max(r.tier.EpochAt(gap.Start-1), (&metadata.Tier{Epochs: r.epochs}).EpochAt(gap.Start-1))
	e, err := r.uploadGap(ctx, r.listed, gap, epoch, r.now.UnixMilli())
	if err != nil {
		return err
	}
	r.s.opts.Logger.Error("records were lost before they were uploaded; readers continue after them",
		r.s.shardFields(r.bucket.shard, gapError(gap.Start, gap.End))...)
	r.uploaded = append(r.uploaded, e.name())
	return r.add(ctx, e, nil)
}
