package tier

import (
	"context"
	"errors"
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
	// Unlisted counts the objects that the manifest does not list. An upload in progress is among them.
	Unlisted int
}

// Check compares a shard's manifest with the store. Any node with a store can run it. The shard's leader then replaces
// the damaged objects whose records are still local. If readAll is set, Check also downloads and verifies every object,
// within the node's rate limit. An error means that the store could not be checked.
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
	localStart := s.reportToWorker(b.shard, damage, readAll)
	for _, e := range m {
		note := ""
		if e.Offset >= localStart {
			note = "; no records are lost, because the leader still has them on disk and uploads them again"
		}
		// An object that has expired during the check is not lost.
		for i := 0; i < len(damage[e]) && !s.isObsolete(position{b.shard, t.Generation, e.End - 1}); i++ {
			report.Damage = append(report.Damage, damage[e][i].Error()+note)
		}
	}
	for base, end := m.firstGap(t.Start, t.End); base < end; base, end = m.firstGap(end, t.End) {
		report.Damage = append(report.Damage, gapError(base, end).Error())
	}
	return report, nil
}

// reportToWorker passes the result of a check to the shard's worker, and returns the local start. If this node does not
// lead the shard, it returns replica.Never.
func (s *Service) reportToWorker(id ids.ShardID, damage map[entry][]error, readAll bool) (localStart ids.Offset) {
	s.mu.Lock()
	w := s.workers[id]
	s.mu.Unlock()
	if w == nil {
		return replica.Never
	}
	if readAll {
		corrupt := map[objectID]bool{}
		for e, errs := range damage {
			if errors.Is(errs[0], errCorrupt) {
				corrupt[e.objectID] = true
			}
		}
		w.setCorrupt(corrupt)
	}
	if len(damage) > 0 {
		w.requestAudit()
	}
	if term := s.opts.Term(id); term != nil {
		return term.Bounds().LocalStart
	}
	return replica.Never
}
