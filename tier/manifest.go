package tier

import (
	"context"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// manifest lists a shard's objects in the order of their end offsets. Entries overlap or leave gaps only after a
// repair.
//
// It is a tree that grows at its right edge. The head has the newest entries, and refers to immutable pages with the
// older ones. An upload rewrites only the head, and a lookup reads one page per level.
type manifest struct {
	head *page
	// expiredEnd is Tier.ExpiredEnd. The entries and pages that end at or below it are no longer part of the manifest.
	expiredEnd ids.Offset
	load       func(context.Context, *pageRef) (*page, error)
}

// cachedManifest returns t's manifest. Its pages come from the cache if possible. It is safe for concurrent use.
func (s *Service) cachedManifest(ctx context.Context, b bucket, t *metadata.Tier) (manifest, error) {
	read := func(ctx context.Context, name string, r *pageRef) (*page, error) {
		if s.isCopy() {
			name += "#copy" // an owner must not build on a page that a copy has made up
		}
		return cached(ctx, s.downloads, b.dir+name, func(ctx context.Context) (*page, error) {
			return s.readPage(ctx, b, t, r)
		})
	}
	m := manifest{head: new(page), expiredEnd: t.ExpiredEnd}
	m.load = func(ctx context.Context, r *pageRef) (*page, error) { return read(ctx, r.name(), r) }
	var err error
	if t.Manifest != "" {
		m.head, err = read(ctx, t.Manifest, nil)
	}
	return m, err
}

// storedManifest is like cachedManifest, but bypasses the cache, which would hide the loss of a page. It remembers the
// last page of each level, so that a pass in the order of the offsets reads each once. It is not safe for concurrent
// use. If the head is damaged, the result is an empty manifest.
func (s *Service) storedManifest(ctx context.Context, b bucket, t *metadata.Tier) (manifest, error) {
	type result struct {
		id   objectID
		page *page
		err  error
	}
	last := map[uint8]result{}
	m := manifest{head: new(page), expiredEnd: t.ExpiredEnd}
	m.load = func(ctx context.Context, r *pageRef) (*page, error) {
		if known, ok := last[r.Level]; ok && known.id == r.objectID {
			return known.page, known.err
		}
		p, err := s.readPage(ctx, b, t, r)
		last[r.Level] = result{r.objectID, p, err}
		return p, err
	}
	if t.Manifest == "" {
		return m, nil
	}
	head, err := s.readPage(ctx, b, t, nil)
	if err == nil {
		m.head = head
	}
	return m, err
}

// readPage reads the page that r refers to, or t's head if r is nil.
func (s *Service) readPage(ctx context.Context, b bucket, t *metadata.Tier, r *pageRef) (p *page, err error) {
	if r == nil {
		p, err = b.readPage(ctx, t.Manifest, t.ManifestBytes)
	} else if p, err = b.readPage(ctx, r.name(), int64(r.PageBytes)); err == nil && !r.describes(p) {
		err = b.corrupt(r.name())
	}
	// The owner of the store deletes the head of a copy at its next upload, and the pages when they expire.
	if isDamage(err) && s.isCopy() {
		return rebuildPage(ctx, b, tagsOf(s.opts.Metadata.Image().Tiering()), t, r)
	}
	return p, err
}

// withoutDamagedPages returns a manifest in which a missing or corrupt page is empty. It passes each such error to
// onDamage.
func (m manifest) withoutDamagedPages(onDamage func(*pageRef, error)) manifest {
	load := m.load
	m.load = func(ctx context.Context, r *pageRef) (*page, error) {
		p, err := load(ctx, r)
		if isDamage(err) {
			onDamage(r, err)
			return new(page), nil
		}
		return p, err
	}
	return m
}

// part is an entry with the first offset that is read from it.
type part struct {
	entry
	base ids.Offset
}

// pageAction tells a walk what to do with a page.
type pageAction uint8

const (
	enterPage pageAction = iota
	skipPage
	stopWalk
)

// walk calls visit for the entries that end after from, until it returns false. choose is called for each page that has
// such entries, before the page is read.
func (m manifest) walk(
	ctx context.Context, from ids.Offset, choose func(*pageRef) pageAction, visit func(part) bool,
) error {
	from = max(from, m.expiredEnd)
	var previousEnd ids.Offset
	var walk func(p *page) (more bool, _ error)
	walk = func(p *page) (bool, error) {
		for i := range p.refs {
			r, action := &p.refs[i], skipPage
			if r.End > from {
				action = choose(r)
			}
			switch action {
			case stopWalk:
				return false, nil
			case skipPage:
				previousEnd = max(previousEnd, r.End)
			case enterPage:
				child, err := m.load(ctx, r)
				if err != nil {
					return false, err
				}
				if more, err := walk(child); !more {
					return false, err
				}
			}
		}
		for _, e := range p.entries {
			if e.End > max(from, previousEnd) && !visit(part{e, max(previousEnd, e.Offset)}) {
				return false, nil
			}
			previousEnd = max(previousEnd, e.End) // where entries overlap, the earlier one is read
		}
		return true, nil
	}
	_, err := walk(m.head)
	return err
}

func enterAll(*pageRef) pageAction { return enterPage }

// enterUpTo selects the pages with an object that begins at or below off. After a repair, these need not be the first.
func enterUpTo(off ids.Offset) func(*pageRef) pageAction {
	return func(r *pageRef) pageAction {
		if r.Offset > off {
			return skipPage
		}
		return enterPage
	}
}

// first returns the first entry that ends after off. The offset is read from it, unless it begins later.
func (m manifest) first(ctx context.Context, off ids.Offset) (first part, found bool, _ error) {
	err := m.walk(ctx, off, enterAll, func(p part) bool {
		first, found = p, true
		return false
	})
	return first, found, err
}

// parts returns the entries from which offsets in r are read.
func (m manifest) parts(ctx context.Context, r Range) (parts []part, _ error) {
	err := m.walk(ctx, r.Start, enterAll, func(p part) bool {
		if p.base < r.End {
			parts = append(parts, p)
		}
		return p.End < r.End
	})
	return parts, err
}

// firstGap returns the first range within r that no entry covers. It is empty if there is none. It reads only pages
// that have a gap.
func (m manifest) firstGap(ctx context.Context, r Range) (Range, error) {
	gap := r
	choose := func(page *pageRef) pageAction {
		switch {
		case gap.isEmpty():
			return stopWalk
		case page.HasGap:
			return enterPage
		}
		gap.Start = page.End
		return skipPage
	}
	err := m.walk(ctx, r.Start, choose, func(p part) bool {
		if p.Offset > gap.Start {
			gap.End = min(gap.End, p.Offset)
			return false
		}
		gap.Start = p.End
		return !gap.isEmpty()
	})
	return gap, err
}

// checkCovers returns an error for the first offsets in r that no entry covers.
func (m manifest) checkCovers(ctx context.Context, r Range) error {
	gap, err := m.firstGap(ctx, r)
	if err == nil && !gap.isEmpty() {
		return gapError(gap.Start, gap.End)
	}
	return err
}

// prefix returns a head for the entries that end at or below off. It shares all pages that end there too.
func (m manifest) prefix(ctx context.Context, off ids.Offset) (*page, error) {
	head := new(page)
	for p := m.head; ; {
		var straddling *pageRef
		for i := 0; i < len(p.refs) && straddling == nil; i++ {
			switch r := &p.refs[i]; {
			case r.End <= m.expiredEnd:
			case r.End <= off:
				head.refs = append(head.refs, *r)
			default:
				straddling = r
			}
		}
		if straddling == nil {
			for _, e := range p.entries {
				if m.expiredEnd < e.End && e.End <= off {
					head.entries = append(head.entries, e)
				}
			}
			return head, nil
		}
		var err error
		if p, err = m.load(ctx, straddling); err != nil {
			return nil, err
		}
	}
}

// totals returns the values of Tier.Objects and Tier.Bytes. It reads only the pages that have partly expired.
func (m manifest) totals(ctx context.Context) (objects, bytes int64, _ error) {
	add := func(r *pageRef) { objects, bytes = objects+r.Objects, bytes+r.Bytes }
	choose := func(r *pageRef) pageAction {
		if r.Offset < m.expiredEnd {
			return enterPage
		}
		add(r)
		return skipPage
	}
	// The repair of a damaged page counts again.
	err := m.withoutDamagedPages(func(r *pageRef, _ error) { add(r) }).walk(ctx, 0, choose, func(p part) bool {
		objects, bytes = objects+1, bytes+p.countedBytes()
		return true
	})
	return objects, bytes, err
}
