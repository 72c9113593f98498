package broker

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

// gzipZeros returns a gzip batch with one record of n zero bytes.
func gzipZeros(t *testing.T, n int) []byte {
	t.Helper()
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{Codec: recordbatch.CodecGzip})
	b.Append(0, []byte("k"), make([]byte, n))
	batch, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	return batch
}

func TestAppendAcceptsHighRatioBatchAndRejectsBomb(t *testing.T) {
	testutil.SlowWithRace(t)
	f := newFixture(t, log.SyncPeriodic)
	s := f.shard(t, f.meta.addTopic(t, "compacted", 1, map[string]string{"cleanup.policy": "compact"}), 0)
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{Codec: recordbatch.CodecGzip})
	const n = 60_000
	for range n {
		b.Append(f.now.UnixMilli(), []byte("k"), []byte(strings.Repeat("v", 200)))
	}
	batch, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	res, err := s.Append(AppendInput{Records: batch})
	if err != nil || res.Records != n {
		t.Errorf("batch of %d bytes: %v, %d records", len(batch), err, res.Records)
	}
	big := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{Codec: recordbatch.CodecZstd})
	big.Append(f.now.UnixMilli(), []byte("k"), make([]byte, 17<<20))
	bomb, err := big.Build()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Append(AppendInput{Records: bomb, ZstdAllowed: true}); errcode.Of(err) != errcode.BatchTooLarge {
		t.Errorf("bomb of %d bytes: %v, want batch too large", len(bomb), fmt.Sprint(err))
	}
}

const testMaxDecoded = 16 << 20

// validateThrough validates a gzip batch through l and returns the output limit of each decompression attempt.
func validateThrough(l *decompressLimiter, batch []byte) (limits []int, err error) {
	err = l.run("t", recordbatch.CodecGzip, batch, testMaxDecoded, func(limit int) error {
		limits = append(limits, limit)
		_, err := recordbatch.Validate(batch, recordbatch.ValidateOptions{
			RequireKeys: true, MaxDecodedBytes: testMaxDecoded, DecodeBytes: limit,
		})
		return err
	})
	return limits, err
}

func TestDecompressOutputLimits(t *testing.T) {
	l := newDecompressLimiter(2, 0, nil, newMetrics(nil))
	bomb := gzipZeros(t, testMaxDecoded+1)
	for _, tc := range []struct {
		name   string
		batch  []byte
		limits []int
		err    error
	}{
		{"normal", gzipZeros(t, 1000), []int{minNormalBytes}, nil},
		{"repetitive", gzipZeros(t, 1<<20), []int{minNormalBytes}, nil},
		{"high ratio", gzipZeros(t, minNormalBytes), []int{minNormalBytes, testMaxDecoded}, nil},
		{"bomb", bomb, []int{max(minNormalBytes, maxNormalRatio*len(bomb))}, recordbatch.ErrDecodedTooLarge},
	} {
		if limits, err := validateThrough(l, tc.batch); !errors.Is(err, tc.err) || !slices.Equal(limits, tc.limits) {
			t.Errorf("%s: got limits %d, %v; want %d, %v", tc.name, limits, err, tc.limits, tc.err)
		}
	}
	if limits, _ := validateThrough(l, make([]byte, 1<<20)); limits[0] != maxNormalBytes {
		t.Errorf("large batch: first limit = %d, want %d", limits[0], maxNormalBytes)
	}
}

func TestHighRatioBatchesDoNotDelayNormalBatches(t *testing.T) {
	normal, highRatio := gzipZeros(t, 1000), gzipZeros(t, minNormalBytes)
	synctest.Test(t, func(t *testing.T) {
		closing := make(chan struct{})
		l := newDecompressLimiter(2, 0, closing, newMetrics(nil))
		l.highRatio.acquire("t") // a bomb is being decompressed
		start := time.Now()
		var wg sync.WaitGroup
		for range 3 {
			wg.Go(func() {
				_, err := validateThrough(l, highRatio)
				if !errors.Is(err, ErrDecompressBusy) || errcode.Of(err) != errcode.Overloaded ||
					time.Since(start) != highRatioTimeout {
					t.Errorf("high-ratio batch: %v after %v", err, time.Since(start))
				}
			})
		}
		synctest.Wait()
		if _, err := validateThrough(l, normal); err != nil || time.Since(start) != 0 {
			t.Errorf("normal batch: %v after %v", err, time.Since(start))
		}
		wg.Wait()
		close(closing)
		if _, err := validateThrough(l, highRatio); !errors.Is(err, ErrClosed) {
			t.Errorf("after close: %v, want ErrClosed", err)
		}
		l.highRatio.release("t")
		wantIdleSlots(t, l.highRatio, 1)
	})
}

