package tier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

const (
	// maxCheckAttempts limits how often Check starts again because retention or an upload has changed the manifest.
	maxCheckAttempts = 5
	// maxCheckedDamage ends a check. The next one continues once that damage is gone.
	maxCheckedDamage = 10_000
)

// Report is the result of comparing a shard's manifest with the object store.
type Report struct {
	// Start and End are the offsets that the store should have.
	Start, End     ids.Offset
	Objects, Bytes int64
	// Damage has a message for each missing object or corrupt part of one, and for each range of offsets without one.
	Damage []string
	// Lost has the damaged offsets that are no longer on disk, in ascending order. Only the shard's leader knows them.
	Lost []Range
	// Unlisted counts the objects that the manifest does not list. An upload in progress is among them.
	Unlisted int
}

// Check compares a shard's manifest with the store. Any node with a store can run it. The shard's leader then replaces
// the damaged objects whose records are still local. If readAll is set, Check also downloads and verifies every object,
// within the node's rate limit. An error means that the store could not be checked. Any user may see it.
func (s *Service) Check(ctx context.Context, id ids.ShardID, readAll bool) (Report, error) {
	report, err := s.check(ctx, s.bucket(id), readAll)
	return report, userError(err, "read from")
}

func (s *Service) check(ctx context.Context, b bucket, readAll bool) (Report, error) {
	if _, err := s.store.current(); err != nil {
		return Report{}, err
	}
	for attempt, repaired := 1, false; ; attempt++ {
		t := tierOf(s.opts.Metadata.Image(), b.shard)
		if t == nil {
			return Report{}, nil
		}
		report, damage := s.checkObjects(ctx, b, t, readAll)
		if !isDamage(damage) {
			return report, damage
		}
		// The head or a page is missing, perhaps only because it has just been replaced or has expired.
		if err := s.opts.Sync(ctx); err != nil {
			return Report{}, err
		}
		now := tierOf(s.opts.Metadata.Image(), b.shard)
		if changed := now == nil || !hasSameManifest(now, t); changed && attempt < maxCheckAttempts {
			continue
		}
		// Which records are lost is only known once the leader has rebuilt the manifest.
		if w := s.worker(b.shard); w != nil && !repaired {
			repaired = true
			switch err := w.runNow(ctx, (*pass).repairIfPossible); {
			case err == nil:
				continue
			case errors.Is(err, errNewerFormat):
				return Report{}, err
			}
		}
		s.requestAudit(b.shard)
		return Report{Start: t.Start, End: t.End, Objects: t.Objects, Bytes: t.Bytes, Damage: []string{damage.Error()}}, nil
	}
}

// checkObjects checks the objects of t's manifest. Its error is damage only if that of the manifest itself.
func (s *Service) checkObjects(ctx context.Context, b bucket, t *metadata.Tier, readAll bool) (Report, error) {
	m, err := s.storedManifest(ctx, b, t)
	if err != nil {
		return Report{}, err
	}
	found, unlisted, err := s.findDamage(ctx, b, t, m, Range{t.Start, t.End}, readAll)
	report := Report{Start: t.Start, End: t.End, Objects: t.Objects, Bytes: t.Bytes, Unlisted: unlisted}
	if err == nil && len(found) > 0 {
		err = s.opts.Sync(ctx)
	}
	if err != nil {
		return Report{}, err
	}
	// An object that has expired during the check is not lost.
	found = slices.DeleteFunc(found, func(d damage) bool {
		return s.isObsolete(position{b.shard, t.Generation, d.End - 1})
	})
	localStart := s.reportToWorker(b.shard, found, readAll)
	for _, d := range found {
		text := d.err.Error()
		if d.Start >= localStart {
			text += "; no records are lost, because the leader still has them on disk and uploads them again"
		}
		report.Damage = append(report.Damage, text)
	}
	if localStart != replica.Never {
		report.Lost = lostRanges(found, localStart)
		// The Tier is loaded after the local start, so that an upload during the check is no gap.
		if now := tierOf(s.opts.Metadata.Image(), b.shard); now != nil && now.End < localStart && s.isCopy() {
			report.Damage = append(report.Damage, fmt.Sprintf("the metadata lists no object for the offsets %d to %d; "+
				"felixctl cluster take-over-bucket looks for them", now.End, localStart-1))
		}
	}
	return report, nil
}

// damage is a range of offsets that cannot be read from the store.
type damage struct {
	Range
	object objectID // zero if the manifest has none
	err    error
}

