package log

import (
	"bytes"
	"encoding/binary"
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/felixlog/felix/internal/ids"
)

func TestSnapshotRoundTrip(t *testing.T) {
	table := newProducerTable(100, 64)
	for i := range int64(20) {
		for s := range int32(i * 5) {
			table.append(producerHeader(i, int16(i), s, 1), ids.Offset(s), 500+i)
		}
	}
	table.append(producerHeader(77, 3, -1, 1), 5, 900)
	b := table.appendSnapshot([]byte("prefix"), 1234)[6:]
	got := newProducerTable(100, 64)
	off, err := got.loadSnapshot(b)
	if err != nil || off != 1234 {
		t.Fatal(off, err)
	}
	all := cmp.AllowUnexported(producerTable{}, producer{}, batchMetadata{})
	for p, q := table.lru.Front(), got.lru.Front(); p != nil || q != nil; p, q = p.node.Next(), q.node.Next() {
		if diff := cmp.Diff(p, q, all, cmpopts.IgnoreFields(producer{}, "node")); diff != "" {
			t.Fatalf("(-want +got):\n%s", diff)
		}
	}
	if again := got.appendSnapshot(nil, 1234); string(again) != string(b) {
		t.Error("re-encoding produced different bytes")
	}
	for n := range b {
		if _, err := newProducerTable(100, 64).loadSnapshot(b[:n]); !errors.Is(err, errSnapshot) {
			t.Fatalf("truncated to %d bytes: %v", n, err)
		}
	}
}

func FuzzSnapshot(f *testing.F) {
	table := newProducerTable(100, 64)
	f.Add(table.appendSnapshot(nil, 0))
	for i := range int32(3) {
		table.append(producerHeader(int64(i), 1, i, 2), 5, 100)
		table.append(producerHeader(nativeID, 0, i, 2), 5, 100)
	}
	f.Add(table.appendSnapshot(nil, 12))
	table.byID[1].txnStart, table.byID[1].coordinatorEpoch = 5, 3
	f.Add(table.appendSnapshot(nil, 12))
	f.Fuzz(func(t *testing.T, b []byte) {
		if b = bytes.Clone(b); len(b) >= snapshotHeaderBytes { // fix the checksum so that inputs reach the parser
			binary.BigEndian.PutUint32(b[24:], snapshotCRC(b))
		}
		table := newProducerTable(1<<20, 64)
		off, err := table.loadSnapshot(b)
		if err != nil {
			return
		}
		again := newProducerTable(1<<20, 64)
		if o, err := again.loadSnapshot(table.appendSnapshot(nil, off)); err != nil || o != off ||
			again.len() != table.len() {
			t.Fatalf("%d, %v", o, err)
		}
	})
}
