package log

import (
	"bytes"
	"encoding/binary"
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// sampleIndex returns an index of n 100-byte batches, with an entry for every fourth batch.
func sampleIndex(n int) (*index, indexHeader) {
	x := newIndex()
	prefix := make([]byte, batchPrefixBytes)
	for i := range int64(n) {
		prefix[3] = byte(i)
		h := recordbatch.Header{BaseOffset: 50 + i*2, MaxTimestamp: 1000 + i%5}
		x.add(i*2, segmentHeaderBytes+i*100, prefix, &h, 400)
	}
	head := indexHeader{
		identity: 7, base: 50, end: 50 + ids.Offset(n)*2, fileBytes: segmentHeaderBytes + int64(n)*100,
		maxTimestamp: x.maxTimestamp, firstTimestamp: 1000,
		blockCRC: x.blockCRC, prefixCRC: x.prefixCRC,
	}
	if n > 0 {
		head.epochs = epochTable{{1, 50}, {4, 51}}
	} else {
		head.end, head.firstTimestamp = 50, noTimestamp
	}
	return x, head
}

func TestIndexFileRoundTrip(t *testing.T) {
	for _, n := range []int{0, 1, 4, 5, 100} {
		x, head := sampleIndex(n)
		b := appendIndexFile([]byte("xx"), head, x.view())[2:]
		got, y, err := parseIndexFile(b)
		if err != nil {
			t.Fatalf("%d batches: %v", n, err)
		}
		head.entries, head.entryCRC = got.entries, got.entryCRC
		if diff := cmp.Diff(head, got, cmp.AllowUnexported(indexHeader{}, epochStart{})); diff != "" {
			t.Errorf("%d batches (-want +got):\n%s", n, diff)
		}
		if diff := cmp.Diff(x.view(), y.view(), cmp.AllowUnexported(indexEntry{})); diff != "" {
			t.Errorf("%d batches (-want +got):\n%s", n, diff)
		}
		if y.prefixCRC != x.prefixCRC || y.blockCRC != x.blockCRC || y.lastEntryPos != x.lastEntryPos ||
			y.maxTimestamp != x.maxTimestamp {
			t.Errorf("%d batches: running state differs", n)
		}
		for cut := range b {
			if _, _, err := parseIndexFile(b[:cut]); !errors.Is(err, errIndex) {
				t.Fatalf("truncated to %d of %d bytes: %v", cut, len(b), err)
			}
		}
	}
}

func FuzzIndexFile(f *testing.F) {
	for _, n := range []int{0, 1, 9} {
		x, head := sampleIndex(n)
		f.Add(appendIndexFile(nil, head, x.view()))
		head.aborted = []AbortedTransaction{{ProducerID: 1, First: 50, Marker: 52, Stable: 53}}
		f.Add(appendIndexFile(nil, head, x.view()))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		b = bytes.Clone(b)
		if len(b) >= indexHeaderBytes { // fix the checksums so that inputs reach the parser
			need := indexHeaderBytes + int(b[15])*indexEpochBytes
			if need <= len(b) {
				binary.BigEndian.PutUint32(b[72:], crcOf(b[need:]))
				binary.BigEndian.PutUint32(b[76:], indexHeaderCRC(b[:need]))
			}
		}
		head, x, err := parseIndexFile(b)
		if err != nil {
			return
		}
		if again := appendIndexFile(nil, head, x.view()); string(again) != string(b) {
			t.Fatal("re-encoding produced different bytes")
		}
	})
}
