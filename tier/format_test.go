package tier

import (
	"bytes"
	"hash/crc32"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// The files in testdata/format have the bytes that are in users' buckets. Nothing generates them: if a test here fails,
// correct the code. Every field is set by name and has its own value, so that a change of their order shows.

var pinnedShard = ids.ShardID{
	Topic: ids.TopicID{11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26}, Partition: 27,
}

// pinned returns the content of a file, and checks that it equals what this build has written.
func pinned(t *testing.T, name string, written []byte) []byte {
	t.Helper()
	stored, err := os.ReadFile(filepath.Join("testdata", "format", name))
	testutil.Must(t, err)
	if !bytes.Equal(written, stored) {
		t.Errorf("the format of %s has changed:\nwritten %x\nstored  %x", name, written, stored)
	}
	return stored
}

func expectDecoded[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("decoded %+v, want %+v", got, want)
	}
}

func TestStoredFormatOfTheClaim(t *testing.T) {
	want := metadata.Claim{Takeover: 2, Count: 3, Token: 0xf102030405060708, AtMs: 1_700_000_000_004, Released: true}
	got, err := parseClaim(pinned(t, "claim", encodeClaim(want)))
	testutil.Must(t, err)
	expectDecoded(t, got, want)
}

func TestStoredFormatOfAnObject(t *testing.T) {
	const created = 1_700_000_000_009
	want := &index{
		indexHeader: indexHeader{
			Magic: [6]byte([]byte("FLXIDX")), Version: 1, Topic: pinnedShard.Topic, Partition: pinnedShard.Partition,
			Created: created, Chunks: 2, Epochs: 3,
		},
		chunks: []chunkInfo{
			{Base: 100, End: 102, MaxTimestamp: 5101, Aborted: 2},
			{Base: 102, End: 103, MaxTimestamp: 5102, Aborted: 1},
		},
		epochs: []metadata.EpochStart{{Epoch: 7, Offset: 100}, {Epoch: 8, Offset: 101}, {Epoch: 9, Offset: 102}},
	}
	aborted := []log.AbortedTransaction{
		{ProducerID: 31, First: 92, Marker: 104, Stable: 95}, {ProducerID: 32, First: 96, Marker: 105, Stable: 106},
	}
	var out bytes.Buffer
	w := newObjectWriter(&out, pinnedShard, 100, created)
	for i := range want.chunks {
		c, start := &want.chunks[i], out.Len()
		for off := int64(c.Base); off < int64(c.End); off++ {
			b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{BaseOffset: off, LeaderEpoch: int32(off - 93)})
			b.Append(5000+off, []byte("key"), []byte("value"))
			batch, err := b.Build()
			testutil.Must(t, err)
			testutil.Must(t, w.addBatches(batch, c.End))
			c.BatchBytes += uint32(len(batch))
		}
		w.aborted = func(_, _ ids.Offset) ([]log.AbortedTransaction, error) { return aborted[i:], nil }
		testutil.Must(t, w.finishChunk())
		c.Checksum = crc32.Checksum(out.Bytes()[start:], crc32.MakeTable(crc32.Castagnoli))
	}
	_, err := w.finish()
	testutil.Must(t, err)

	stored := pinned(t, "object.records", out.Bytes())
	got, err := parseIndex(stored[want.position(2):], pinnedShard)
	testutil.Must(t, err)
	expectDecoded(t, got, want)
	for i := range got.chunks {
		_, list, err := parseChunk(stored[got.position(i):got.position(i+1)], &got.chunks[i])
		testutil.Must(t, err)
		expectDecoded(t, list, aborted[i:])
	}
}

