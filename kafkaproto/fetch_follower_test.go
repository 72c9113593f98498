package kafkaproto

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// followA makes broker 2 the leader of topic "a", and this node an in-sync follower.
func followA(h *harness, sh *fakeShard) {
	h.backend.assign(h.backend.topicA(), ledBy(2, 3))
	sh.set(func() { sh.inSync = true })
}

func TestFollowerServesConsumersFromVersion11(t *testing.T) {
	runFake(t, 1, nil, func(t *testing.T, h *harness, c *client, shards []*fakeShard) {
		followA(h, shards[0])
		stored := appendValues(t, shards[0], "a")
		req := newFetchRequest("a", 0)
		wantCode(t, "version 10", onlyPartition(c.roundTrip(withVersion(req, 10))).ErrorCode, errcode.NotLeader)
		p := onlyPartition(c.roundTrip(withVersion(req, 11)))
		if p.ErrorCode != 0 || !bytes.Equal(p.RecordBatches, stored) {
			t.Errorf("version 11: got %+v, want the record", p)
		}
		h.wantMetrics(map[string]float64{"felix_kafka_follower_fetch_bytes_total": float64(len(stored))})
	})
}

// Kafka's followers return OFFSET_OUT_OF_RANGE and diverging epochs. Felix leaves both to the leader, because they
// move the consumer's position and a follower's log may only be shorter.
func TestFollowerSendsTheConsumerToTheLeaderForWhatItCannotServe(t *testing.T) {
	for _, tc := range []struct {
		name                          string
		offset                        int64
		lastEpoch                     int32
		start, deletedGap, localStart ids.Offset
		readErr                       error
		served                        bool
	}{
		{name: "at the local start", offset: 2, localStart: 2, served: true},
		{name: "below the local start", offset: 1, localStart: 2},
		{name: "in a deleted gap", offset: 1, start: 2, deletedGap: 1, served: true},
		{name: "below the log start", offset: 1, start: 2},
		{name: "above the log end", offset: 4},
		{name: "in the last fetched epoch", offset: 2, lastEpoch: 3, served: true},
		{name: "past the last fetched epoch", offset: 4, lastEpoch: 3},
		{name: "unreadable", readErr: errDiskFailure},
	} {
		runFake(t, 1, nil, func(t *testing.T, h *harness, c *client, shards []*fakeShard) {
			sh := shards[0]
			followA(h, sh)
			appendValues(t, sh, "a", "b", "c")
			sh.set(func() {
				sh.start, sh.deletedGap, sh.localStart, sh.readErr = tc.start, tc.deletedGap, tc.localStart, tc.readErr
			})
			for _, rack := range []string{"", "r2"} {
				req := newFetchRequest("a", 0)
				req.Rack, req.Topics[0].Partitions[0].FetchOffset = rack, tc.offset
				if tc.lastEpoch > 0 {
					req.Topics[0].Partitions[0].LastFetchedEpoch = tc.lastEpoch
				}
				kind, replica := errcode.OK, int32(-1)
				if !tc.served && rack == "" {
					kind = errcode.NotLeader
				} else if !tc.served {
					replica = 2
				}
				p, name := onlyPartition(c.roundTrip(req)), fmt.Sprintf("%s, rack %q", tc.name, rack)
				wantCode(t, name, p.ErrorCode, kind)
				if p.PreferredReadReplica != replica || tc.served != (len(p.RecordBatches) > 0) ||
					p.DivergingEpoch.Epoch != -1 {
					t.Errorf("%s: got %+v, want read replica %d and batches = %v", name, p, replica, tc.served)
				}
			}
			if n := sh.confirms.Load(); n != 0 {
				t.Errorf("%s: the follower tried %d times to confirm a leadership", tc.name, n)
			}
		})
	}
}

