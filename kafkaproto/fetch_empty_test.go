package kafkaproto

import (
	"bytes"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/log/recordbatch"
)

func newKafkaGoFetch(offset int64, limit int32) *kmsg.FetchRequest {
	req := newBrodFetch()
	p := &req.Topics[0].Partitions[0]
	p.LogStartOffset, p.FetchOffset, p.PartitionMaxBytes = 0, offset, limit
	req.MinBytes, req.MaxBytes, req.MaxWaitMillis = 1, limit, 2000
	return req
}

// appendEmptied appends n batches that have one offset and no record.
func appendEmptied(t *testing.T, sh *fakeShard, n int) {
	t.Helper()
	for range n {
		appendValues(t, sh, "x")
		sh.set(func() {
			last := len(sh.batches) - 1
			sh.batches[last].data = recordbatch.Empty(int64(sh.batches[last].next-1), 1, 0)
		})
	}
}

func TestOnlyKafkaGoGetsNoEmptyBatches(t *testing.T) {
	h := newHarness(t, nil)
	sh := h.backend.shard(h.backend.addTopic("default", "a", 1), 0)
	appendEmptied(t, sh, 3)
	first := appendValues(t, sh, "a")
	appendEmptied(t, sh, 2)
	both := slices.Concat(first, appendValues(t, sh, "b"))
	appendEmptied(t, sh, 1)
	for limit, want := range map[int32][]byte{1: first, 1 << 20: both} {
		if p := onlyPartition(h.dial().roundTrip(newKafkaGoFetch(0, limit))); !bytes.Equal(p.RecordBatches, want) {
			t.Errorf("limit %d: got %+v", limit, p)
		}
	}
	for _, req := range []*kmsg.FetchRequest{newFetchRequest("a", 0), newBrodFetch()} {
		if p := onlyPartition(h.dial().roundTrip(req)); len(p.RecordBatches) != len(both)+6*recordbatch.HeaderSize {
			t.Errorf("version %d: got %+v", req.Version, p)
		}
	}
}

func TestKafkaGoWaitsAfterTheLastEmptyBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakePipeHarness(t, nil)
		sh := h.backend.shard(h.backend.addTopic("default", "a", 1), 0)
		appendEmptied(t, sh, 2)
		c, req, began := h.pipe(), newKafkaGoFetch(0, 1<<20), time.Now()
		p := onlyPartition(c.roundTrip(req))
		if p.ErrorCode != 0 || len(p.RecordBatches) != 0 || time.Since(began) != 2*time.Second+kafkaGoWaitMargin {
			t.Errorf("got %+v after %v", p, time.Since(began))
		}
		id := c.send(req)
		time.Sleep(time.Second)
		stored, began := appendValues(t, sh, "a"), time.Now()
		if p = onlyPartition(c.receive(req, id)); !bytes.Equal(p.RecordBatches, stored) || time.Since(began) > 0 {
			t.Errorf("got %+v after %v", p, time.Since(began))
		}
	})
}

func TestKafkaGoPassesThousandsOfEmptyBatchesInOneFetch(t *testing.T) {
	const empty = 3000
	synctest.Test(t, func(t *testing.T) {
		h := newFakePipeHarness(t, nil)
		sh := h.backend.shard(h.backend.addTopic("default", "a", 1), 0)
		appendEmptied(t, sh, empty)
		stored := appendValues(t, sh, "a")
		appendEmptied(t, sh, empty)
		c := h.pipe()
		if p := onlyPartition(c.roundTrip(newKafkaGoFetch(0, 1000))); !bytes.Equal(p.RecordBatches, stored) {
			t.Errorf("got %+v", p)
		}
		// Even with a tiny limit, the fetch at the end needs only a few reads, and then waits.
		sh.reads.Store(0)
		began := time.Now()
		p := onlyPartition(c.roundTrip(newKafkaGoFetch(empty+1, 1)))
		if p.ErrorCode != 0 || len(p.RecordBatches) != 0 || time.Since(began) < 2*time.Second || sh.reads.Load() > 10 {
			t.Errorf("got %+v after %v and %d reads", p, time.Since(began), sh.reads.Load())
		}
	})
}

func TestKafkaGoGetsNoBatchForAGapAtTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakePipeHarness(t, nil)
		sh := h.backend.shard(h.backend.addTopic("default", "a", 1), 0)
		appendValues(t, sh, "a")
		sh.set(func() { sh.hw, sh.end = 7, 7 })
		c, req := h.pipe(), newKafkaGoFetch(1, 1<<20)
		id := c.send(req)
		synctest.Wait()
		stored := appendValues(t, sh, "b")
		if p := onlyPartition(c.receive(req, id)); !bytes.Equal(p.RecordBatches, stored) {
			t.Errorf("got %+v", p)
		}
	})
}

