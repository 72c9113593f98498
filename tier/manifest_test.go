package tier

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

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

// repairedParts are the entries of a manifest after repairs. No object has the offsets 8, 9 and 24. The second
// object at 14 also has the records of its two predecessors, and the one at 26 has lost its middle.
var repairedParts = func() (parts []part) {
	for i, p := range [][3]ids.Offset{ // the object's first offset, the first that is read from it, and the end
		{0, 0, 2},
		{2, 2, 4},
		{4, 4, 6},
		{6, 6, 8},
		{10, 10, 12},
		{12, 12, 14},
		{14, 14, 16},
		{16, 16, 17},
		{14, 17, 20},
		{20, 20, 21},
		{21, 21, 22},
		{22, 22, 24},
		{25, 25, 26},
		{26, 26, 27},
		{27, 27, 28},
		{26, 28, 30},
		{30, 30, 32},
		{32, 32, 33},
		{33, 33, 35},
		{35, 35, 36},
	} {
		id := objectID{Offset: p[0], Generation: 1, Nonce: uint64(i)}
		parts = append(parts, part{entry{objectID: id, End: p[2], Bytes: 1 << i}, p[1]})
	}
	parts[13].Continued, parts[15].objectID = true, parts[13].objectID
	return parts
}()

// pagedManifest has repairedParts in several levels of pages.
type pagedManifest struct {
	manifest
	loaded []pageRef
}

func newPagedManifest(t *testing.T) *pagedManifest {
	pages := map[string]*page{}
	w := newTestWriter(nil, "", 2)
	w.put = func(_ context.Context, name string, data []byte) (err error) {
		pages[name], err = parsePage(data, testShard)
		return err
	}
	for _, p := range repairedParts {
		must(t, w.add(t.Context(), p.entry))
	}
	m := &pagedManifest{manifest: manifest{head: &w.head}}
	m.load = func(_ context.Context, r *pageRef) (*page, error) {
		m.loaded = append(m.loaded, *r)
		return pages[r.name()], nil
	}
	return m
}

// takeLoaded returns the offsets of each page that was read since the last call, with any gap before it.
func (m *pagedManifest) takeLoaded() (pages []Range) {
	for _, r := range m.loaded {
		offsets := Range{End: r.End}
		last := slices.IndexFunc(repairedParts, func(p part) bool { return p.End == r.End })
		if previous := last - int(r.Objects); previous >= 0 {
			offsets.Start = repairedParts[previous].End
		}
		pages = append(pages, offsets)
	}
	m.loaded = nil
	return pages
}

func repairedPartsWhere(keep func(part) bool) []part {
	return slices.DeleteFunc(slices.Clone(repairedParts), func(p part) bool { return !keep(p) })
}

// A page outside the range may be damaged, and the number of pages grows with the age of the shard.
func TestLookupInAManifestFindsItsRangeAndReadsNoOtherPage(t *testing.T) {
	m := newPagedManifest(t)
	checkLoaded := func(r Range) {
		t.Helper()
		for _, page := range m.takeLoaded() {
			if page.End <= r.Start || page.Start >= r.End {
				t.Fatalf("the lookup of %v depends on the page for %v", r, page)
			}
		}
	}
	isGap := func(off ids.Offset) bool { return off == 8 || off == 9 || off == 24 || off >= 36 }
	for start := range ids.Offset(38) {
		later := repairedPartsWhere(func(p part) bool { return p.End > start })
		first, found, err := m.first(t.Context(), start)
		if err != nil || found != (len(later) > 0) || found && first != later[0] {
			t.Fatalf("a reader at %d would get %+v, %v, %v", start, first, found, err)
		}
		checkLoaded(Range{start, start + 1})
		for end := start + 1; end <= 38; end++ {
			r := Range{start, end}
			want := repairedPartsWhere(func(p part) bool { return p.End > start && p.base < end })
			if got, err := m.parts(t.Context(), r); err != nil || !slices.Equal(got, want) {
				t.Fatalf("before the local records %v are deleted, %v would be checked (%v), want %v", r, got, err, want)
			}
			checkLoaded(r)

			wantGap := Range{Start: start}
			for wantGap.Start < end && !isGap(wantGap.Start) {
				wantGap.Start++
			}
			for wantGap.End = wantGap.Start; wantGap.End < end && isGap(wantGap.End); {
				wantGap.End++
			}
			gap, err := m.firstGap(t.Context(), r)
			if bothEmpty := gap.isEmpty() && wantGap.Start == end; err != nil || gap != wantGap && !bothEmpty {
				t.Fatalf("the first offsets without an object in %v are %v (%v), want %v", r, gap, err, wantGap)
			}
			if i := slices.IndexFunc(m.loaded, func(r pageRef) bool { return !r.HasGap }); i >= 0 {
				t.Fatalf("the search for a gap in %v has read %+v, which has none", r, m.loaded[i])
			}
			checkLoaded(r)
			if err := m.checkCovers(t.Context(), r); errors.Is(err, errMissing) != (wantGap.Start < end) {
				t.Fatalf("the check of %v, whose first gap is %v, returned %v", r, wantGap, err)
			}
			checkLoaded(r)
		}
	}
}