func TestAppendAcceptsOnlyBatchesThatReadersCanDecompress(t *testing.T) {
	const limit = 1 << 20
	for codec := recordbatch.CodecNone; codec.Known(); codec++ {
		f := newFixture(t, log.SyncNone)
		f.b.opts.MaxDecodedBytes, f.shared.MaxDecodedBytes = limit, limit
		s := f.shard(t, f.meta.addTopic(t, "orders", 1, map[string]string{"max.message.bytes": "9000000"}), 0)
		_, err := s.Append(AppendInput{Records: f.batch(t, codec, strings.Repeat("v", limit)), ZstdAllowed: true})
		if codec == recordbatch.CodecNone && err != nil || codec != recordbatch.CodecNone && errcode.Of(err) != errcode.BatchTooLarge {
			t.Errorf("%v batch above the limit: %v", codec, err)
		}
		_, err = s.Append(AppendInput{Records: f.batch(t, codec, strings.Repeat("v", limit-100)), ZstdAllowed: true})
		if err != nil {
			t.Errorf("%v batch below the limit: %v", codec, err)
		}
		if _, found, err := s.OffsetForTime(t.Context(), 0); !found || err != nil {
			t.Errorf("%v time lookup: found %v, error %v", codec, found, err)
		}
	}
}

func TestAppendLimitsEachDecompressedRecord(t *testing.T) {
	f := newFixture(t, log.SyncPeriodic)
	s := f.shard(t, f.meta.addTopic(t, "limited", 1, map[string]string{"max.decompressed.message.bytes": "1000"}), 0)
	const framingBytes = 7
	for _, c := range []struct {
		codec recordbatch.Codec
		size  int
		want  errcode.Kind
	}{
		{recordbatch.CodecGzip, 1000, errcode.OK},
		{recordbatch.CodecGzip, 1001, errcode.InvalidRecord},
		{recordbatch.CodecSnappy, 1001, errcode.InvalidRecord},
		{recordbatch.CodecNone, 1001, errcode.OK},
	} {
		b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{Codec: c.codec})
		for range 2 {
			b.Append(f.now.UnixMilli(), nil, make([]byte, c.size-framingBytes))
		}
		batch, err := b.Build()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Append(AppendInput{Records: batch}); errcode.Of(err) != c.want {
			t.Errorf("%v with records of %d bytes: got %v, want %v", c.codec, c.size, err, c.want)
		}
	}
}

// withRecords returns a batch that claims count records, and has data as its compressed records.
func withRecords(t *testing.T, codec recordbatch.Codec, count int, data []byte) []byte {
	t.Helper()
	batch := buildBatch(t, recordbatch.BuilderOptions{Codec: codec}, "v", make([]int64, count)...)
	return withHeader(t, append(batch[:recordbatch.HeaderSize], data...), func(h *recordbatch.Header) {
		h.Length = int32(recordbatch.HeaderSize + len(data) - recordbatch.LengthEnd)
	})
}

