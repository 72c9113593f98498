package tier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

// maxCheckAttempts limits how often Check starts again because retention or an upload has replaced the manifest.
const maxCheckAttempts = 5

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
	repaired := false
	for range maxCheckAttempts {
		t := tierOf(s.opts.Metadata.Image(), b.shard)
		if t == nil {
			return Report{}, nil
		}
		m, err := s.readManifest(ctx, b, t)
		if isDamage(err) {
			if err := s.opts.Sync(ctx); err != nil {
				return Report{}, err
			}
			if now := tierOf(s.opts.Metadata.Image(), b.shard); now == nil || now.Manifest != t.Manifest {
				continue
			}
			// Which records are lost is only known once the leader has rebuilt the manifest.
			if w := s.worker(b.shard); w != nil && !repaired {
				if repaired = true; w.runNow(ctx, (*pass).repairIfPossible) == nil {
					continue
				}
			}
			s.requestAudit(b.shard)
			return Report{Start: t.Start, End: t.End, Objects: t.Objects, Bytes: t.Bytes, Damage: []string{err.Error()}}, nil
		}
		if err != nil {
			return Report{}, err
		}
		return s.checkObjects(ctx, b, t, m, readAll)
	}
	return Report{}, errcode.New(errcode.NotReady, "the manifest keeps changing; try again")
}

func (s *Service) checkObjects(ctx context.Context, b bucket, t *metadata.Tier, m manifest, readAll bool) (Report, error) {
	listing, err := b.list(ctx)
	if err != nil {
		return Report{}, err
	}
	report := Report{Start: t.Start, End: t.End, Objects: t.Objects, Bytes: t.Bytes}
	report.Unlisted = len(unlisted(tagsOf(s.opts.Metadata.Image().Tiering()), t, m, listing))
	found, err := s.findDamage(ctx, b, t, m, listing, Range{t.Start, t.End}, readAll)
	if err == nil && len(found) > 0 {
		err = s.opts.Sync(ctx)
	}
	if err != nil {
		return Report{}, err
	}
	// An object that has expired during the check is not lost.
	found = slices.DeleteFunc(found, func(d damage) bool { return s.isObsolete(position{b.shard, t.Generation, d.End - 1}) })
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

// findDamage returns the damage that overlaps r, in ascending order. Only readAll finds corruption.
func (s *Service) findDamage(
	ctx context.Context, b bucket, t *metadata.Tier, m manifest, listing listing, r Range, readAll bool,
) (found []damage, _ error) {
	for base, end := m.firstGap(r.Start, r.End); base < end; base, end = m.firstGap(end, r.End) {
		found = append(found, damage{Range: Range{base, end}, err: gapError(base, end)})
	}
	var mu sync.Mutex
	err := inParallel(ctx, m.parts(r), func(ctx context.Context, p part) error {
		record := func(base, end ids.Offset, err error) error {
			if !isDamage(err) {
				return err
			}
			base, end = max(base, p.base, t.Start), min(end, p.End)
			mu.Lock()
			defer mu.Unlock()
			found = append(found, damage{Range{base, end}, p.objectID, withOffsets(err, base, end)})
			return nil
		}
		if err := b.checkListed(&p.entry, listing); err != nil || !readAll {
			return record(p.base, p.End, err)
		}
		x, err := b.readIndex(ctx, &p.entry)
		if err != nil {
			return record(p.base, p.End, err)
		}
		for i, c := range x.chunks {
			if c.End <= max(p.base, r.Start) || c.Base >= min(p.End, r.End) {
				continue
			}
			// This bypasses the cache, which could hide damage.
			err := s.downloads.readChunk(ctx, &location{bucket: b, entry: p.entry, index: x, chunk: i}, func(*chunk, []byte) {})
			if err := record(c.Base, c.End, err); err != nil {
				return err
			}
		}
		return nil
	})
	slices.SortFunc(found, func(a, b damage) int { return cmp.Compare(a.Start, b.Start) })
	return found, err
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
