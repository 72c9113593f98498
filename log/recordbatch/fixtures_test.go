package recordbatch

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// equalBytes is a cmp option that compares byte slices quickly and distinguishes nil from empty.
var equalBytes = cmp.Comparer(func(a, b []byte) bool { return bytes.Equal(a, b) && (a == nil) == (b == nil) })

var allCodecs = []Codec{CodecNone, CodecGzip, CodecSnappy, CodecLZ4, CodecZstd}

// testRecord holds the contents of a record in comparable form.
type testRecord struct {
	Timestamp  int64
	Key, Value []byte
	Headers    []RecordHeader
}

// sampleRecords returns records with null and empty fields, repeated headers and out-of-order timestamps.
func sampleRecords() []testRecord {
	return []testRecord{
		{Timestamp: 1000, Key: []byte("k"), Value: []byte("v")},
		{Timestamp: 1007, Key: nil, Value: nil},
		{Timestamp: 990, Key: []byte{}, Value: []byte{}},
		{Timestamp: 1 << 40, Key: []byte("key"), Value: bytes.Repeat([]byte("value"), 100), Headers: []RecordHeader{
			{Key: []byte("h"), Value: []byte("1")}, {Key: []byte("h"), Value: nil}, {Key: []byte{}, Value: []byte{}},
		}},
		{Timestamp: 1000, Value: bytes.Repeat([]byte{0}, 70_000)},
	}
}

func mustBuild(t testing.TB, o BuilderOptions, records []testRecord) []byte {
	t.Helper()
	b := NewBuilder(nil, o)
	for _, r := range records {
		b.Append(r.Timestamp, r.Key, r.Value, r.Headers...)
	}
	batch, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	return batch
}

// jsonRecords returns n records, each with size bytes of JSON-like text.
func jsonRecords(n, size int) []testRecord {
	rnd := rand.New(rand.NewPCG(1, 2))
	records := make([]testRecord, n)
	for i := range records {
		v := fmt.Appendf(nil, `{"id":%d,"name":"user-%d","score":%d,"text":"`, i, rnd.IntN(1e6), rnd.IntN(1e9))
		for len(v) < size-2 {
			v = append(v, byte('a'+rnd.IntN(26)))
		}
		records[i] = testRecord{Timestamp: 1_700_000_000_000 + int64(i), Value: append(v[:size-2], '"', '}')}
	}
	return records
}

// collect decodes decompressed records and returns them with their offsets.
func collect(h Header, records []byte) ([]testRecord, []int64, error) {
	var out []testRecord
	var offsets []int64
	it := Records(h, records)
	for it.Next() {
		out = append(out, copyRecord(&it.Record))
		offsets = append(offsets, it.Record.Offset)
	}
	return out, offsets, it.Err()
}

func copyRecord(r *Record) testRecord {
	p := testRecord{Timestamp: r.Timestamp, Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value)}
	for it := r.Headers(); ; {
		h, ok := it.Next()
		if !ok {
			return p
		}
		p.Headers = append(p.Headers, RecordHeader{Key: bytes.Clone(h.Key), Value: bytes.Clone(h.Value)})
	}
}

// mustRead verifies and decodes a batch, and returns its records and their offsets.
func mustRead(t testing.TB, batch []byte) ([]testRecord, []int64) {
	t.Helper()
	if err := CheckCRC(batch); err != nil {
		t.Fatal(err)
	}
	h, err := ParseHeader(batch)
	if err != nil {
		t.Fatal(err)
	}
	records, err := DecompressRecords(nil, h, batch, DefaultMaxDecodedBytes)
	if err != nil {
		t.Fatal(err)
	}
	out, offsets, err := collect(h, records)
	if err != nil {
		t.Fatal(err)
	}
	return out, offsets
}

// readStreaming decodes a batch with a RecordReader.
func readStreaming(batch []byte, maxBytes int) ([]testRecord, error) {
	r, err := NewRecordReader(batch, maxBytes)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	var out []testRecord
	for r.Next() {
		out = append(out, copyRecord(&r.Record))
	}
	return out, r.Err()
}
