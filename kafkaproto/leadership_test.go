package kafkaproto

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// runAsClusterNode runs test under synctest against a fake backend. sync stands in for the controller.
func runAsClusterNode(t *testing.T, sync func(*fakeBackend) error, test func(*testing.T, *fakeBackend, *client)) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeBackend()
		srv, err := newServer(Options{
			Pool: buf.NewPool(1 << 20), Listener: Listener{Anonymous: &Caller{Tenant: testTenant}},
			SyncMetadata: func(context.Context) error { return sync(n) },
		}, n)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = srv.Close(t.Context()) }()
		test(t, n, (&harness{t: t, srv: srv}).pipe())
	})
}

func upToDate(*fakeBackend) error { return nil }

func ledBy(leader ids.BrokerID, epoch ids.LeaderEpoch) metadata.Partition {
	return metadata.Partition{Leader: leader, Epoch: epoch, Replicas: []ids.BrokerID{1, 2}}
}

func (c *client) produceToA() kmsg.ProduceResponseTopicPartition {
	req := withVersion(newProduceRequest("a", 0, makeBatch(c.t, 1, nil)), 10)
	return c.roundTrip(req).(*kmsg.ProduceResponse).Topics[0].Partitions[0]
}

func (c *client) fetchFromA(offset int64) kmsg.FetchResponseTopicPartition {
	req := newFetchRequest("a", 0)
	req.Topics[0].Partitions[0].FetchOffset = offset
	return c.roundTrip(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]
}

func (c *client) listEndOfA() kmsg.ListOffsetsResponseTopicPartition {
	req := &kmsg.ListOffsetsRequest{Version: 2, Topics: []kmsg.ListOffsetsRequestTopic{
		{Topic: "a", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: tsLatest}}},
	}}
	return c.roundTrip(req).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]
}

func TestRequestsSeeChangesMadeThroughOtherNodes(t *testing.T) {
	takeOver := func(n *fakeBackend) error {
		if topic := n.Image().Topic(testTenant, "default", "a"); topic != nil {
			n.assign(topic, ledBy(1, 8))
		} else {
			n.addTopic("default", "a", 1)
		}
		return nil
	}
	for api, send := range map[string]func(*client) int16{
		"Produce":     func(c *client) int16 { return c.produceToA().ErrorCode },
		"Fetch":       func(c *client) int16 { return c.fetchFromA(0).ErrorCode },
		"ListOffsets": func(c *client) int16 { return c.listEndOfA().ErrorCode },
		"Metadata": func(c *client) int16 {
			return c.roundTrip(newMetadataRequest(9, "a")).(*kmsg.MetadataResponse).Topics[0].ErrorCode
		},
	} {
		runAsClusterNode(t, takeOver, func(t *testing.T, _ *fakeBackend, c *client) {
			wantCode(t, api+" of a new topic", send(c), errcode.OK)
		})
		runAsClusterNode(t, takeOver, func(t *testing.T, n *fakeBackend, c *client) {
			n.addRemoteTopic("a")
			wantCode(t, api+" at a new leader", send(c), errcode.OK)
		})
	}
}

func TestMetadataIsServedWithoutAController(t *testing.T) {
	var syncs atomic.Int32
	down := func(*fakeBackend) error { syncs.Add(1); return errors.New("no controller") }
	runAsClusterNode(t, down, func(t *testing.T, n *fakeBackend, c *client) {
		n.addTopic("default", "a", 1)
		for range 3 {
			resp := c.roundTrip(newMetadataRequest(9, "a", "unknown")).(*kmsg.MetadataResponse)
			wantCode(t, "Metadata", resp.Topics[0].ErrorCode, errcode.OK)
		}
		if syncs.Load() != 1 {
			t.Errorf("waited for the controller %d times, want once", syncs.Load())
		}
	})
}

func TestMetadataOfKnownTopicsDoesNotContactTheController(t *testing.T) {
	var syncs atomic.Int32
	count := func(*fakeBackend) error { syncs.Add(1); return nil }
	runAsClusterNode(t, count, func(t *testing.T, n *fakeBackend, c *client) {
		byID := []kmsg.MetadataRequestTopic{{TopicID: n.addTopic("default", "a", 1).ID}}
		for name, tc := range map[string]struct {
			req  *kmsg.MetadataRequest
			want int32
		}{
			"by name":    {newMetadataRequest(9, "a"), 0},
			"by ID":      {&kmsg.MetadataRequest{Version: 12, Topics: byID}, 0},
			"no topics":  {&kmsg.MetadataRequest{Version: 1, Topics: []kmsg.MetadataRequestTopic{}}, 0},
			"all topics": {&kmsg.MetadataRequest{Version: 1}, 1},
			"unknown":    {newMetadataRequest(9, "a", "b"), 1},
		} {
			c.roundTrip(tc.req)
			if got := syncs.Swap(0); got != tc.want {
				t.Errorf("%s: waited for the controller %d times, want %d", name, got, tc.want)
			}
		}
	})
}

