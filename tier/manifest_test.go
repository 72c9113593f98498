package tier

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/objectstore"
	"github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newTestWriter(store objectstore.Store, dir string, pageEntries int) *manifestWriter {
	return &manifestWriter{
		shard: testShard, pageEntries: pageEntries,
		newID: func(off ids.Offset) objectID { return objectID{Offset: off, Generation: 1, Nonce: rand.Uint64()} },
		put:   func(ctx context.Context, name string, data []byte) error { return store.Put(ctx, dir+name, data) },
	}
}

// manifestModel changes a manifest and a plain list of entries in the same way.
type manifestModel struct {
	*testing.T
	rnd     *rand.Rand
	b       bucket
	store   *storetest.Memory
	w       *manifestWriter
	entries []entry
}

func (c *manifestModel) manifest() manifest {
	return manifest{head: &c.w.head, expiredEnd: c.w.expiredEnd, load: func(ctx context.Context, r *pageRef) (*page, error) {
		p, err := c.b.readPage(ctx, r.name(), int64(r.PageBytes))
		if err == nil && !r.describes(p) {
			c.Fatalf("%+v does not describe %+v", r, p)
		}
		return p, err
	}}
}

func (c *manifestModel) end() ids.Offset { return max(c.w.head.end(), c.w.expiredEnd) }

// add appends an entry that may leave a gap, or overlap earlier ones as after a repair.
func (c *manifestModel) add() {
	e := entry{objectID: objectID{Offset: c.end(), Generation: 1, Nonce: c.rnd.Uint64()}, Bytes: 1 + c.rnd.Int64N(9)}
	switch c.rnd.IntN(12) {
	case 0:
		e.Offset += 2
	case 1:
		for i := len(c.entries) - 1; i >= 0 && c.entries[i].End >= e.Offset && c.rnd.IntN(5) > 0; i-- {
			e.Offset = min(e.Offset, c.entries[i].Offset)
		}
	}
	e.End = max(c.end(), e.Offset) + 1 + ids.Offset(c.rnd.IntN(3))
	must(c, c.w.add(c.Context(), e))
	c.entries = append(c.entries, e)
	c.store.Set(c.b.dir+e.name(), make([]byte, e.Bytes))
}

// cutAt keeps the entries up to off, as a repair or an upload does.
func (c *manifestModel) cutAt(off ids.Offset) {
	m := c.manifest()
	head, err := m.prefix(c.Context(), off)
	must(c, err)
	m.head, c.w.head = head, *head
	c.w.objects, c.w.bytes, err = m.totals(c.Context())
	must(c, err)
	c.entries = slices.DeleteFunc(c.entries, func(e entry) bool { return e.End > off })
}

// expire removes the first n entries, and deletes what retention would.
func (c *manifestModel) expire(n int) {
	x := expiry{entries: c.entries[:n], end: c.entries[n-1].End}
	choose := func(r *pageRef) pageAction {
		x.pages = append(x.pages, *r)
		return enterPage
	}
	must(c, c.manifest().walk(c.Context(), 0, choose, func(p part) bool { return p.End <= x.end }))
	names, err := x.unusedObjects(c.Context(), c.manifest())
	must(c, err)
	for _, name := range names {
		c.store.Set(c.b.dir+name, nil)
	}
	c.entries, c.w.expiredEnd, c.w.start = c.entries[n:], x.end, x.end
	c.cutAt(c.end())
}

func (c *manifestModel) checkLookups() {
	m, ctx := c.manifest(), c.Context()
	from := c.w.start + ids.Offset(c.rnd.IntN(int(c.end()-c.w.start)+1))
	later := slices.DeleteFunc(slices.Clone(c.entries), func(e entry) bool { return e.End <= from })
	var got []entry
	must(c, m.walk(ctx, from, enterAll, func(p part) bool {
		got = append(got, p.entry)
		return true
	}))
	if !slices.Equal(got, later) || c.w.objects != int64(len(c.entries)) {
		c.Fatalf("from %d: got %v of %d, want %v of %d", from, got, c.w.objects, later, len(c.entries))
	}
	want := Range{from, c.end() + 1}
	for _, e := range later {
		if e.Offset > want.Start {
			want.End = e.Offset
			break
		}
		want.Start = e.End
	}
	if gap, err := m.firstGap(ctx, Range{from, c.end() + 1}); err != nil || gap != want {
		c.Fatalf("from %d: got the gap %v and %v, want %v", from, gap, err, want)
	}
}

