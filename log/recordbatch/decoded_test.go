package recordbatch

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
)

// batchWithGaps returns a batch of the offsets from 100 to 2099, without the multiples of seven.
func batchWithGaps(t testing.TB, codec Codec) []byte {
	t.Helper()
	b := NewBuilder(nil, BuilderOptions{Codec: codec})
	for i := range 2000 {
		b.Append(int64(i), nil, fmt.Appendf(nil, "%50d", i))
	}
	batch, err := b.Build()
	if err == nil {
		SetBaseOffset(batch, 100)
		batch, _, err = Rebuild(nil, batch, RebuildOptions{
			Keep: func(r *Record) bool { return r.Offset%7 != 0 }, DeleteHorizon: -1,
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	return batch
}

// readAt describes the records from an offset on, and counts the earlier ones that it had to parse.
func readAt(batch []byte, d *Decoded, from int64, maxBytes int) (records []string, passed int, _ error) {
	r, err := NewRecordReaderAt(batch, d, from, maxBytes)
	if err != nil {
		return nil, 0, err
	}
	defer r.Close()
	for r.Next() {
		r.SkipTo(from) // must never move back
		if rec := &r.Record; rec.Offset < from {
			passed++
		} else {
			records = append(records, fmt.Sprint(rec.Index, rec.Offset, rec.Timestamp, string(rec.Body())))
		}
	}
	return records, passed, r.Err()
}

func TestDecodedBatchIsReadFromAnyOffset(t *testing.T) {
	for codec := range codecCount {
		batch := batchWithGaps(t, codec)
		input := bytes.Clone(batch)
		d, err := Decode(input, 1<<20)
		if clear(input); err != nil || !bytes.Equal(d.Batch(), batch) {
			t.Fatalf("%v: the batch was not copied: %v", codec, err)
		}
		for _, from := range []int64{0, 100, 101, 105, 111, 1400, 2099, 2100} {
			want, _, _ := readAt(batch, nil, from, 1<<20)
			got, passed, err := readAt(batch, d, from, 1<<20)
			if err != nil || !slices.Equal(got, want) || passed > 10 {
				t.Errorf("%v from %d: %d records after %d others, %v; want %d", codec, from, len(got), passed, err, len(want))
			}
		}
		offsets := []int64{100, 105, 106, 107, 1500, 2099}
		if got := d.Select(offsets, 1000); got == nil || !bytes.Equal(got, Select(batch, offsets, 1000)) {
			t.Errorf("%v: Select differs", codec)
		}
		// The limit is only for decompression.
		if _, _, err := readAt(batch, d, 2000, 1000); errors.Is(err, ErrDecodedTooLarge) != (codec != CodecNone) {
			t.Errorf("%v with a low limit: %v", codec, err)
		}
		if _, err := Decode(batch, 1000); !errors.Is(err, ErrDecodedTooLarge) {
			t.Errorf("%v: decoding with a low limit: %v", codec, err)
		}
	}
}

func TestDecodeRejectsDamage(t *testing.T) {
	b := NewBuilder(nil, BuilderOptions{})
	b.Append(0, nil, nil)
	b.Append(0, nil, nil)
	batch, _ := b.Build()
	batch[HeaderSize+minRecordSize+3] = 0 // the offset delta of the second record
	if _, err := Decode(batch, 100); !errors.Is(err, ErrCRC) {
		t.Errorf("got %v, want ErrCRC", err)
	}
	UpdateCRC(batch)
	if _, err := Decode(batch, 100); err == nil || errors.Is(err, ErrCRC) {
		t.Errorf("got %v for a repeated offset", err)
	}
}

func FuzzDecodedAgreesWithStreaming(f *testing.F) {
	for codec := range codecCount {
		f.Add(batchWithGaps(f, codec), int64(1000))
	}
	f.Fuzz(func(t *testing.T, data []byte, from int64) {
		_, batch, _, err := Next(bytes.Clone(data))
		if err != nil {
			return
		}
		UpdateCRC(batch)
		d, err := Decode(batch, 1<<20)
		if err != nil {
			return
		}
		want, _, streamErr := readAt(batch, nil, from, 1<<20)
		if got, _, err := readAt(batch, d, from, 1<<20); err != nil || streamErr == nil && !slices.Equal(got, want) {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	})
}