func TestProduceIsHeldWhileLeadershipChanges(t *testing.T) {
	runAsClusterNode(t, upToDate, func(t *testing.T, n *fakeBackend, c *client) {
		topic := n.addTopic("default", "a", 1)
		sh := n.shard(topic, 0)
		hold := func(outcome func() error) kmsg.ProduceResponseTopicPartition {
			sh.set(func() { sh.err = broker.ErrNotReady })
			n.onAwait.Store(&outcome)
			return c.produceToA()
		}
		ready := func() error { sh.set(func() { sh.err = nil }); return nil }
		wantCode(t, "takeover", hold(ready).ErrorCode, errcode.OK)
		if p := hold(func() error { return broker.ErrMoving }); p.ErrorCode != 6 || p.CurrentLeader.LeaderID != -1 {
			t.Errorf("timeout: %+v, want no hint", p)
		}
		wantCode(t, "not held after a timeout", hold(ready).ErrorCode, errcode.NotLeader)
		time.Sleep(waitBackoff)
		p := hold(func() error { n.assign(topic, ledBy(2, 4)); return nil })
		if p.ErrorCode != 6 || p.CurrentLeader.LeaderID != 2 || p.CurrentLeader.LeaderEpoch != 4 {
			t.Errorf("handover: %+v, want a hint of the successor", p)
		}
		if end := sh.Bounds().End; end != 1 {
			t.Errorf("%d records were written, want 1", end)
		}
	})
}

func TestDeposedLeaderReportsNoOffsets(t *testing.T) {
	runAsClusterNode(t, upToDate, func(t *testing.T, n *fakeBackend, c *client) {
		sh := n.shard(n.addTopic("default", "a", 1), 0)
		sh.set(func() { sh.confirmErr = broker.ErrNoLeader })
		wantCode(t, "ListOffsets", c.listEndOfA().ErrorCode, errcode.NoLeader)
		wantCode(t, "Fetch beyond the end", c.fetchFromA(5).ErrorCode, errcode.NotLeader)
	})
}

func TestEarliestOffsetNeedsNoMajority(t *testing.T) {
	runAsClusterNode(t, upToDate, func(t *testing.T, n *fakeBackend, c *client) {
		sh := n.shard(n.addTopic("default", "a", 1), 0)
		sh.set(func() { sh.confirmErr = broker.ErrNoLeader })
		resp := c.roundTrip(&kmsg.ListOffsetsRequest{Version: 1, Topics: []kmsg.ListOffsetsRequestTopic{{
			Topic: "a", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: tsEarliest}},
		}}}).(*kmsg.ListOffsetsResponse)
		wantCode(t, "ListOffsets", resp.Topics[0].Partitions[0].ErrorCode, errcode.OK)
	})
}

func TestWaitingFetchIsEmptyUntilTheSuccessorIsKnown(t *testing.T) {
	runAsClusterNode(t, upToDate, func(t *testing.T, n *fakeBackend, c *client) {
		sh := n.shard(n.addTopic("default", "a", 1), 0)
		req := newFetchRequest("a", 0)
		req.MinBytes, req.MaxWaitMillis = 1, 10_000
		id := c.send(req)
		synctest.Wait()
		sh.failWaiters(&errcode.NotLeaderError{Leader: 2, Epoch: -1})
		wantCode(t, "Fetch", c.receive(req, id).(*kmsg.FetchResponse).Topics[0].Partitions[0].ErrorCode, errcode.OK)
	})
}

func TestPreferredElectionWaitsForTheHandover(t *testing.T) {
	runAsClusterNode(t, upToDate, func(t *testing.T, n *fakeBackend, c *client) {
		topic, lagging := n.addRemoteTopic("a"), ledBy(2, 7)
		lagging.SetLagging([]ids.BrokerID{1})
		n.assign(topic, ledBy(2, 7), lagging, ledBy(2, 7))
		req := &kmsg.ElectLeadersRequest{Version: 2}
		id := c.send(req)
		synctest.Wait()
		n.assign(topic, ledBy(1, 8), lagging, ledBy(2, 7))
		got := c.receive(req, id).(*kmsg.ElectLeadersResponse).Topics[0].Partitions
		for i, want := range []errcode.Kind{errcode.OK, errcode.PreferredLeaderNotAvailable, errcode.QuorumTimeout} {
			wantCode(t, "election", got[i].ErrorCode, want)
		}
	})
}

func TestLeaderIsLookedUpAfterEarlierResponsesAreSent(t *testing.T) {
	describe := kmsg.NewPtrDescribeTopicPartitionsRequest()
	for name, tc := range map[string]struct {
		req    kmsg.Request
		leader func(kmsg.Response) int32
	}{
		"Metadata": {newMetadataRequest(9, "a"), func(r kmsg.Response) int32 {
			return r.(*kmsg.MetadataResponse).Topics[0].Partitions[0].Leader
		}},
		"DescribeTopicPartitions": {describe, func(r kmsg.Response) int32 {
			return r.(*kmsg.DescribeTopicPartitionsResponse).Topics[0].Partitions[0].LeaderID
		}},
	} {
		for _, maxWait := range []int32{500, 0} { // the fetch waits for records, or its response for the client
			runAsClusterNode(t, upToDate, func(t *testing.T, n *fakeBackend, c *client) {
				topic := n.addRemoteTopic("a")
				n.addTopic("default", "idle", 1)
				fetch := newFetchRequest("idle", 0)
				fetch.MaxWaitMillis, fetch.MinBytes = maxWait, 1
				fetchID, id := c.send(fetch), c.send(tc.req)
				synctest.Wait()
				n.assign(topic, ledBy(1, 8))
				c.receive(fetch, fetchID)
				if got := tc.leader(c.receive(tc.req, id)); got != 1 {
					t.Errorf("%s names broker %d, which was replaced behind a fetch of %d ms", name, got, maxWait)
				}
			})
		}
	}
}