func TestUnreadablePageIsNeverTakenForAGapOrAnEmptyOne(t *testing.T) {
	outage, missing := errors.New("timeout"), gapError(0, 1)
	for _, cause := range []error{outage, missing} {
		m := newPagedManifest(t)
		m.load = func(context.Context, *pageRef) (*page, error) { return nil, cause }
		if err := m.checkCovers(t.Context(), Range{0, 36}); !errors.Is(err, cause) {
			t.Errorf("the check returned %v, want %v", err, cause)
		}
		damaged := 0
		_, found, err := m.withoutDamagedPages(func(*pageRef, error) { damaged++ }).first(t.Context(), 0)
		if errors.Is(cause, outage) && (!errors.Is(err, outage) || damaged > 0) {
			t.Errorf("a repair would drop %d pages during an outage: %v", damaged, err)
		}
		if errors.Is(cause, missing) && (err != nil || !found || damaged == 0) {
			t.Errorf("a repair would not get past a lost page: %v, %v, %d damaged", found, err, damaged)
		}
	}
}

// Retention uses this to find out whether a later entry still needs an expired entry's object.
func TestWalkUpToAnOffsetFindsEveryObjectThatBeginsThere(t *testing.T) {
	m := newPagedManifest(t)
	for off := range ids.Offset(36) {
		var got []part
		must(t, m.walk(t.Context(), 0, enterUpTo(off), func(p part) bool {
			if p.Offset <= off {
				got = append(got, p)
			}
			return true
		}))
		if want := repairedPartsWhere(func(p part) bool { return p.Offset <= off }); !slices.Equal(got, want) {
			t.Fatalf("up to %d: got %v, want %v; an object that is in use could be deleted", off, got, want)
		}
		if i := slices.IndexFunc(m.loaded, func(r pageRef) bool { return r.Offset > off }); i >= 0 {
			t.Fatalf("up to %d: the later page %+v was read", off, m.loaded[i])
		}
		m.loaded = nil
	}
}

func TestPrefixOfAManifestHasAndCountsOnlyItsUnexpiredEntries(t *testing.T) {
	whole := newPagedManifest(t)
	for _, expired := range append([]part{{}}, repairedParts...) {
		for off := expired.End; off <= 37; off++ {
			m := whole.manifest
			m.expiredEnd = expired.End
			var err error
			m.head, err = m.prefix(t.Context(), off)
			must(t, err)
			for _, page := range whole.takeLoaded() {
				if page.End <= off {
					t.Fatalf("the prefix up to %d does not share the page for %v", off, page)
				}
			}
			// The pages and objects of such entries have been deleted.
			if slices.ContainsFunc(m.head.refs, func(r pageRef) bool { return r.End <= expired.End }) ||
				slices.ContainsFunc(m.head.entries, func(e entry) bool { return e.End <= expired.End }) {
				t.Fatalf("the head %+v keeps entries below %d, so it would grow forever", m.head, expired.End)
			}
			want := repairedPartsWhere(func(p part) bool { return expired.End < p.End && p.End <= off })
			got, err := m.parts(t.Context(), Range{0, 40})
			if err != nil || !slices.EqualFunc(got, want, func(a, b part) bool { return a.entry == b.entry }) {
				t.Fatalf("from %d to %d: got %v (%v), want %v", expired.End, off, got, err, want)
			}
			var wantBytes int64
			for _, p := range want {
				if !p.Continued {
					wantBytes += p.Bytes
				}
			}
			whole.loaded = nil
			objects, bytes, err := m.totals(t.Context())
			if err != nil || objects != int64(len(want)) || bytes != wantBytes {
				t.Fatalf("from %d to %d: retention would count %d objects with %d bytes (%v), want %d with %d",
					expired.End, off, objects, bytes, err, len(want), wantBytes)
			}
			if i := slices.IndexFunc(whole.loaded, func(r pageRef) bool { return r.Offset >= expired.End }); i >= 0 {
				t.Fatalf("counting from %d has read %+v, of which nothing has expired", expired.End, whole.loaded[i])
			}
			whole.loaded = nil
		}
	}
}

