package kafkaproto

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/log/recordbatch"
)

// tieredConfigs make a topic upload its records and delete the local copies within seconds.
var tieredConfigs = map[string]string{"remote.storage.enable": "true", "segment.ms": "1000", "local.retention.ms": "1"}

// awaitUpload waits until the records of partition 0 are only in the object store.
func (h *clusterHarness) awaitUpload() {
	h.t.Helper()
	s := h.leaderOf(0)
	for began := time.Now(); s.Bounds().LocalStart < s.Bounds().End; time.Sleep(time.Second) {
		if time.Since(began) > 10*time.Minute {
			h.t.Fatalf("the records are still local: %+v", s.Bounds())
		}
	}
	synctest.Wait() // a retention pass that is due at this instant must not roll and upload the caller's next record
}

// slowDownloads makes each read from the object store take d, and then fail with err unless that is nil.
func (h *clusterHarness) slowDownloads(d time.Duration, err error) {
	h.store.SetHook(func(ctx context.Context, op storetest.Op, _ string, do func() error) error {
		if op != storetest.OpGet {
			return do()
		}
		select {
		case <-time.After(d):
		case <-ctx.Done():
			return ctx.Err()
		}
		if err != nil {
			return err
		}
		return do()
	})
}

// runTiered runs test against topic "a", whose partition 0 has one record in the object store. Partition 1 is empty.
func runTiered(t *testing.T, test func(*testing.T, *clusterHarness)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		h := newClusterHarness(t, "")
		h.createAssigned(tieredConfigs, []ids.BrokerID{1}, []ids.BrokerID{1})
		h.roundTrip(newProduceRequest("a", 0, newBatch(t, nil, false)))
		h.awaitUpload()
		test(t, h)
	})
}

// timeFetch returns the number of records in the response to req, and how long it took. It expects no error.
func timeFetch(t *testing.T, c *client, req *kmsg.FetchRequest) (records int, took time.Duration) {
	t.Helper()
	began := time.Now()
	for _, p := range allPartitions(c.roundTrip(req)) {
		wantCode(t, "Fetch", p.ErrorCode, errcode.OK)
		n, _ := scanBatchHeaders(p.RecordBatches)
		records += n
	}
	return records, time.Since(began)
}

func TestDownloadWakesAWaitingFetch(t *testing.T) {
	runTiered(t, func(t *testing.T, h *clusterHarness) {
		h.slowDownloads(100*time.Millisecond, nil)
		req := newFetchRequest("a", 0, 1)
		req.MaxWaitMillis = 10_000
		if records, took := timeFetch(t, h.client, req); records != 1 || took == 0 || took >= 10*time.Second {
			t.Errorf("got %d records after %v, want 1 after the download", records, took)
		}
		req.MinBytes = 2 << 20 // more than one partition may return
		if records, took := timeFetch(t, h.client, req); records != 1 || took != 10*time.Second {
			t.Errorf("below min_bytes: got %d records after %v, want 1 after max_wait_ms", records, took)
		}
	})
}

func TestSlowDownloadDelaysNoFetchAndOutlastsIt(t *testing.T) {
	runTiered(t, func(t *testing.T, h *clusterHarness) {
		h.slowDownloads(time.Second, nil)
		req := repeatedPartitionFetch(100) // large enough to be charged while it waits
		req.MaxWaitMillis = 100
		if records, took := timeFetch(t, h.client, req); records != 0 || took != 100*time.Millisecond {
			t.Errorf("got %d records after %v, want none after max_wait_ms", records, took)
		}
		synctest.Wait()
		if used := h.srv.delayedMemory.Used(); used != 0 {
			t.Errorf("the completed fetch holds %d bytes until the download ends, want 0", used)
		}
		time.Sleep(10 * time.Second)
		if records, took := timeFetch(t, h.client, newFetchRequest("a", 0)); records != 1 || took != 0 {
			t.Errorf("after the download: got %d records after %v, want 1 at once", records, took)
		}
	})
}

// slowToRegister is a shard that takes a second to register a waiter.
type slowToRegister struct{ shard }

func (s slowToRegister) Wait(w *broker.Waiter) (bool, error) {
	time.Sleep(time.Second)
	return s.shard.Wait(w)
}

