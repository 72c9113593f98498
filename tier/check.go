package tier

import (
	"context"
	"sync"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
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
	// Unlisted counts the objects that the manifest does not list. An upload in progress is among them.
	Unlisted int
}

// Check compares a shard's manifest with the store. Any node with a store can run it, and it changes nothing. If
// readAll is set, it also downloads and verifies every object, within the node's rate limit. An error means that the
// store could not be checked.
func (s *Service) Check(ctx context.Context, id ids.ShardID, readAll bool) (Report, error) {
	if _, err := s.store.current(); err != nil {
		return Report{}, publicError(err)
	}
	b := s.bucket(id)
	for range maxCheckAttempts {
		t := tierOf(s.opts.Metadata.Image(), id)
		if t == nil {
			return Report{}, nil
		}
		m, err := b.readManifest(ctx, t)
		if isDamage(err) {
			if err := s.opts.Confirm(ctx, s.opts.Now()); err != nil {
				return Report{}, err
			}
			if now := tierOf(s.opts.Metadata.Image(), id); now == nil || now.Manifest != t.Manifest {
				continue
			}
			return Report{Start: t.Start, End: t.End, Objects: t.Objects, Bytes: t.Bytes, Damage: []string{err.Error()}}, nil
		}
		if err != nil {
			return Report{}, publicError(err)
		}
		report, err := s.checkObjects(ctx, b, t, m, readAll)
		return report, publicError(err)
	}
	return Report{}, errcode.New(errcode.NotReady, "the manifest keeps changing; try again")
}

func (s *Service) checkObjects(ctx context.Context, b bucket, t *metadata.Tier, m manifest, readAll bool) (Report, error) {
	listing, err := b.list(ctx)
	if err != nil {
		return Report{}, err
	}
	report := Report{Start: t.Start, End: t.End, Objects: t.Objects, Bytes: t.Bytes}
	report.Unlisted = len(unlisted(s.opts.Metadata.Image().Tiering().StoreID, t, m, listing))
	var mu sync.Mutex
	damage := map[entry][]error{}
	err = inParallel(ctx, m.from(t.Start), func(ctx context.Context, e entry) error {
		record := func(err error) error {
			if !isDamage(err) {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			damage[e] = append(damage[e], e.withOffsets(err))
			return nil
		}
		if err := b.checkListed(&e, listing); err != nil || !readAll {
			return record(err)
		}
		x, err := b.readIndex(ctx, &e)
		for i := 0; err == nil && i < len(x.chunks) && x.chunks[i].Base < e.End; i++ {
			// This bypasses the cache, which could hide damage.
			err = record(s.downloads.readChunk(ctx, &location{bucket: b, entry: e, index: x, chunk: i}, func(*chunk, []byte) {}))
		}
		return record(err)
	})
	if err == nil && len(damage) > 0 {
		err = s.opts.Confirm(ctx, s.opts.Now())
	}
	if err != nil {
		return Report{}, err
	}
	for _, e := range m {
		// An object that has expired during the check is not lost.
		for i := 0; i < len(damage[e]) && !s.isObsolete(position{b.shard, t.Generation, e.End - 1}); i++ {
			report.Damage = append(report.Damage, damage[e][i].Error())
		}
	}
	for base, end := m.firstGap(t.Start, t.End); base < end; base, end = m.firstGap(end, t.End) {
		report.Damage = append(report.Damage, gapError(base, end).Error())
	}
	return report, nil
}
