package recordbatch

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
)

func describeRecords(t *testing.T, batch []byte) (list []string) {
	t.Helper()
	r, err := NewRecordReader(batch, DefaultMaxDecodedBytes)
	if err != nil || CheckCRC(batch) != nil {
		t.Fatalf("invalid batch: %v, %v", err, CheckCRC(batch))
	}
	defer r.Close()
	for r.Next() {
		list = append(list, fmt.Sprintf("%d %d %q", r.Record.Offset, r.Record.Timestamp, r.Record.Body()))
	}
	if r.Err() != nil {
		t.Fatal(r.Err())
	}
	return list
}

func TestSelectPreservesRecords(t *testing.T) {
	for codec := range codecCount {
		for _, logAppendTime := range []bool{false, true} {
			b := NewBuilder(nil, BuilderOptions{Codec: codec})
			for i := range 10 {
				b.Append(int64(1000+i), []byte{byte(i)}, bytes.Repeat([]byte{byte(i)}, 50), RecordHeader{Key: []byte("h")})
			}
			batch, err := b.Build()
			if err != nil {
				t.Fatal(err)
			}
			SetBaseOffset(batch, 100)
			SetMaxTimestamp(batch, 1009, logAppendTime)
			UpdateCRC(batch)
			all := describeRecords(t, batch)
			batch, _, err = Rebuild(nil, batch, RebuildOptions{
				Keep: func(r *Record) bool { return r.Offset != 104 }, DeleteHorizon: -1,
			})
			if err != nil {
				t.Fatal(err)
			}
			got := describeRecords(t, Select(batch, []int64{102, 104, 105}, 1000))
			if want := []string{all[2], all[5]}; !slices.Equal(got, want) {
				t.Errorf("%v: got %q, want %q", codec, got, want)
			}
			if Select(batch, []int64{104}, 1000) != nil || Select(batch, []int64{102, 105}, 100) != nil {
				t.Errorf("%v: returned an empty or oversized copy", codec)
			}
			batch[len(batch)-1]++
			if Select(batch, []int64{102}, 1000) != nil {
				t.Errorf("%v: copied a damaged batch", codec)
			}
		}
	}
}
