package kafkaproto

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func TestListOffsets(t *testing.T) {
	h := newBrokerHarness(t, nil)
	h.createTopics(3, "t")
	now := time.Now().UnixMilli()
	h.appendRecords("t", 0, nil, now-50, now-10, now-30) // offsets 0 to 2
	h.appendRecords("t", 0, nil, now-20, now-10)         // 3, 4
	s, err := h.b.Shard(h.findTopic("t"), 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.DeleteRecords(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	send := func(version int16, topic string, partition, epoch int32, ts int64) kmsg.ListOffsetsResponseTopicPartition {
		t.Helper()
		req := withVersion(kmsg.NewPtrListOffsetsRequest(), version)
		rt := kmsg.NewListOffsetsRequestTopic()
		rt.Topic = topic
		rp := kmsg.NewListOffsetsRequestTopicPartition()
		rp.Partition, rp.Timestamp, rp.CurrentLeaderEpoch = partition, ts, epoch
		rt.Partitions = append(rt.Partitions, rp)
		req.Topics = append(req.Topics, rt)
		resp := h.roundTrip(req).(*kmsg.ListOffsetsResponse)
		if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 ||
			resp.Topics[0].Partitions[0].Partition != partition {
			t.Fatalf("unexpected response %+v", resp)
		}
		return resp.Topics[0].Partitions[0]
	}
	for _, c := range []struct {
		name      string
		version   int16
		partition int32
		epoch     int32
		ts        int64
		offset    int64
		timestamp int64
		leader    int32
		kind      errcode.Kind
	}{
		{"latest", 11, 0, -1, -1, 5, -1, 0, errcode.OK},
		{"earliest", 11, 0, -1, -2, 1, -1, 0, errcode.OK},
		{"old_version", 1, 0, -1, -1, 5, -1, -1, errcode.OK},
		{"max", 7, 0, -1, -3, 1, now - 10, 0, errcode.OK},
		{"local", 8, 0, -1, -4, 1, -1, 0, errcode.OK},
		{"tiered", 9, 0, -1, -5, -1, -1, -1, errcode.OK},
		{"pending", 11, 0, -1, -6, -1, -1, -1, errcode.OK},
		{"by_time", 11, 0, -1, now - 25, 1, now - 10, 0, errcode.OK},
		{"by_time_past_all", 11, 0, -1, now, -1, -1, -1, errcode.OK},
		{"empty_latest", 11, 1, -1, -1, 0, -1, 0, errcode.OK},
		{"empty_earliest", 11, 1, -1, -2, 0, -1, 0, errcode.OK},
		{"empty_max", 11, 1, -1, -3, -1, -1, -1, errcode.OK},
		{"empty_by_time", 11, 1, -1, 0, -1, -1, -1, errcode.OK},
		{"max_unsupported_version", 6, 0, -1, -3, -1, -1, -1, errcode.UnsupportedVersion},
		{"local_unsupported_version", 7, 0, -1, -4, -1, -1, -1, errcode.UnsupportedVersion},
		{"tiered_unsupported_version", 8, 0, -1, -5, -1, -1, -1, errcode.UnsupportedVersion},
		{"pending_unsupported_version", 10, 0, -1, -6, -1, -1, -1, errcode.UnsupportedVersion},
		{"undefined", 11, 0, -1, -7, -1, -1, -1, errcode.UnsupportedVersion},
		{"epoch_current", 11, 0, 0, -1, 5, -1, 0, errcode.OK},
		{"epoch_newer", 11, 0, 1, -1, -1, -1, -1, errcode.UnknownEpoch},
		{"no_partition", 11, 3, -1, -1, -1, -1, -1, errcode.UnknownShard},
		{"negative_partition", 11, -1, -1, -1, -1, -1, -1, errcode.UnknownShard},
	} {
		p := send(c.version, "t", c.partition, c.epoch, c.ts)
		wantCode(t, c.name, p.ErrorCode, c.kind)
		if p.Offset != c.offset || p.Timestamp != c.timestamp || p.LeaderEpoch != c.leader {
			t.Errorf("%s: offset %d, timestamp %d, epoch %d, want %d, %d, %d",
				c.name, p.Offset, p.Timestamp, p.LeaderEpoch, c.offset, c.timestamp, c.leader)
		}
	}
	wantCode(t, "unknown topic", send(11, "none", 0, -1, -1).ErrorCode, errcode.UnknownShard)
	wantCode(t, "illegal name", send(11, "a b", 0, -1, -1).ErrorCode, errcode.UnknownShard)

	req := withVersion(kmsg.NewPtrListOffsetsRequest(), 5)
	rt := kmsg.NewListOffsetsRequestTopic()
	rt.Topic = "t"
	for _, p := range []int32{0, 1, 0} {
		rp := kmsg.NewListOffsetsRequestTopicPartition()
		rp.Partition, rp.Timestamp = p, -1
		rt.Partitions = append(rt.Partitions, rp)
	}
	req.Topics = append(req.Topics, rt)
	parts := h.roundTrip(req).(*kmsg.ListOffsetsResponse).Topics[0].Partitions
	for i, want := range []errcode.Kind{errcode.InvalidRequest, errcode.OK, errcode.InvalidRequest} {
		wantCode(t, fmt.Sprint("duplicate, entry ", i), parts[i].ErrorCode, want)
	}
}

// newListOffsetsRequest returns a version 11 request for partitions of topic "a".
func newListOffsetsRequest(timestamp int64, partitions ...int32) *kmsg.ListOffsetsRequest {
	req := withVersion(kmsg.NewPtrListOffsetsRequest(), 11)
	req.ReplicaID, req.Topics = -1, []kmsg.ListOffsetsRequestTopic{{Topic: "a"}}
	for _, p := range partitions {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions,
			kmsg.ListOffsetsRequestTopicPartition{Partition: p, Timestamp: timestamp, CurrentLeaderEpoch: -1})
	}
	return req
}

// wantOffset sends req and checks the result of its first partition.
func wantOffset(t *testing.T, desc string, c *client, req *kmsg.ListOffsetsRequest, offset int64, kind errcode.Kind) {
	t.Helper()
	p := c.roundTrip(req).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]
	if p.Offset != offset || p.ErrorCode != kind.Kafka() {
		t.Errorf("%s, timestamp %d: offset %d and error %d, want %d and %d",
			desc, req.Topics[0].Partitions[0].Timestamp, p.Offset, p.ErrorCode, offset, kind.Kafka())
	}
}