func TestStoredFormatOfAnAcceptedLoss(t *testing.T) {
	want := []gapMarker{
		{offset: 200, Marker: recordbatch.Marker{
			ProducerID: 41, ProducerEpoch: 42, CoordinatorEpoch: 43, Commit: true, First: 144, Stable: 145,
		}},
		{offset: 205, Marker: recordbatch.Marker{
			ProducerID: 51, ProducerEpoch: 52, CoordinatorEpoch: 53, First: 154, Stable: 155,
		}},
	}
	written, wantIndex, err := encodeGap(pinnedShard, Range{Start: 200, End: 210}, want, 6, 1_700_000_000_007)
	testutil.Must(t, err)
	stored := pinned(t, "loss.records", written)
	x, err := parseIndex(stored[wantIndex.position(1):], pinnedShard)
	testutil.Must(t, err)
	expectDecoded(t, x, wantIndex)
	_, aborted, err := parseChunk(stored[:x.position(1)], &x.chunks[0])
	testutil.Must(t, err)
	expectDecoded(t, aborted, []log.AbortedTransaction{{ProducerID: 51, First: 154, Marker: 205, Stable: 155}})
	var got []gapMarker
	batches := log.Transfer{Chunks: []log.Chunk{{Data: stored[:x.chunks[0].BatchBytes]}}}
	testutil.Must(t, batches.EachBatch(func(h recordbatch.Header, batch []byte) error {
		if m, ok := recordbatch.ParseMarker(&h, batch); ok {
			got = append(got, gapMarker{Marker: m, offset: ids.Offset(h.BaseOffset)})
		}
		return nil
	}))
	expectDecoded(t, got, want)
}

func TestStoredFormatOfAManifest(t *testing.T) {
	refs := []pageRef{{
		objectID: objectID{Offset: 100, Epoch: 101, Generation: 102, Owner: 103, Nonce: 104},
		End:      105, MaxTimestamp: 106, Objects: 107, Bytes: 108, PageBytes: 109, Level: 3, HasGap: true,
	}}
	entries := []entry{{
		objectID: objectID{Offset: 200, Epoch: 201, Generation: 202, Owner: 203, Nonce: 204},
		End:      205, Bytes: 2006, MaxTimestamp: 207, Created: 208, IndexBytes: 209, Continued: true,
	}, {
		objectID: objectID{Offset: 300, Epoch: 301, Generation: 302, Owner: 303, Nonce: 304},
		End:      305, Bytes: 3006, MaxTimestamp: 307, Created: 308, IndexBytes: 309,
	}}
	for name, want := range map[string]*page{
		"head.manifest": {refs: refs, entries: entries},
		"entries.page":  {refs: []pageRef{}, entries: entries},
		"refs.page":     {refs: refs, entries: []entry{}},
	} {
		got, err := parsePage(pinned(t, name, want.encode(pinnedShard)), pinnedShard)
		testutil.Must(t, err)
		expectDecoded(t, got, want)
	}
}

func TestStoredFormatOfNames(t *testing.T) {
	created, l := time.Unix(1_700_000_000, 0), layout{clusterID: "my/cluster"}
	tags := tagsOf(&metadata.Tiering{StoreID: "storeid", Claim: metadata.Claim{Takeover: 5}})
	want := objectID{
		Offset: 1234, Epoch: 56, Generation: 78, Owner: tags.current(), Nonce: newNonce(created)&^0xffffffff | 0xabc,
	}
	suffixes := []string{recordsSuffix, manifestSuffix, pageSuffix}
	names := []string{l.storeDir() + "storeid"}
	for _, suffix := range suffixes {
		names = append(names, l.shardDir(pinnedShard)+want.name(suffix))
	}
	for i, name := range strings.Fields(string(pinned(t, "names", []byte(strings.Join(names, "\n")+"\n"))))[1:] {
		got, suffix, ok := parseName(name)
		if !ok || got != want || suffix != suffixes[i] || !got.created().Equal(created) || tags.takeoverOf(got) != 5 {
			t.Errorf("%s is parsed as %+v", name, got)
		}
	}
}

func TestStoredFormatOfTheOwnersNote(t *testing.T) {
	want := ownerNote{Version: 1, Host: "drill-1", Address: "[fd00::7]:9092"}
	expectDecoded(t, parseNote(pinned(t, "note"+noteSuffix, want.encode())), want)
}
