package kafkaproto

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
)

// appendLargeBatches appends n batches of 300 KiB and returns the stored bytes.
func appendLargeBatches(t *testing.T, sh *fakeShard, n int) []byte {
	t.Helper()
	var all []byte
	for i := range n {
		all = append(all, appendValues(t, sh, string(bytes.Repeat([]byte{'a' + byte(i)}, 300<<10)))...)
	}
	return all
}

// fetchFrom fetches up to 400 KiB from partition 0, starting at offset from.
func fetchFrom(c *client, topic string, from ids.Offset) *kmsg.FetchResponseTopicPartition {
	req := newFetchRequest(topic, 0)
	req.Topics[0].Partitions[0].FetchOffset, req.Topics[0].Partitions[0].PartitionMaxBytes = int64(from), 400<<10
	return &c.roundTrip(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]
}

// Fake time keeps prefetchTTL from expiring between fetches.
func TestPrefetchServesSequentialFetches(t *testing.T) {
	synctest.Test(t, testPrefetchServesSequentialFetches)
}

func testPrefetchServesSequentialFetches(t *testing.T) {
	h := newFakePipeHarness(t, nil)
	sh := h.backend.shard(h.backend.addTopic("default", "a", 1), 0)
	want := appendLargeBatches(t, sh, 8)
	c := h.pipe()
	var got []byte
	for from := range ids.Offset(8) {
		got = append(got, fetchFrom(c, "a", from).RecordBatches...)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("read %d bytes, want %d as stored", len(got), len(want))
	}
	// Prefetching starts after the second fetch and stops at the log end, so each batch is read once.
	if n := sh.reads.Load(); n != 8 {
		t.Errorf("%d reads of the log for 8 fetches", n)
	}
	if used := counterValue(t, h.srv.metrics.prefetchUsed); used != 6 {
		t.Errorf("%v prefetches were used, want 6", used)
	}
	testutil.Eventually(t, "all response memory is released", func() bool { return h.srv.responseMemory.Used() == 0 })
}

func TestPrefetchDoesNotReturnDeletedRecords(t *testing.T) {
	h := newHarness(t, nil)
	sh := h.backend.shard(h.backend.addTopic("default", "a", 1), 0)
	appendLargeBatches(t, sh, 8)
	c := h.dial()
	fetchFrom(c, "a", 0)
	fetchFrom(c, "a", 1)
	testutil.Eventually(t, "a prefetch has run", func() bool { return sh.reads.Load() == 3 })
	sh.set(func() { sh.start = 3 })
	if p := fetchFrom(c, "a", 2); p.ErrorCode != 1 || len(p.RecordBatches) != 0 {
		t.Errorf("fetch of records deleted after the prefetch: error %d, %d bytes", p.ErrorCode, len(p.RecordBatches))
	}
	if p := fetchFrom(c, "a", 3); p.ErrorCode != 0 || len(p.RecordBatches) < 300<<10 {
		t.Errorf("fetch of remaining records: error %d, %d bytes", p.ErrorCode, len(p.RecordBatches))
	}
}

// A fetch that uses prefetched data also returns records appended after the prefetch, up to its own limits.
func TestPrefetchIsExtendedWithNewRecords(t *testing.T) {
	h := newHarness(t, nil)
	sh := h.backend.shard(h.backend.addTopic("default", "a", 1), 0)
	want := appendLargeBatches(t, sh, 3)
	c := h.dial()
	fetchFrom(c, "a", 0)
	fetchFrom(c, "a", 1)
	testutil.Eventually(t, "a prefetch has run", func() bool { return sh.reads.Load() == 3 })
	want = append(want, appendLargeBatches(t, sh, 4)...)
	req := newFetchRequest("a", 0)
	req.MinBytes, req.MaxWaitMillis = 1<<20, 5000
	req.Topics[0].Partitions[0].FetchOffset, req.Topics[0].Partitions[0].PartitionMaxBytes = 2, 50<<20
	p := &c.roundTrip(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]
	if rest := want[len(want)/7*2:]; !bytes.Equal(p.RecordBatches, rest) {
		t.Errorf("got %d bytes, want all %d", len(p.RecordBatches), len(rest))
	}
}

// Prefetched memory is released if the client stops fetching.
func TestPrefetchExpires(t *testing.T) {
	h := newHarness(t, nil)
	sh := h.backend.shard(h.backend.addTopic("default", "a", 1), 0)
	appendLargeBatches(t, sh, 8)
	for range 2 {
		c := h.dial()
		fetchFrom(c, "a", 0)
		fetchFrom(c, "a", 1)
		testutil.Eventually(t, "all response memory is released", func() bool {
			return h.srv.responseMemory.Used() == 0
		})
		_ = c.nc.Close()
	}
	testutil.Eventually(t, "two prefetches are counted as unused", func() bool {
		return counterValue(t, h.srv.metrics.prefetchUnused) == 2
	})
}

func TestPrefetchBacksOffWhenUnused(t *testing.T) {
	var tr prefetchState
	reads := 0
	for range 1000 { // no prefetch is used
		if tr.shouldPrefetch() {
			reads++
			tr.unused = true
		}
	}
	if reads > 30 {
		t.Errorf("%d wasted prefetches in 1000 fetches, want at most 30", reads)
	}
	tr.unused, tr.backoff, tr.skip = false, 0, 0
	for range 100 { // every prefetch is used
		if !tr.shouldPrefetch() {
			t.Fatal("backed off after a prefetch was used")
		}
		tr.unused = false
	}
}

// runPrefetched runs test after two fetches of three batches each, when the batches 6 to 8 have been prefetched.
func runPrefetched(t *testing.T, test func(t *testing.T, c *client, sh *fakeShard, batchBytes int)) {
	t.Helper()
	runFake(t, 1, nil, func(t *testing.T, _ *harness, c *client, shards []*fakeShard) {
		const batches = 9
		stored := appendValues(t, shards[0], slices.Repeat([]string{string(make([]byte, 100<<10))}, batches)...)
		fetchFrom(c, "a", 0)
		fetchFrom(c, "a", 3)
		synctest.Wait()
		if n := shards[0].reads.Load(); n != 3 {
			t.Fatalf("%d reads, want two fetches and a prefetch", n)
		}
		test(t, c, shards[0], len(stored)/batches)
	})
}

func TestPrefetchDoesNotExceedALoweredLimit(t *testing.T) {
	runPrefetched(t, func(t *testing.T, c *client, _ *fakeShard, batchBytes int) {
		req := newFetchRequest("a", 0)
		req.Topics[0].Partitions[0].FetchOffset, req.Topics[0].Partitions[0].PartitionMaxBytes = 6, int32(batchBytes)
		if got := len(onlyPartition(c.roundTrip(req)).RecordBatches); got != batchBytes {
			t.Errorf("got %d bytes, want %d", got, batchBytes)
		}
	})
}

func TestPrefetchDoesNotReturnRecordsThatAreDeletedWhileTheFetchWaits(t *testing.T) {
	for start, want := range map[ids.Offset]errcode.Kind{6: errcode.OK, 7: errcode.OffsetOutOfRange} {
		runPrefetched(t, func(t *testing.T, c *client, sh *fakeShard, _ int) {
			req := newFetchRequest("a", 0)
			req.MinBytes, req.MaxWaitMillis, req.Topics[0].Partitions[0].FetchOffset = 1<<20, 100, 6
			id := c.send(req)
			synctest.Wait()
			sh.set(func() { sh.start = start })
			wantCode(t, fmt.Sprint("log start ", start), onlyPartition(c.receive(req, id)).ErrorCode, want)
		})
	}
}