func TestReadCommittedListOffsetsStopsAtAnOpenTransaction(t *testing.T) {
	runTransactional(t, func(t *testing.T, c *transactionalClient) {
		committedAt := time.Now().UnixMilli()
		c.appendRecords("a", 0, nil, committedAt)
		time.Sleep(time.Second)
		c.expect(errcode.OK, 0)
		for timestamp, want := range map[int64][2]int64{ // by isolation level
			tsLatest: {2, 1}, tsMax: {1, -1}, committedAt: {0, 0}, committedAt + 1: {1, -1},
		} {
			for isolation, offset := range want {
				req := newListOffsetsRequest(timestamp, 0)
				req.IsolationLevel = int8(isolation)
				wantOffset(t, fmt.Sprint("isolation ", isolation), c.client, req, offset, errcode.OK)
			}
		}
	})
}

func TestListOffsetsOfATieredPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newClusterHarness(t, "", "")
		h.createAssigned(tieredConfigs, []ids.BrokerID{1, 2})
		check := func(desc string, want map[int64]int64) {
			t.Helper()
			for timestamp, offset := range want {
				wantOffset(t, desc, h.client, newListOffsetsRequest(timestamp, 0), offset, errcode.OK)
			}
		}
		// Kafka reports no offset at the high watermark for any of these.
		check("empty", map[int64]int64{tsLatestTiered: -1, tsEarliestPending: -1, tsMax: -1, 0: -1})
		for range 2 {
			h.roundTrip(newProduceRequest("a", 0, newBatch(t, nil, false)))
		}
		check("before the upload", map[int64]int64{tsLatestTiered: -1, tsEarliestPending: 0, tsEarliestLocal: 0})
		h.awaitUpload()
		check("all uploaded", map[int64]int64{tsLatestTiered: 1, tsEarliestPending: -1})
		now := time.Now().UnixMilli()
		h.roundTrip(newProduceRequest("a", 0, newBatch(t, nil, false)))
		check("after the upload", map[int64]int64{
			tsLatestTiered: 1, tsEarliestPending: 2, tsEarliestLocal: 2, tsEarliest: 0,
			tsLatest: 3, tsMax: 2, 0: 0, now: 2,
		})
		wantOffset(t, "unknown partition", h.client, newListOffsetsRequest(0, 1), -1, errcode.UnknownShard)
	})
}

func TestFollowerListsOffsetsOnlyForTheDebuggingReplicaID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newClusterHarness(t, "", "")
		h.createAssigned(map[string]string{"remote.storage.enable": "true"}, []ids.BrokerID{1, 2})
		h.roundTrip(newProduceRequest("a", 0, newBatch(t, nil, false)))
		time.Sleep(time.Second)
		for timestamp, offset := range map[int64]int64{tsLatest: 1, 0: 0, tsLatestTiered: -1} {
			req := newListOffsetsRequest(timestamp, 0)
			wantOffset(t, "consumer", h.nodes[2].client, req, -1, errcode.NotLeader)
			req.ReplicaID = -2
			wantOffset(t, "tool", h.nodes[2].client, req, offset, errcode.OK)
		}
	})
}

