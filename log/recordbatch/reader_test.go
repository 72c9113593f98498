package recordbatch

import (
	"bytes"
	"errors"
	"runtime"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/klauspost/compress/zstd"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
)

func TestRecordReaderLargeBatches(t *testing.T) {
	// Use records of about decodeChunkBytes, and one that is much larger.
	var want []testRecord
	for i := range 30 {
		want = append(want, testRecord{
			Timestamp: int64(i), Key: bytes.Repeat([]byte{byte(i)}, 3),
			Value: bytes.Repeat([]byte{'a', byte(i)}, decodeChunkBytes/2-20+i),
		})
	}
	want = append(want, testRecord{Timestamp: 5, Value: bytes.Repeat([]byte("large"), 500_000)})
	want = append(want, jsonRecords(5000, 100)...)
	for _, codec := range allCodecs {
		batch := mustBuild(t, BuilderOptions{Codec: codec}, want)
		got, err := readStreaming(batch, DefaultMaxDecodedBytes)
		if err != nil {
			t.Fatalf("%v: %v", codec, err)
		}
		if !cmp.Equal(want, got, equalBytes) {
			t.Errorf("%v: records differ", codec)
		}
	}
}

func TestRecordReaderReadsOtherEncoders(t *testing.T) {
	testutil.SlowWithRace(t)
	want := jsonRecords(1000, 200)
	var records []byte
	h := Header{
		RecordCount: 1000, LastOffsetDelta: 999, BaseTimestamp: want[0].Timestamp, MaxTimestamp: want[999].Timestamp,
	}
	for i, p := range want {
		var err error
		if records, err = AppendRecord(records, int64(i), int32(i), p.Key, p.Value, nil); err != nil {
			t.Fatal(err)
		}
	}
	for form, c := range thirdPartyEncodings(t, records) {
		h.Attributes = int16(c.codec)
		got, err := readStreaming(rawBatch(h, c.b), DefaultMaxDecodedBytes)
		if err != nil {
			t.Errorf("%s: %v", form, err)
		} else if !cmp.Equal(want, got, equalBytes) {
			t.Errorf("%s: records differ", form)
		}
		if _, err := readStreaming(rawBatch(h, c.b), len(records)); err != nil {
			t.Errorf("%s, exactly at the limit: %v", form, err)
		}
		if _, err := readStreaming(rawBatch(h, c.b), len(records)-1); !errors.Is(err, ErrDecodedTooLarge) {
			t.Errorf("%s, over the limit: %v", form, err)
		}
		if _, err := readStreaming(rawBatch(h, c.b[:len(c.b)-1]), DefaultMaxDecodedBytes); err == nil {
			t.Errorf("%s: truncated input was accepted", form)
		}
	}
}

func TestDecodedSize(t *testing.T) {
	content := bytes.Repeat([]byte("0123456789abcdef"), 100_000)
	for form, c := range thirdPartyEncodings(t, content) {
		pauses := 0
		size, err := DecodedSize(c.codec, c.b, len(content), func() { pauses++ })
		if err != nil || size != len(content) {
			t.Errorf("%s: %d, %v, want %d", form, size, err, len(content))
		}
		if want := len(content) / decodeChunkBytes; c.codec != CodecNone && pauses < want {
			t.Errorf("%s: %d pauses, want at least %d", form, pauses, want)
		}
		if _, err := DecodedSize(c.codec, c.b, len(content)-1, func() {}); !errors.Is(err, ErrDecodedTooLarge) {
			t.Errorf("%s, over the limit: %v", form, err)
		}
	}
	if _, err := DecodedSize(codecCount, content, len(content), func() {}); !errors.Is(err, ErrCodec) {
		t.Errorf("unknown codec: %v", err)
	}
}