func TestTotalsCountADamagedPageInFull(t *testing.T) {
	m := newPagedManifest(t)
	m.expiredEnd = repairedParts[0].End
	m.load = func(context.Context, *pageRef) (*page, error) { return nil, errMissing }
	if objects, _, err := m.totals(t.Context()); err != nil || objects != int64(len(repairedParts)) {
		t.Errorf("got %d objects and %v, want %d", objects, err, len(repairedParts))
	}
}

func TestStoredManifestReadsEachPageOnceAndRejectsAnotherInItsPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newReadFixture(t, 0, 0)
		b := f.bucket(testShard)
		readAll := func() error {
			m, err := f.storedManifest(t.Context(), b, f.tier)
			for off := ids.Offset(0); err == nil && off < f.tier.End; off++ {
				var p part
				want := repairedPartsWhere(func(p part) bool { return p.End > off })[0]
				if p, _, err = m.first(t.Context(), off); err == nil && p != want {
					t.Fatalf("offset %d has the entry %+v", off, p)
				}
			}
			return err
		}
		if err := readAll(); err != nil {
			t.Errorf("a shard without objects: %v", err)
		}
		w := newTestWriter(f.store, b.dir, 2)
		for _, p := range repairedParts {
			must(t, w.add(t.Context(), p.entry))
		}
		must(t, w.finish(t.Context()))
		w.describe(f.tier)
		f.tier.End = w.head.end()
		reads := map[string]int{}
		f.store.SetHook(func(_ context.Context, _ storetest.Op, name string, do func() error) error {
			reads[name]++
			return do()
		})
		must(t, readAll())
		for name, n := range reads {
			if n > 1 {
				t.Errorf("%s was read %d times", name, n)
			}
		}
		f.store.Set(b.dir+w.written[0], f.store.Objects()[b.dir+w.written[1]])
		if err := readAll(); !errors.Is(err, errCorrupt) {
			t.Errorf("with the content of another page: got %v, want corruption", err)
		}
		f.store.Set(b.dir+w.written[0], nil)
		if err := readAll(); !errors.Is(err, errMissing) {
			t.Errorf("without the page: got %v, want it missing", err)
		}
	})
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
	testutil.SlowWithRace(t)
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

// becomeCopy lets another history of the cluster claim the store.
func (f repairFixture) becomeCopy() {
	tiering := f.metadata.Image().Tiering()
	foreign := tiering.Claim
	foreign.Count, foreign.Token = foreign.Count+10, foreign.Token+1
	f.store.Set(f.layout().storeDir()+tiering.StoreID, encodeClaim(foreign))
	f.settle()
}

func TestOnlyACopyMakesUpALostManifestFromTheListing(t *testing.T) {
	withSevenObjects(t, 70, func(t *testing.T, f repairFixture) {
		readHead := func() error {
			_, err := f.cachedManifest(t.Context(), f.bucket(f.shard), f.tier())
			return err
		}
		f.loseHead()
		if err := readHead(); !errors.Is(err, errMissing) {
			t.Fatalf("the owner got %v, want the loss reported", err)
		}
		f.becomeCopy()

		f.failStore(storetest.OpGet, manifestSuffix)
		if err := readHead(); !errors.Is(err, errStoreDown) {
			t.Errorf("during an outage, the copy got %v", err)
		}
		f.store.SetHook(nil)
		f.expectRecords(0, 71)

		o, err := f.Ownership(t.Context())
		for i := 0; err == nil && o.Obstacle != nil && i < 100; i++ {
			f.sleep(tickInterval)
			o, err = f.TakeOver(t.Context(), o.FoundID())
		}
		must(t, errors.Join(err, o.Obstacle))
		if err := readHead(); !errors.Is(err, errMissing) {
			t.Errorf("after the takeover, an upload would build on the made-up head: got %v", err)
		}
	})
}