// runTieredSearch is like runFake for a tiered topic, whose lookups by time call search.
func runTieredSearch(
	t *testing.T, partitions int, search func(context.Context) error, test func(*testing.T, *client, []*fakeShard),
) {
	t.Helper()
	runFake(t, partitions, nil, func(t *testing.T, h *harness, c *client, shards []*fakeShard) {
		tiered := *h.backend.topicA()
		tiered.TierGeneration = 1
		h.backend.update(func(b *metadata.Builder) { b.PutTopic(&tiered) })
		for _, sh := range shards {
			sh.search = search
		}
		test(t, c, shards)
	})
}

func TestSearchOfTheObjectStoreEndsAtTheTimeout(t *testing.T) {
	hang := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
	runTieredSearch(t, 1, hang, func(t *testing.T, c *client, _ []*fakeShard) {
		for _, tc := range []struct {
			timestamp     int64
			version       int16
			timeoutMillis int32
			want          time.Duration
		}{
			{0, 10, 2000, 2 * time.Second},
			{tsMax, 10, 2000, 2 * time.Second},
			{1, 10, 0, 25 * time.Second},
			{1, 9, 0, 25 * time.Second}, // which has no timeout field
		} {
			req, began := withVersion(newListOffsetsRequest(tc.timestamp, 0), tc.version), time.Now()
			req.TimeoutMillis = tc.timeoutMillis
			wantOffset(t, "hanging store", c, req, -1, errcode.QuorumTimeout)
			if took := time.Since(began); took != tc.want {
				t.Errorf("%+v: took %v", tc, took)
			}
		}
	})
}

// As in Kafka, timeout_ms covers only the object store. A retry would repeat a local search from its beginning.
func TestSearchOfALocalLogHasNoTimeout(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, _ *harness, c *client, shards []*fakeShard) {
		shards[0].search = func(ctx context.Context) error { time.Sleep(2 * time.Second); return ctx.Err() }
		req := newListOffsetsRequest(0, 0)
		req.TimeoutMillis = 1000
		wantOffset(t, "slow disk", c, req, 0, errcode.OK)
	})
}

func TestSearchThatSucceedsAtTheTimeoutKeepsItsResult(t *testing.T) {
	late := func(ctx context.Context) error { <-ctx.Done(); return nil }
	runTieredSearch(t, 1, late, func(t *testing.T, c *client, _ []*fakeShard) {
		wantOffset(t, "late result", c, newListOffsetsRequest(0, 0), 0, errcode.OK)
	})
}

func TestSearchesOfOneRequestRunConcurrentlyUpToALimit(t *testing.T) {
	var running atomic.Int32
	var finish chan struct{} // must be created under synctest
	search := func(context.Context) error { running.Add(1); <-finish; return nil }
	const partitions = 2 * maxConcurrentConfirms
	runTieredSearch(t, partitions, search, func(t *testing.T, c *client, _ []*fakeShard) {
		finish = make(chan struct{})
		req := newListOffsetsRequest(0, sequence(partitions)...)
		id := c.send(req)
		synctest.Wait()
		if n := running.Load(); n != maxConcurrentConfirms {
			t.Errorf("%d searches are running, want %d", n, maxConcurrentConfirms)
		}
		close(finish)
		c.receive(req, id)
	})
}

func TestDeposedLeaderOfATieredPartitionReportsOnlyItsStart(t *testing.T) {
	succeed := func(context.Context) error { return nil }
	runTieredSearch(t, 1, succeed, func(t *testing.T, c *client, shards []*fakeShard) {
		wantOffset(t, "leader", c, newListOffsetsRequest(0, 0), 0, errcode.OK)
		shards[0].set(func() { shards[0].confirmErr = broker.ErrNoLeader })
		wantOffset(t, "deposed", c, newListOffsetsRequest(0, 0), -1, errcode.NoLeader)
		wantOffset(t, "deposed", c, newListOffsetsRequest(tsEarliest, 0), 0, errcode.OK)
		wantOffset(t, "deposed", c, newListOffsetsRequest(tsEarliestLocal, 0), 0, errcode.OK)
	})
}

func TestFailedSearchReportsItsOwnError(t *testing.T) {
	fail := func(context.Context) error { return errDiskFailure }
	test := func(t *testing.T, c *client, shards []*fakeShard) {
		shards[0].set(func() { shards[0].search, shards[0].confirmErr = fail, broker.ErrNoLeader })
		wantOffset(t, "failed search", c, newListOffsetsRequest(0, 0), -1, errcode.StorageFailed)
	}
	runTieredSearch(t, 1, fail, test)
	runFake(t, 1, nil, func(t *testing.T, _ *harness, c *client, shards []*fakeShard) { test(t, c, shards) })
}