func TestDecodedSizeUsesBoundedMemory(t *testing.T) {
	testutil.Slow(t)
	const limit = 64 << 20
	for _, codec := range []Codec{CodecGzip, CodecLZ4, CodecZstd} {
		bomb, err := Compress(nil, codec, make([]byte, limit+1))
		if err != nil {
			t.Fatal(err)
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		if _, err := DecodedSize(codec, bomb, limit, func() {}); !errors.Is(err, ErrDecodedTooLarge) {
			t.Errorf("%v: %v", codec, err)
		}
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; used > limit/3 {
			t.Errorf("%v: allocated %d bytes with a limit of %d", codec, used, limit)
		}
	}
}

// The reader falls back to in-memory decompression when a later frame's window is too large to stream.
func TestRecordReaderLargeZstdWindow(t *testing.T) {
	encode := func(p []byte, window int) []byte {
		w, err := zstd.NewWriter(nil, zstd.WithWindowSize(window), zstd.WithEncoderConcurrency(1))
		if err != nil {
			t.Fatal(err)
		}
		return w.EncodeAll(p, nil)
	}
	value := make([]byte, 12<<20)
	first, err := AppendRecord(nil, 0, 0, nil, bytes.Repeat([]byte("first"), 100_000), nil)
	if err != nil {
		t.Fatal(err)
	}
	second, err := AppendRecord(nil, 0, 1, nil, value, nil)
	if err != nil {
		t.Fatal(err)
	}
	frames := append(encode(first, 1<<20), encode(second, 32<<20)...) // single-segment frame: window size = content size
	got, err := readStreaming(rawBatch(Header{
		Attributes: int16(CodecZstd), RecordCount: 2, LastOffsetDelta: 1,
	}, frames), DefaultMaxDecodedBytes)
	if err != nil {
		t.Fatal(err)
	}
	if len(got) != 2 || len(got[0].Value) != 500_000 || !bytes.Equal(got[1].Value, value) {
		t.Errorf("%d records", len(got))
	}
}

func TestRecordReaderErrors(t *testing.T) {
	good := []byte{12, 0, 0, 0, 1, 1, 0}
	for _, c := range []struct {
		name    string
		records []byte
		count   int32
		want    errcode.Kind
		index   int32
	}{
		{"one", good, 1, errcode.OK, -1},
		{"none", nil, 0, errcode.OK, -1},
		{"missing", good, 2, errcode.InvalidRecord, 1},
		{"too_many", append(append([]byte{}, good...), good...), 1, errcode.InvalidRecord, 1},
		{"cut", good[:5], 1, errcode.InvalidRecord, 0},
		{"length_cut", []byte{0x80}, 1, errcode.InvalidRecord, 0},
		{"length_overlong", []byte{0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80}, 1, errcode.InvalidRecord, 0},
		{"length_over_the_limit", []byte{0xfe, 0xff, 0xff, 0xff, 0x0f, 0, 0}, 1, errcode.InvalidRecord, 0},
		{"negative_length", []byte{1, 0, 0, 0, 0, 0, 0, 0}, 1, errcode.InvalidRecord, 0},
		{"offset_beyond_batch", []byte{12, 0, 0, 2, 1, 1, 0}, 1, errcode.InvalidRecord, 0},
	} {
		for _, codec := range allCodecs {
			t.Run(c.name+"/"+codec.String(), func(t *testing.T) {
				compressed, err := Compress(nil, codec, c.records)
				if err != nil {
					t.Fatal(err)
				}
				_, err = readStreaming(rawBatch(Header{Attributes: int16(codec), RecordCount: c.count}, compressed), 1000)
				wantKind(t, err, c.want, c.index)
			})
		}
	}
	if _, err := NewRecordReader(nil, 10); !errors.Is(err, ErrShort) {
		t.Errorf("empty input: %v", err)
	}
	if _, err := NewRecordReader(rawBatch(Header{RecordCount: 1}, good), 3); err != nil {
		t.Errorf("uncompressed over the limit: %v", err)
	}
	for _, codec := range allCodecs[1:] {
		_, err := readStreaming(rawBatch(Header{Attributes: int16(codec), RecordCount: 1},
			[]byte("this is not compressed")), 1000)
		if !errors.Is(err, ErrDecompress) {
			t.Errorf("%v of text: %v", codec, err)
		}
	}
}

func TestRecordReaderClose(t *testing.T) {
	for _, codec := range allCodecs {
		r, err := NewRecordReader(mustBuild(t, BuilderOptions{Codec: codec, BaseOffset: 3}, sampleRecords()),
			DefaultMaxDecodedBytes)
		if err != nil {
			t.Fatal(err)
		}
		if !r.Next() || r.Record.Offset != 3 || r.h.RecordCount != 5 {
			t.Errorf("%v: %+v, %v", codec, r.Record, r.Err())
		}
		r.Close()
		r.Close()
		if r.Next() {
			t.Errorf("%v: a record after Close", codec)
		}
	}
}

func TestReadersOfLargeRecordsExcludeEachOther(t *testing.T) {
	testutil.SlowWithRace(t)
	for size, want := range map[int]int{1 << 10: 0, DefaultMaxDecodedBytes: 1} {
		for codec := CodecGzip; codec.Known(); codec++ {
			batch := mustBuild(t, BuilderOptions{Codec: codec}, []testRecord{{Value: make([]byte, size)}})
			if codec == CodecGzip { // an empty last member hides the size
				members, err := Compress(batch[HeaderSize:], codec, nil)
				if err != nil {
					t.Fatal(err)
				}
				batch = rawBatch(Header{Attributes: 1, RecordCount: 1}, members)
			}
			r, err := NewRecordReader(batch, 2*DefaultMaxDecodedBytes)
			if err != nil {
				t.Fatal(err)
			}
			ok := r.Next()
			held := len(largeReader)
			r.Close()
			if !ok || held != want || len(largeReader) != 0 {
				t.Fatalf("%v, %d bytes: error %v, held %d slots, and %d after Close", codec, size, r.Err(), held, len(largeReader))
			}
		}
	}
}

func TestSizeHintIncludesAnOverstatedZstdContentSize(t *testing.T) {
	frame := []byte("\x28\xb5\x2f\xfd\xa0\x00\x00\x00\x04\x01\x00\x00") // declares 64 MiB, and has one empty block
	if got := DecodedSizeHint(CodecZstd, frame); got != 64<<20 {
		t.Errorf("got %d bytes, want 64 MiB", got)
	}
}
