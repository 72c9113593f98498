package tier

import (
	"bytes"
	"hash/crc32"
	"slices"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

var testShard = ids.ShardID{Topic: ids.TopicID{1, 2, 3}, Partition: 4}

// buildObject encodes chunks of the given number of batches, which have one record each.
func buildObject(t testing.TB, base ids.Offset, chunks, batches, valueBytes int) ([]byte, *index) {
	t.Helper()
	var object []byte
	x := &index{indexHeader: indexHeader{Topic: testShard.Topic, Partition: testShard.Partition, Created: 99}}
	x.epochs = []metadata.EpochStart{{Epoch: 7, Offset: base}}
	for range chunks {
		info, start := chunkInfo{Base: base, Aborted: 1}, len(object)
		for range batches {
			b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{BaseOffset: int64(base), LeaderEpoch: 7})
			b.Append(int64(base), nil, make([]byte, valueBytes))
			batch, err := b.Build()
			if err != nil {
				t.Fatal(err)
			}
			object, info.MaxTimestamp = append(object, batch...), int64(base)
			base++
		}
		info.End, info.BatchBytes = base, uint32(len(object)-start)
		object = appendAborted(object,
			log.AbortedTransaction{ProducerID: 5, First: info.Base, Marker: base, Stable: base + 1})
		info.Checksum = crc32.Checksum(object[start:], castagnoli)
		x.chunks = append(x.chunks, info)
	}
	return append(object, x.encode()...), x
}

// parseObject verifies an object whose index has the given size.
func parseObject(object []byte, indexBytes int) error {
	x, err := parseIndex(object[len(object)-indexBytes:], testShard)
	for i := 0; err == nil && i < len(x.chunks); i++ {
		_, _, err = parseChunk(object[x.position(i):x.position(i+1)], &x.chunks[i])
	}
	return err
}

// testPage returns a page with one reference, and the entry of an object that begins at offset 10.
func testPage(x *index) *page {
	return &page{refs: []pageRef{{End: 10, HasGap: true}}, entries: []entry{x.entry(objectID{Offset: 10})}}
}

func TestEveryFlippedBitOfAnObjectOrManifestIsDetected(t *testing.T) {
	object, x := buildObject(t, 10, 2, 2, 3)
	encoded := testPage(x).encode(testShard)
	parsers := map[*[]byte]func() error{
		&object: func() error { return parseObject(object, x.encodedBytes()) },
		&encoded: func() error {
			_, err := parsePage(encoded, testShard)
			return err
		},
	}
	for data, parse := range parsers {
		if err := parse(); err != nil {
			t.Fatal(err)
		}
		for bit := range 8 * len(*data) {
			(*data)[bit/8] ^= 1 << (bit % 8)
			if parse() == nil {
				t.Fatalf("bit %d of %d bytes is not protected", bit, len(*data))
			}
			(*data)[bit/8] ^= 1 << (bit % 8)
		}
	}
}

func TestFormatHasTheDocumentedSizesAndNames(t *testing.T) {
	_, x := buildObject(t, 0, 1, 1, 1)
	if index, one := x.encodedBytes(), len(testPage(x).encode(testShard)); index != 44+36+12+8 || one != 36+70+69+4 {
		t.Errorf("an index has %d bytes, and a manifest %d", index, one)
	}
	id := objectID{Offset: 30, Epoch: 2, Generation: 9, Owner: 0xab, Nonce: 0xcd}
	const name = "00000000000000000030-2-9-000000ab-00000000000000cd.records"
	if got, suffix, ok := parseName("dir/" + name); id.name(recordsSuffix) != name || got != id || suffix != recordsSuffix || !ok {
		t.Errorf("got %s and %+v", id.name(recordsSuffix), got)
	}
	for _, other := range []string{"", "." + name, name + ".tmp", name[1:], name[:len(name)-1]} {
		if _, _, ok := parseName(other); ok {
			t.Errorf("%q is taken for an object", other)
		}
	}
}

// The fuzz targets supply the right checksum, which the fuzzer would never find.

func FuzzIndex(f *testing.F) {
	_, x := buildObject(f, 10, 2, 1, 1)
	body, _ := cutChecksum(x.encode())
	f.Add(body)
	f.Fuzz(func(t *testing.T, body []byte) {
		data := appendChecksum(slices.Clone(body))
		if x, err := parseIndex(data, testShard); err == nil && (!bytes.Equal(x.encode(), data) || x.end() <= x.base()) {
			t.Errorf("accepted %+v", x)
		}
	})
}

func FuzzChunk(f *testing.F) {
	object, x := buildObject(f, 10, 1, 3, 1)
	f.Add(object[:x.position(1)], uint8(1), int64(10), int64(13))
	f.Fuzz(func(t *testing.T, data []byte, aborted uint8, base, end int64) {
		info := chunkInfo{
			Base: ids.Offset(base), End: ids.Offset(end), Aborted: uint32(aborted), Checksum: crc32.Checksum(data, castagnoli),
			BatchBytes: uint32(max(len(data)-abortedBytes*int(aborted), 0)),
		}
		blocks, list, err := parseChunk(data, &info)
		if err != nil || base >= end {
			return
		}
		if last := blocks[len(blocks)-1]; last.end != info.End || last.pos+last.bytes != info.BatchBytes || len(list) != int(aborted) {
			t.Errorf("got the blocks %+v for %+v", blocks, info)
		}
	})
}

func FuzzManifest(f *testing.F) {
	_, x := buildObject(f, 10, 1, 1, 1)
	body, _ := cutChecksum(testPage(x).encode(testShard))
	f.Add(body)
	f.Fuzz(func(t *testing.T, body []byte) {
		data := appendChecksum(slices.Clone(body))
		p, err := parsePage(data, testShard)
		if err != nil {
			return
		}
		if r := p.summarize(0); r.End != p.end() || r.Offset > r.End {
			t.Errorf("accepted %+v", p)
		}
		for _, e := range p.entries {
			if id, _, ok := parseName(e.name()); ok && id != e.objectID {
				t.Errorf("%s is parsed as %+v", e.name(), id)
			}
		}
	})
}