// findDamage returns the damage that overlaps r in ascending order, and the number of unlisted objects that it has
// passed. Only readAll finds corruption.
func (s *Service) findDamage(
	ctx context.Context, b bucket, t *metadata.Tier, m manifest, r Range, readAll bool,
) (_ []damage, unlisted int, _ error) {
	c := &checker{s: s, b: b, start: t.Start, offsets: r}
	for rest := r; !c.isFull(); {
		gap, err := m.firstGap(ctx, rest)
		if err != nil {
			return nil, 0, err
		}
		if gap.isEmpty() {
			break
		}
		c.found, rest.Start = append(c.found, damage{Range: gap, err: gapError(gap.Start, gap.End)}), gap.End
	}
	for after, more := "", true; more && !c.isFull(); {
		w, err := b.listWindow(ctx, after)
		if err != nil {
			return nil, 0, err
		}
		var existing []part
		err = w.compare(ctx, t, m, func(p part, damage error) bool {
			switch {
			case p.End <= r.Start || p.base >= r.End:
			case damage != nil:
				_ = c.record(&p, Range{p.base, p.End}, damage)
			case readAll:
				existing = append(existing, p)
			}
			return !c.isFull()
		})
		if err == nil {
			err = inParallel(ctx, existing, c.read)
		}
		if err != nil {
			return nil, 0, err
		}
		unlisted += len(w.unlisted(tagsOf(s.opts.Metadata.Image().Tiering()), t))
		after, more = w.last, w.more && w.offsets.Start <= r.End
	}
	slices.SortFunc(c.found, func(a, b damage) int { return cmp.Compare(a.Start, b.Start) })
	return c.found, unlisted, nil
}

// checker collects the damage in a range of offsets.
type checker struct {
	s       *Service
	b       bucket
	start   ids.Offset // the log start offset
	offsets Range

	mu    sync.Mutex // guards found while objects are read
	found []damage
}

func (c *checker) isFull() bool { return len(c.found) >= maxCheckedDamage }

// record adds err for the offsets r of p if it is damage, and otherwise returns it.
func (c *checker) record(p *part, r Range, err error) error {
	if !isDamage(err) {
		return err
	}
	r = Range{max(r.Start, p.base, c.start), min(r.End, p.End)}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.found = append(c.found, damage{r, p.objectID, withOffsets(err, r.Start, r.End)})
	return nil
}

// read downloads and verifies the chunks of p. It bypasses the cache, which could hide damage.
func (c *checker) read(ctx context.Context, p part) error {
	x, err := c.b.readIndex(ctx, &p.entry)
	if err != nil {
		return c.record(&p, Range{p.base, p.End}, err)
	}
	for i, info := range x.chunks {
		if info.End <= max(p.base, c.offsets.Start) || info.Base >= min(p.End, c.offsets.End) {
			continue
		}
		loc := &location{bucket: c.b, entry: p.entry, index: x, chunk: i}
		err := c.s.downloads.readChunk(ctx, loc, func(*chunk, []byte) {})
		if err := c.record(&p, Range{info.Base, info.End}, err); err != nil {
			return err
		}
	}
	return nil
}

// lostRanges returns the offsets of found that are below the local start, with adjacent ranges merged.
func lostRanges(found []damage, localStart ids.Offset) (lost []Range) {
	for _, d := range found {
		r := Range{d.Start, min(d.End, localStart)}
		switch last := len(lost) - 1; {
		case r.Start >= r.End:
		case last >= 0 && lost[last].End == r.Start:
			lost[last].End = r.End
		default:
			lost = append(lost, r)
		}
	}
	return lost
}

// reportToWorker passes the result of a check to the shard's worker, and returns the local start. If this node does not
// lead the shard, it returns replica.Never.
func (s *Service) reportToWorker(id ids.ShardID, found []damage, readAll bool) (localStart ids.Offset) {
	w := s.worker(id)
	if w == nil {
		return replica.Never
	}
	if readAll {
		corrupt := map[objectID]bool{}
		for _, d := range found {
			if errors.Is(d.err, errCorrupt) {
				corrupt[d.object] = true
			}
		}
		w.setCorrupt(corrupt)
	}
	if len(found) > 0 || w.isDamaged() {
		w.requestAudit()
	}
	if term := s.opts.Term(id); term != nil {
		return term.Bounds().LocalStart
	}
	return replica.Never
}
