package tier

import (
	"fmt"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/metadata"
)

func TestSurveyKeepsIntactEntriesAndSkipsOtherHistories(t *testing.T) {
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
	listing, err := b.list(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for want, listed := range map[string]manifest{
		"0-10:30/0 10-15:5/0 0-20:30/0 20-30:10/2 ": {lost, intact, last},
		"0-20:30/0 20-30:10/2 ":                     nil,
	} {
		s, err := b.survey(t.Context(), tags, tier, listed, listing, tier.End)
		var got string
		for _, e := range s.entries {
			got += fmt.Sprintf("%d-%d:%d/%d ", e.Offset, e.End, e.Nonce, tags.takeoverOf(e.objectID))
		}
		if err != nil || got != want {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
}