func TestFetchNoticesADownloadThatEndsBeforeItsWaitBegins(t *testing.T) {
	runTiered(t, func(t *testing.T, h *clusterHarness) {
		h.slowDownloads(time.Millisecond, nil)
		h.srv.backend = hookedBackend{brokerAdapter: adaptBroker(h.b), wrapShard: func(sh shard, index int32) shard {
			if index == 1 {
				return slowToRegister{sh}
			}
			return sh
		}}
		req := newFetchRequest("a", 1, 0)
		req.MaxWaitMillis = 10_000
		if records, took := timeFetch(t, h.client, req); records != 1 || took != time.Second {
			t.Errorf("got %d records after %v, want 1 after 1s", records, took)
		}
	})
}

// slowToMeasure is a shard that takes a second to report its available bytes.
type slowToMeasure struct{ shard }

func (s slowToMeasure) Available(from ids.Offset, limit int) int {
	time.Sleep(time.Second)
	return s.shard.Available(from, limit)
}

func TestFetchNoticesADownloadThatOutlastsItsFirstCheck(t *testing.T) {
	runTiered(t, func(t *testing.T, h *clusterHarness) {
		ends := time.Now().Add(1500 * time.Millisecond)
		h.store.SetHook(func(_ context.Context, _ storetest.Op, _ string, do func() error) error {
			time.Sleep(time.Until(ends))
			return do()
		})
		h.srv.backend = hookedBackend{brokerAdapter: adaptBroker(h.b), wrapShard: func(sh shard, index int32) shard {
			if index == 1 {
				return slowToMeasure{sh}
			}
			return sh
		}}
		req := newFetchRequest("a", 0, 1)
		req.MaxWaitMillis = 10_000
		if records, took := timeFetch(t, h.client, req); records != 1 || took >= 10*time.Second {
			t.Errorf("got %d records after %v, want 1 before max_wait_ms", records, took)
		}
	})
}

// The client would otherwise retry in a tight loop.
func TestFailedDownloadIsReportedOnlyAfterMaxWait(t *testing.T) {
	runTiered(t, func(t *testing.T, h *clusterHarness) {
		appendUnchecked(t, h.leaderOf(0), 1, recordbatch.Empty(0, 1, 0))
		h.awaitUpload()
		if err := h.leaderOf(0).AwaitDownload(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
		h.roundTrip(newProduceRequest("a", 0, newBatch(t, nil, false)))
		h.awaitUpload()
		h.slowDownloads(time.Millisecond, errors.New("the store is down"))
		// KafkaJS reaches the record only after it has skipped the empty batch, which is in the cache.
		for _, offset := range []int64{2, 1} {
			req, began := newKafkaJSFetch(0), time.Now()
			req.MaxWaitMillis, req.Topics[0].Partitions[0].FetchOffset = 5000, offset
			p := onlyPartition(h.roundTrip(req))
			wantCode(t, "Fetch", p.ErrorCode, errcode.StorageFailed)
			if took := time.Since(began); took != 5*time.Second {
				t.Errorf("from offset %d: the response took %v, want 5s", offset, took)
			}
		}
	})
}

func TestFollowerDoesNotDownloadRecordsThatLeaveItsDiskWhileAFetchWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newClusterHarness(t, "a", "b")
		h.createAssigned(tieredConfigs, []ids.BrokerID{1, 2})
		h.roundTrip(newProduceRequest("a", 0, newBatch(t, nil, false)))
		follower, req := h.nodes[2], newFetchRequest("a", 0)
		req.MinBytes, req.MaxWaitMillis = 1<<20, 30_000
		id := follower.send(req)
		h.awaitUpload()
		h.store.SetHook(func(_ context.Context, op storetest.Op, name string, do func() error) error {
			if op == storetest.OpGet && strings.HasSuffix(name, ".records") {
				t.Errorf("%s was downloaded, although only the leader can serve its records", name)
			}
			return do()
		})
		wantCode(t, "Fetch", onlyPartition(follower.receive(req, id)).ErrorCode, errcode.NotLeader)
		synctest.Wait()
	})
}
