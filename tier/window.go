package tier

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sort"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/objectstore"
	"github.com/felixlog/felix/metadata"
)

// window is one page of the listing of a shard's directory. A name begins with an offset, so the window has the objects
// that begin in a range of offsets, and can be compared with that part of the manifest.
type window struct {
	b           bucket
	after, last string // the names above after and up to last belong to the window
	more        bool   // if false, all later names do too
	offsets     Range  // includes the offsets of those names

	sizes  map[string]int64
	listed map[string]bool // filled by compare
}

// cursorAt returns the position in a listing that precedes the objects that begin at off.
func cursorAt(off ids.Offset) string {
	if off == 0 {
		return "" // the names of unfinished uploads come first
	}
	return fmt.Sprintf("%020d", off)
}

// offsetOf returns the highest offset whose objects do not all follow name in a listing. The name need not be ours.
func offsetOf(name string) ids.Offset {
	return ids.Offset(sort.Search(math.MaxInt-1, func(i int) bool { return cursorAt(ids.Offset(i)+1) > name }))
}

func (b bucket) listWindow(ctx context.Context, after string) (*window, error) {
	objects, more, err := b.listPage(ctx, after)
	if err != nil {
		return nil, err
	}
	w := &window{
		b: b, after: after, more: more, offsets: Range{offsetOf(after), math.MaxInt64},
		sizes: make(map[string]int64, len(objects)), listed: map[string]bool{},
	}
	for _, o := range objects {
		w.sizes[o.Name], w.last = o.Bytes, o.Name
	}
	if more {
		w.offsets.End = offsetOf(w.last) + 1
	}
	return w, nil
}

// compare calls visit for each entry of t's manifest m whose name belongs to the window, until it returns false. damage
// is not nil if the object is missing or has another size. It omits the entries below the log start offset.
func (w *window) compare(
	ctx context.Context, t *metadata.Tier, m manifest, visit func(p part, damage error) bool,
) error {
	w.listed[t.Manifest] = true
	overlapping := enterUpTo(w.offsets.End - 1)
	choose := func(r *pageRef) pageAction {
		w.listed[r.name()] = true
		return overlapping(r)
	}
	var failure error
	err := m.walk(ctx, w.offsets.Start, choose, func(p part) bool {
		name := p.name()
		if name <= w.after || w.more && name > w.last {
			return true
		}
		w.listed[name] = true
		if p.End <= t.Start {
			return true
		}
		size, exists := w.sizes[name]
		damage := w.b.diagnose(ctx, name, w.b.checkSize(&p.entry, size, exists))
		failure = ignoreDamage(damage)
		return failure == nil && visit(p, damage)
	})
	return cmp.Or(err, failure)
}

// checkSize returns an error unless e's object exists with the right size.
func (b bucket) checkSize(e *entry, size int64, exists bool) error {
	switch {
	case !exists:
		return objectError("find", b.dir+e.name(), errMissing)
	case size != e.Bytes:
		return b.corrupt(e.name())
	}
	return nil
}

// unlisted returns the window's objects of t's generation that t's manifest does not refer to. compare must have
// visited all entries.
func (w *window) unlisted(tags ownerTags, t *metadata.Tier) (names []string) {
	for name := range w.sizes {
		id, suffix, ok := parseName(name)
		if ours := ok && isOfTier(tags, t, id, suffix); (ours || isTemporary(name)) && !w.listed[name] {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// isOfTier reports whether an object was written for t or an earlier version of it.
func isOfTier(tags ownerTags, t *metadata.Tier, id objectID, suffix string) bool {
	// Objects below First belong to a Tier that the metadata has lost, and may be the only copy of their records.
	predatesTier := suffix == recordsSuffix && id.Offset < t.First
	return tags.has(id) && id.Generation == t.Generation && !predatesTier
}

// eachObject calls visit for the objects with records from the given position on, until it returns false.
func (b bucket) eachObject(ctx context.Context, after string, visit func(objectID) bool) error {
	for more := true; more; {
		var objects []objectstore.Object
		var err error
		if objects, more, err = b.listPage(ctx, after); err != nil {
			return err
		}
		for _, o := range objects {
			if id, suffix, ok := parseName(o.Name); ok && suffix == recordsSuffix && !visit(id) {
				return nil
			}
			after = o.Name
		}
	}
	return nil
}