// checkWindows checks that an audit sees each entry once, and then deletes what it would.
func (c *manifestModel) checkWindows() {
	tier, seen := &metadata.Tier{Generation: 1, Start: c.w.start}, 0
	for after, more := "", true; more; {
		w, err := c.b.listWindow(c.Context(), after)
		must(c, err)
		must(c, w.compare(c.Context(), tier, c.manifest(), func(_ part, damage error) bool {
			must(c, damage)
			seen++
			return true
		}))
		for _, name := range w.unlisted(ownerTags{}, tier) {
			c.store.Set(c.b.dir+name, nil)
		}
		after, more = w.last, w.more
	}
	stored := 0
	for name := range c.store.Objects() {
		if strings.HasSuffix(name, recordsSuffix) {
			stored++
		}
	}
	if seen != len(c.entries) || stored != seen {
		c.Fatalf("the audit has seen %d of %d entries, and has left %d objects", seen, len(c.entries), stored)
	}
}

func TestManifestWithPagesEqualsAPlainList(t *testing.T) {
	testutil.Slow(t)
	for seed := range uint64(20) {
		store := storetest.NewMemory()
		store.SetPageSize(1 + int(seed%7))
		store.Set("d/README", []byte("not ours"))
		c := &manifestModel{
			T: t, rnd: rand.New(rand.NewPCG(seed, 0)), b: bucket{store: store, shard: testShard, dir: "d/"}, store: store,
			w: newTestWriter(store, "d/", 2+int(seed%3)),
		}
		for range 300 {
			switch n, action := len(c.entries), c.rnd.IntN(40); {
			case action < 2 && n > 0:
				c.expire(1 + c.rnd.IntN(min(n, 9)))
			case action == 2 && n > 0:
				c.cutAt(c.entries[n-1-c.rnd.IntN(min(n, 12))].End - ids.Offset(c.rnd.IntN(2)))
			case action == 3:
				c.checkWindows()
			default:
				c.add()
			}
			c.checkLookups()
		}
	}
}

// bytesPerUpload returns the average size of the head and the pages that an upload writes, after the given number.
func bytesPerUpload(t testing.TB, objects int) float64 {
	const uploads = defaultPageEntries
	written := 0
	w := newTestWriter(nil, "", defaultPageEntries)
	w.put = func(_ context.Context, _ string, data []byte) error {
		written += len(data)
		return nil
	}
	for i := range ids.Offset(objects + uploads) {
		if w.written = nil; int(i) == objects {
			written = 0
		}
		must(t, w.add(t.Context(), entry{objectID: objectID{Offset: i}, End: i + 1}))
		if int(i) >= objects {
			must(t, w.finish(t.Context()))
		}
	}
	return float64(written) / uploads
}

func TestUploadWritesLittleManifestAtAnyAge(t *testing.T) {
	// Just below a power of the page size, the head has the most references.
	young, old := bytesPerUpload(t, 100), bytesPerUpload(t, defaultPageEntries*defaultPageEntries*defaultPageEntries-100)
	if old > 10*young {
		t.Errorf("an upload writes %.0f bytes, and %.0f in a young partition", old, young)
	}
}

func BenchmarkManifestBytesPerUpload(b *testing.B) {
	for b.Loop() {
		young, old := bytesPerUpload(b, 100), bytesPerUpload(b, 1_000_000)
		b.ReportMetric(young, "bytes-at-100")
		b.ReportMetric(old, "bytes-at-1M")
	}
}