func TestRedirectReplacesOnlyNotLeaderAndOnlyIfThereIsALeader(t *testing.T) {
	for _, tc := range []struct {
		name    string
		leader  ids.BrokerID
		epoch   int32
		want    errcode.Kind
		replica int32
	}{
		{"leader known", 2, 3, errcode.OK, 2},
		{"leader not registered", 9, 3, errcode.NotLeader, -1},
		{"outdated epoch", 1, 2, errcode.FencedEpoch, -1},
	} {
		runFake(t, 1, nil, func(t *testing.T, h *harness, c *client, _ []*fakeShard) {
			h.backend.assign(h.backend.topicA(), ledBy(tc.leader, 3))
			req := newFetchRequest("a", 0)
			req.Rack, req.Topics[0].Partitions[0].CurrentLeaderEpoch = "r2", tc.epoch
			p := onlyPartition(c.roundTrip(req))
			wantCode(t, tc.name, p.ErrorCode, tc.want)
			if p.PreferredReadReplica != tc.replica {
				t.Errorf("%s: read replica %d, want %d", tc.name, p.PreferredReadReplica, tc.replica)
			}
		})
	}
}

func TestFollowerAsksTheControllerOnlyAboutAnUnknownEpoch(t *testing.T) {
	var syncs atomic.Int32
	var promote func()
	withController := func(o *Options) {
		o.SyncMetadata = func(context.Context) error { syncs.Add(1); promote(); return nil }
	}
	runFake(t, 1, withController, func(t *testing.T, h *harness, c *client, shards []*fakeShard) {
		followA(h, shards[0])
		promote = func() {
			h.backend.assign(h.backend.topicA(), ledBy(1, 4))
			shards[0].set(func() { shards[0].epoch = 4 })
		}
		// The offset is beyond the log, which only a leader reports as out of range.
		for _, tc := range []struct {
			epoch, syncs int32
			want         errcode.Kind
		}{{2, 0, errcode.FencedEpoch}, {3, 0, errcode.NotLeader}, {4, 1, errcode.OffsetOutOfRange}} {
			req := newFetchRequest("a", 0)
			req.Topics[0].Partitions[0].CurrentLeaderEpoch, req.Topics[0].Partitions[0].FetchOffset = tc.epoch, 1
			wantCode(t, fmt.Sprint("epoch ", tc.epoch), onlyPartition(c.roundTrip(req)).ErrorCode, tc.want)
			if got := syncs.Swap(0); got != tc.syncs {
				t.Errorf("epoch %d: asked the controller %d times, want %d", tc.epoch, got, tc.syncs)
			}
		}
	})
}

func TestLeaderRedirectsAConsumerToAFollowerInItsZone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newClusterHarness(t, "a", "a", "", zoneWithoutListener, "b", "c")
		h.createAssigned(nil,
			[]ids.BrokerID{1, 2, 3, 4, 5}, []ids.BrokerID{1, 2, 3, 4, 6}, []ids.BrokerID{5, 1, 2, 3, 4})
		for partition := range int32(2) {
			h.roundTrip(newProduceRequest("a", partition, newBatch(t, nil, false)))
		}
		time.Sleep(time.Second)
		check := func(name string, resp kmsg.Response, want int32) {
			t.Helper()
			got := allPartitions(resp)
			if p := got[0]; p.Partition != 0 || p.ErrorCode != 0 || p.PreferredReadReplica != want ||
				(len(p.RecordBatches) > 0) != (want == -1) {
				t.Errorf("%s: got %+v, want read replica %d, or records for -1", name, p, want)
			}
			if p := got[1]; p.PreferredReadReplica != -1 || len(p.RecordBatches) == 0 {
				t.Errorf("%s: got %+v for a partition without a follower in zone b, want records", name, p)
			}
		}
		req := newFetchRequest("a", 0, 1)
		for rack, want := range map[string]int32{"b": 5, "a": -1, "": -1, "unknown": -1, zoneWithoutListener: -1} {
			req.Rack = rack
			check("rack "+rack, h.roundTrip(req), want)
		}

		req.Rack, req.SessionEpoch = "b", 0
		session := h.roundTrip(req).(*kmsg.FetchResponse).SessionID
		check("incremental", fetchIncremental(h.client, session, 1, func(r *kmsg.FetchRequest) { r.Rack = "b" }), 5)

		// Metadata still lists the node, because it has yet to hand over partition 2.
		node, _ := h.b.Image().Node(5)
		h.propose(metadata.UpdateFleet{Nodes: []metadata.NodeState{
			{Broker: 5, Incarnation: node.Incarnation, LiveChanged: node.LiveChanged, Live: true, Unreachable: true},
		}})
		synctest.Wait()
		check("unreachable follower", h.roundTrip(req), -1)
	})
}