func TestMalformedCompressedBatchIsRejected(t *testing.T) {
	plain := func(timestamps ...int64) []byte {
		return buildBatch(t, recordbatch.BuilderOptions{}, "v", timestamps...)[recordbatch.HeaderSize:]
	}
	for codec := recordbatch.CodecGzip; codec.Known(); codec++ {
		compress := func(records []byte) []byte {
			data, err := recordbatch.Compress(nil, codec, records)
			if err != nil {
				t.Fatal(err)
			}
			return data
		}
		f := newFixture(t, log.SyncNone)
		s := f.shard(t, f.meta.addTopic(t, "t", 1, map[string]string{"retention.ms": "-1"}), 0)
		two, sameOffset := compress(plain(0, 0)), compress(bytes.Repeat(plain(0), 2))
		produce := func(s *Shard, desc string, count int, data []byte, want errcode.Kind) {
			_, err := s.Append(AppendInput{Records: withRecords(t, codec, count, data), ZstdAllowed: true})
			wantKind(t, fmt.Sprint(codec, ", ", desc), err, want)
		}
		produce(s, "truncated", 2, two[:len(two)-1], errcode.MalformedBatch)
		produce(s, "wrong offsets", 2, sameOffset, errcode.MalformedBatch)
		produce(s, "missing record", 3, two, errcode.InvalidRecord)
		produce(s, "extra record", 1, two, errcode.InvalidRecord)
		if end := s.Bounds().End; end != 0 {
			t.Errorf("%v: %d records were stored", codec, end)
		}
		produce(s, "intact", 2, two, errcode.OK)

		s = f.shard(t, f.meta.addTopic(t, "plain", 1, map[string]string{"compression.type": "uncompressed"}), 0)
		produce(s, "wrong offsets in a batch that is rebuilt", 2, sameOffset, errcode.OK)
		if got := readValues(t, s, 1); len(got) != 1 {
			t.Errorf("%v: offset 1 has the records %q, want one", codec, got)
		}
	}
}

func TestBusyTenantDoesNotBlockTheCompressedBatchesOfAnother(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		l := newDecompressLimiter(1, 0, nil, tb.b.metrics)
		tb.b.writes.decompress = l
		produce := func(s *Shard) {
			_, err := s.Append(AppendInput{Records: gzipZeros(t, 1000)})
			wantKind(t, s.Topic().Tenant, err, errcode.OK)
		}
		noisy := tb.shard(t, tb.meta.addStream(t, "noisy", "s", true, 1), 0)
		quiet := tb.shard(t, tb.meta.addStream(t, "quiet", "s", true, 1), 0)
		l.normal.acquire("noisy") // a large batch is being decompressed
		var wg sync.WaitGroup
		for range 10 {
			wg.Go(func() { produce(noisy) })
		}
		synctest.Wait()
		produce(quiet)
		if end := noisy.Bounds().End; end != 0 {
			t.Errorf("%d batches of the busy tenant used the last slot", end)
		}
		l.normal.release("noisy")
		wg.Wait()
	})
}

func TestBombsDoNotStarveTheRepetitiveBatchesOfAnotherTenant(t *testing.T) {
	repetitive := gzipZeros(t, minNormalBytes)
	synctest.Test(t, func(t *testing.T) {
		l := newDecompressLimiter(2, 0, nil, newMetrics(nil))
		var wg sync.WaitGroup
		for range 100 { // in arrival order, these would outlast the timeout
			wg.Go(func() {
				_ = l.withSlot(l.highRatio, "noisy", nil, func() error {
					time.Sleep(highRatioTimeout / 10)
					return nil
				})
			})
		}
		synctest.Wait()
		if _, err := validateThrough(l, repetitive); err != nil {
			t.Error(err)
		}
		wg.Wait()
	})
}

func TestMemoryBudgetLimitsConcurrentDecompressions(t *testing.T) {
	for maxSlots, want := range map[int]int{0: 9, 1: 1, 3: 3, 10: 9} {
		l := newDecompressLimiter(8, maxSlots, nil, newMetrics(nil))
		got := 0
		for l.normal.acquire(fmt.Sprint(got)) == nil {
			got++
		}
		if got != want {
			t.Errorf("with a limit of %d, %d tenants decompress at once, want %d", maxSlots, got, want)
		}
	}
}

func TestOneTenantDecompressesOnEveryCPU(t *testing.T) {
	l, got := newDecompressLimiter(8, 0, nil, newMetrics(nil)), 0
	for l.normal.acquire("t") == nil {
		got++
	}
	if got != 8 {
		t.Errorf("the tenant has %d slots", got)
	}
}