func TestKafkaGoGetsTheErrorOfAReadAfterEmptyBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakePipeHarness(t, nil)
		sh := h.backend.shard(h.backend.addTopic("default", "a", 1), 0)
		appendEmptied(t, sh, 2)
		c, req := h.pipe(), newKafkaGoFetch(0, 1<<20)
		id := c.send(req)
		synctest.Wait()
		sh.set(func() { sh.readErr = errcode.New(errcode.StorageFailed, "disk failure") })
		appendValues(t, sh, "a")
		if p := onlyPartition(c.receive(req, id)); p.ErrorCode != kerr.KafkaStorageError.Code {
			t.Errorf("got %+v", p)
		}
	})
}

func TestKafkaGoNoticesANewLeaderWhileItWaitsAfterEmptyBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakePipeHarness(t, nil)
		sh := h.backend.shard(h.backend.addTopic("default", "a", 1), 0)
		appendEmptied(t, sh, 2)
		c, req, began := h.pipe(), newKafkaGoFetch(0, 1<<20), time.Now()
		id := c.send(req)
		synctest.Wait()
		sh.failWaiters(errcode.New(errcode.NotLeader, "the term has ended"))
		if c.receive(req, id); time.Since(began) > 0 {
			t.Errorf("the response took %v", time.Since(began))
		}
	})
}

func newKafkaJSFetch(partitions ...int32) *kmsg.FetchRequest {
	req := newFetchRequest("a", partitions...)
	req.SetVersion(11)
	req.MaxWaitMillis = 2000
	return req
}

func TestKafkaJSGetsTheRecordsAfterEmptyBatches(t *testing.T) {
	// A fetch with a high min_bytes reads only after it has waited.
	for _, minBytes := range []int32{1, 1 << 20} {
		synctest.Test(t, func(t *testing.T) {
			const idle = 2 * maxEmptyReads
			h := newFakePipeHarness(t, nil)
			topic := h.backend.addTopic("default", "a", idle+1)
			var partitions []int32
			for i := range int32(idle + 1) {
				appendEmptied(t, h.backend.shard(topic, i), 2)
				partitions = append(partitions, i)
			}
			stored := appendValues(t, h.backend.shard(topic, idle), string(make([]byte, 5000)))
			req := newKafkaJSFetch(partitions...)
			req.MinBytes, req.Topics[0].Partitions[idle].PartitionMaxBytes = minBytes, 1000
			got := h.pipe().roundTrip(req).(*kmsg.FetchResponse).Topics[0].Partitions
			if !bytes.Equal(got[idle].RecordBatches, stored) {
				t.Errorf("min_bytes %d: got %d bytes, want the oversized batch", minBytes, len(got[idle].RecordBatches))
			}
		})
	}
}

func TestKafkaJSWaitsAfterTheLastEmptyBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakePipeHarness(t, nil)
		topic := h.backend.addTopic("default", "a", 2)
		appendEmptied(t, h.backend.shard(topic, 0), 3)
		c, req, began := h.pipe(), newKafkaJSFetch(0, 1), time.Now()
		// Another client that sends this request needs the empty batch to reach the end.
		want := recordbatch.Empty(0, 3, -1)
		if p := onlyPartition(c.roundTrip(req)); !bytes.Equal(p.RecordBatches, want) || time.Since(began) != 2*time.Second {
			t.Errorf("got %+v after %v", p, time.Since(began))
		}

		id := c.send(req)
		synctest.Wait()
		stored, began := appendValues(t, h.backend.shard(topic, 1), "a"), time.Now()
		got := c.receive(req, id).(*kmsg.FetchResponse).Topics[0].Partitions
		if !bytes.Equal(got[0].RecordBatches, want) || !bytes.Equal(got[1].RecordBatches, stored) || time.Since(began) > 0 {
			t.Errorf("got %+v after %v", got, time.Since(began))
		}
		synctest.Wait()
		if used := h.srv.responseMemory.For(budget.Owner{Tenant: testTenant}).Used(); used != 0 {
			t.Errorf("%d bytes are still charged", used)
		}
	})
}

func TestRepeatedPartitionIsSearchedForRecordsOnce(t *testing.T) {
	const repeats = 100
	h := newHarness(t, nil)
	sh := h.backend.shard(h.backend.addTopic("default", "a", 1), 0)
	appendEmptied(t, sh, 3000)
	req := newKafkaJSFetch(make([]int32, repeats)...)
	req.MaxWaitMillis = 0
	for i := range repeats {
		req.Topics[0].Partitions[i].PartitionMaxBytes = recordbatch.HeaderSize
	}
	if h.dial().roundTrip(req); sh.reads.Load() > repeats+10 {
		t.Errorf("%d reads", sh.reads.Load())
	}
}
