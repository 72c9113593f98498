package tier

import (
	"cmp"
	"context"
	"math"
	"slices"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// Range is the offsets from Start up to, but excluding, End.
type Range struct{ Start, End ids.Offset }

func (r Range) isEmpty() bool { return r.Start >= r.End }

// AcceptLoss replaces a range of Report.Lost with an object without records, so that readers continue after it. It must
// run on the shard's leader. It first tries a repair and checks the range again, and fails with PolicyViolation unless
// every offset in it is still lost.
func (s *Service) AcceptLoss(ctx context.Context, id ids.ShardID, lost Range) error {
	w := s.worker(id)
	if w == nil {
		return errNotLeading
	}
	giveUp := func(p *pass, ctx context.Context) error { return p.acceptLoss(ctx, lost) }
	if err := w.runNow(ctx, (*pass).repairIfPossible, giveUp); err != nil {
		return userError(err, "change")
	}
	w.resetAudits()
	return nil
}

// repairIfPossible repairs the whole manifest. Damage that remains is no error.
func (p *pass) repairIfPossible(ctx context.Context) error {
	if p.storeErr != nil {
		return p.storeErr
	}
	if err := p.repair(ctx, Range{0, math.MaxInt64}, nil); !isDamage(err) {
		return err
	}
	return nil
}

func (p *pass) acceptLoss(ctx context.Context, lost Range) error {
	if p.storeErr != nil {
		return p.storeErr
	}
	lost.Start = max(lost.Start, p.tier.Start) // retention may have deleted a part
	if lost.Start >= lost.End {
		return nil
	}
	m, err := p.s.storedManifest(ctx, p.bucket.bucket, p.tier)
	if err != nil {
		return err
	}
	damage, _, err := p.s.findDamage(ctx, p.bucket.bucket, p.tier, m, lost, true)
	if err != nil {
		return err
	}
	// The bounds must match, because the range must not split a batch or cover a record that can be read.
	if !slices.Equal(lostRanges(damage, min(p.log.Bounds().LocalStart, p.tier.End)), []Range{lost}) {
		return errcode.Newf(errcode.PolicyViolation, "the offsets %d to %d are not all lost, so they were kept: "+
			"run the command again", lost.Start, lost.End-1)
	}
	if err := p.replaceWithGap(ctx, m, lost); err != nil {
		return err
	}
	p.w.forgetOldest()
	p.s.downloads.forgetFailures(p.bucket.shard)
	p.s.opts.Logger.Warn("an operator has accepted the loss of tiered records; readers continue after them",
		append(p.s.shardFields(p.bucket.shard, nil), zap.Int64("from", int64(lost.Start)),
			zap.Int64("to", int64(lost.End-1)))...)
	return nil
}

// replaceWithGap commits a manifest like m, in which an object without records has the offsets in lost.
func (p *pass) replaceWithGap(ctx context.Context, m manifest, lost Range) error {
	before, hasBefore, err := m.first(ctx, lost.Start)
	if err != nil {
		return err
	}
	after, hasAfter, err := m.first(ctx, lost.End)
	if err != nil {
		return err
	}
	// The new object expires with its successor. It would otherwise delay the retention of all later ones.
	created := p.now.UnixMilli()
	if hasAfter {
		created = after.newestTime()
	}
	// If a later step fails, this object stays in the store, where a repair cannot tell it from one whose commit was
	// lost. The next repair can therefore adopt it, and readers then skip the range although AcceptLoss has failed. So
	// can the repair of a lost manifest, even after an operator has put the original object back.
	gap, err := p.uploadGap(ctx, m, lost, p.tier.EpochAt(lost.End-1), created)
	if err != nil {
		return err
	}
	w, err := p.rewriteFrom(ctx, m, lost.Start)
	// If the loss begins within an entry, as a corrupt chunk can, its earlier records keep an entry of their own.
	// The walk below adds the entry again if it also has records after the loss.
	if err == nil && hasBefore && max(before.base, p.tier.Start) < lost.Start {
		before.End, before.Continued = lost.Start, before.Continued || before.End > lost.End
		err = w.add(ctx, before.entry)
	}
	if err == nil {
		err = w.add(ctx, gap)
	}
	if err != nil {
		return err
	}
	walkErr := m.walk(ctx, lost.End, enterAll, func(later part) bool {
		err = w.add(ctx, later.entry)
		return err == nil
	})
	if err := cmp.Or(walkErr, err); err != nil {
		return err
	}
	return p.publish(ctx, w, []string{gap.name()}, nil)
}

// uploadGap uploads an object without records, which continues the objects of m. created is in Unix milliseconds.
func (p *pass) uploadGap(
	ctx context.Context, m manifest, r Range, epoch ids.LeaderEpoch, created int64,
) (entry, error) {
	markers, err := p.lostMarkers(ctx, m, r)
	if err != nil {
		return entry{}, err
	}
	object, x, err := encodeGap(p.bucket.shard, r, markers, epoch, created)
	if err != nil {
		return entry{}, err
	}
	e := x.entry(p.newObjectID(r.Start))
	return e, p.bucket.put(ctx, e.name(), object)
}
