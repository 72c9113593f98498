package tier

import (
	"context"
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// defaultPageEntries is the number of entries or references in a page. A million objects need three levels of pages.
const defaultPageEntries = 64

// manifestWriter appends entries to a manifest. It stores each page when it is full, so it holds only the head.
type manifestWriter struct {
	shard       ids.ShardID
	pageEntries int
	newID       func(ids.Offset) objectID
	put         func(ctx context.Context, name string, data []byte) error

	start          ids.Offset // the log start offset
	expiredEnd     ids.Offset
	head           page
	objects, bytes int64

	headName  string // set by finish
	headBytes int64
	written   []string // the pages and the head
}

// add appends an entry, which must end after the previous one.
func (w *manifestWriter) add(ctx context.Context, e entry) error {
	if n := len(w.head.entries); n > 0 && w.head.entries[n-1].objectID == e.objectID {
		w.head.entries[n-1].End = e.End // a repair has used one object in place of two
		return nil
	}
	if len(w.head.entries) >= w.pageEntries {
		if err := w.seal(ctx); err != nil {
			return err
		}
	}
	w.head.entries = append(w.head.entries, e)
	w.objects, w.bytes = w.objects+1, w.bytes+e.countedBytes()
	return nil
}

// seal moves the head's entries to a page. Like the digits of a counter, a full run of pages of one level becomes a
// page of the next. The levels in the head therefore descend, and each occurs fewer than pageEntries times.
func (w *manifestWriter) seal(ctx context.Context) error {
	full := page{entries: w.head.entries}
	w.head.entries = nil
	for level := uint8(0); ; level++ {
		r := full.summarize(max(w.start, w.head.end()))
		data := full.encode(w.shard)
		r.objectID, r.Level, r.PageBytes = w.newID(r.Offset), level, uint32(len(data))
		if err := w.store(ctx, r.name(), data); err != nil {
			return err
		}
		w.head.refs = append(w.head.refs, r)
		run := slices.IndexFunc(w.head.refs, func(r pageRef) bool { return r.Level <= level })
		if len(w.head.refs)-run < w.pageEntries {
			return nil
		}
		full = page{refs: slices.Clone(w.head.refs[run:])}
		w.head.refs = w.head.refs[:run]
	}
}

func (w *manifestWriter) store(ctx context.Context, name string, data []byte) error {
	w.written = append(w.written, name)
	return w.put(ctx, name, data)
}

// finish stores the head, unless the manifest is empty.
func (w *manifestWriter) finish(ctx context.Context) error {
	if w.head.end() == 0 {
		return nil
	}
	data := w.head.encode(w.shard)
	w.headName, w.headBytes = w.newID(w.head.end()).name(manifestSuffix), int64(len(data))
	return w.store(ctx, w.headName, data)
}

// describe makes t refer to the finished manifest.
func (w *manifestWriter) describe(t *metadata.Tier) {
	t.Manifest, t.ManifestBytes, t.ExpiredEnd = w.headName, w.headBytes, w.expiredEnd
	t.Objects, t.Bytes, t.MaxTimestamp = w.objects, w.bytes, w.head.summarize(0).MaxTimestamp
}
