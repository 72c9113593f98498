package tier

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/metadata"
)

func TestFinderSkipsListedObjectsAndOtherHistories(t *testing.T) {
	b, tags := bucket{store: storetest.NewMemory(), shard: testShard, dir: "d/"}, ownerTags{checksum: 100, takeover: 2}
	add := func(base ids.Offset, records int, takeover uint32) entry {
		id := objectID{Offset: base, Generation: 1, Owner: tags.checksum + takeover, Nonce: uint64(records)}
		object, x := buildObject(t, base, 1, records, 10)
		if err := b.store.Put(t.Context(), b.dir+id.name(recordsSuffix), object); err != nil {
			t.Fatal(err)
		}
		return x.entry(id)
	}
	// This history took over at offset 20, as number 2. Another one had number 1.
	lost, intact, last := add(0, 10, 0), add(10, 5, 0), add(20, 10, 2)
	add(0, 30, 0)
	add(15, 15, 1)
	if err := b.store.Delete(t.Context(), b.dir+lost.name()); err != nil {
		t.Fatal(err)
	}
	_, x := buildObject(t, 0, 1, 1, 10)
	tier := &metadata.Tier{
		Generation: 1, End: 40, Epochs: x.epochs, Takeovers: []metadata.TakeoverStart{{}, {Takeover: 2, Offset: 20}},
	}
	add(30, 10, 0)
	f := newFinder(b, tags, tier, Range{0, tier.End})
	if lostErr, intactErr := f.checkListed(t.Context(), &lost), f.checkListed(t.Context(), &intact); !isDamage(lostErr) || intactErr != nil {
		t.Errorf("got %v and %v", lostErr, intactErr)
	}
	must(t, f.checkListed(t.Context(), &intact)) // as for an object with two entries
	var got string
	for next := ids.Offset(0); next < tier.End; {
		c, resume, err := f.find(t.Context(), Range{next, tier.End})
		must(t, err)
		if next = resume; c != nil {
			e := &c.entry
			got, next = got+fmt.Sprintf("%d-%d:%d/%d ", e.Offset, e.End, e.Nonce, tags.takeoverOf(e.objectID)), e.End
		}
	}
	if want := fmt.Sprintf("0-20:30/0 20-%d:10/2 ", last.End); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestCopyReadsALargeShardWithoutItsManifestOnePageAtATime(t *testing.T) {
	store, reads := storetest.NewMemory(), atomic.Int64{}
	b, tags := bucket{store: store, shard: testShard, dir: "d/"}, ownerTags{}
	const objects = 4 * rebuiltPageObjects
	for i := range ids.Offset(objects) {
		object, _ := buildObject(t, 2*i, 1, 2, 1)
		store.Set(b.dir+objectID{Offset: 2 * i, Generation: 1}.name(recordsSuffix), object)
		// A corrupt leftover begins within each object.
		store.Set(b.dir+objectID{Offset: 2*i + 1, Generation: 1}.name(recordsSuffix), []byte("x"))
	}
	store.SetHook(func(_ context.Context, _ storetest.Op, _ string, do func() error) error {
		reads.Add(1)
		return do()
	})
	tier := &metadata.Tier{Generation: 1, End: 2 * objects, Epochs: []metadata.EpochStart{{Epoch: 7}}}
	tier.Takeovers = []metadata.TakeoverStart{{}}
	head, err := rebuildPage(t.Context(), b, tags, tier, nil)
	must(t, err)
	m := manifest{head: head, load: func(ctx context.Context, r *pageRef) (*page, error) {
		return rebuildPage(ctx, b, tags, tier, r)
	}}
	if first, _, err := m.first(t.Context(), objects); err != nil || first.Offset != objects || reads.Load() > 2*rebuiltPageObjects {
		t.Errorf("got %+v and %v after %d requests", first, err, reads.Load())
	}
	must(t, m.checkCovers(t.Context(), Range{0, tier.End}))
}
