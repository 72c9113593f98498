package felixproto

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/peer/peertest"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// newClusterMember returns a server that behaves as part of a cluster, although no other node is running.
func newClusterMember(t *testing.T, configure func(*broker.Options)) *testServer {
	t.Helper()
	return newTestServer(t, testOptions{
		broker: configure, server: func(o *Options) { o.AckTimeout = time.Minute },
		router: func(o *route.Options) { o.Peers = rpc.NewEndpoint("n1", nil) },
	})
}

// assign replaces the only partition of topic in this node's metadata, and waits until the broker has applied it.
func (r *testServer) assign(topic *metadata.Topic, p metadata.Partition) {
	r.t.Helper()
	next := *topic
	p.Version = uint32(p.Epoch)
	next.Partitions = []metadata.Partition{p}
	r.meta.change(func(b *metadata.Builder) { must(r.t, b.PutTopic(&next)) })
	testutil.Eventually(r.t, "the assignment is applied", func() bool {
		return r.broker.AppliedVersion() == r.meta.Image().Version()
	})
}

// soleReplica returns the assignment of a new term on one broker.
func soleReplica(leader ids.BrokerID, epoch ids.LeaderEpoch) metadata.Partition {
	return metadata.Partition{Leader: leader, Epoch: epoch, TermStart: epoch, Replicas: []ids.BrokerID{leader}}
}

func withQuorum(t *metadata.Topic) { t.Consistency = metadata.ConsistencyQuorum }

func TestPublishWithoutMajorityHasUnknownOutcome(t *testing.T) {
	const quorumTimeout = 5 * time.Second // the broker's default
	for want, after := range map[wire.Code]time.Duration{
		wire.CodeQuorumTimeout: quorumTimeout, wire.CodeLeadershipLost: quorumTimeout - 50*time.Millisecond,
	} {
		memnet.Run(t, fmt.Sprint(want), func(t *testing.T) {
			r := newClusterMember(t, nil)
			topic := r.createStream("demo", 1, true, withQuorum)
			shard, err := r.broker.Shard(topic, 0)
			must(t, err)
			s := r.connect().open("admin")
			replicas := []ids.BrokerID{testBrokerID, 2}
			r.assign(topic, metadata.Partition{Leader: testBrokerID, Epoch: 1, Replicas: replicas})
			start := time.Now()
			s.publish(1, "demo", "v")
			testutil.Eventually(t, "the record is appended", func() bool { return shard.Bounds().End == 1 })
			if want == wire.CodeLeadershipLost {
				time.Sleep(after)
				r.assign(topic, metadata.Partition{Leader: 2, Epoch: 2, TermStart: 2, Replicas: replicas})
			}
			if a := s.ack(); a.Code != want || a.Retry != wire.RetryOutcomeUnknown {
				t.Errorf("got %+v, want %v", a, want)
			}
			testutil.ExpectElapsed(t, start, after)
		})
	}
}

func TestPublishIsRejectedUnwrittenBeyondTheHoldLimits(t *testing.T) {
	const holdTime = 2 * time.Second
	for name, limit := range map[string]struct {
		maxHeld int
		after   time.Duration
	}{"time": {100, holdTime}, "count": {0, 0}} {
		memnet.Run(t, name, func(t *testing.T) {
			r := newClusterMember(t, func(o *broker.Options) { o.HoldTime, o.MaxHeld = holdTime, limit.maxHeld })
			topic := r.createStream("demo", 1, true, withQuorum, func(t *metadata.Topic) {
				t.Partitions[0].Replicas = []ids.BrokerID{testBrokerID, 2, 3} // the fence never completes
			})
			s := r.connect().open("admin")
			start := time.Now()
			s.publish(1, "demo", "rejected")
			if a := s.ack(); a.Code != wire.CodeShardUnavailable || a.Reason != wire.ReasonMoving || a.RetryAfterMillis == 0 {
				t.Errorf("got %+v", a)
			}
			testutil.ExpectElapsed(t, start, limit.after)
			r.assign(topic, soleReplica(testBrokerID, 1))
			// The term may start in the background, and the hold limits do not let a publish wait for it.
			testutil.Eventually(t, "the shard accepts writes", func() bool {
				_, err := r.broker.Leaders().AwaitShard(t.Context(), topic.Shard(0), time.Time{})
				return err == nil
			})
			if s.publish(2, "demo", "accepted"); s.ack().Offset != wire.Some[uint64](0) {
				t.Error("the next record is not at offset 0")
			}
		})
	}
}

func TestClientIsNotRedirectedToANodeThatIsDown(t *testing.T) {
	r := newClusterMember(t, func(*broker.Options) {})
	topic := r.createStream("demo", 1, true)
	r.assign(topic, soleReplica(2, 1))
	for _, live := range []bool{true, false} {
		r.meta.change(func(b *metadata.Builder) { b.PutNode(metadata.Node{ID: "n2", Broker: 2, Live: live}) })
		_, err := r.broker.Shard(r.meta.Image().TopicByID(topic.ID), 0)
		_, redirect := r.server.redirectOf(err)
		if f := r.server.failureOf(err); redirect != live || !live && f.Reason != wire.ReasonOwnerUnavailable {
			t.Errorf("live = %t: got redirect = %t and %+v", live, redirect, f)
		}
	}
}

type lapsedLease struct{}

func (lapsedLease) Valid() bool              { return false }
func (lapsedLease) Remaining() time.Duration { return 0 }

func TestLapsedLeaseRejectsRequestsAsFenced(t *testing.T) {
	r := newClusterMember(t, func(o *broker.Options) {
		o.Cluster = &broker.ClusterOptions{
			Peers: peertest.NewNetwork(t).Start("n1"), Lease: lapsedLease{},
			OnSuspects: func([]ids.BrokerID) {}, OnHung: func(bool) {}, DiskStalled: func() bool { return false },
		}
	})
	r.meta.change(func(b *metadata.Builder) {
		b.PutCache(&metadata.Cache{ID: kvID, Tenant: "t1", Namespace: "default", Name: "kv", Shards: 1})
	})
	r.setLeader(testBrokerID, 1)
	s := r.connect().open("admin")
	s.publish(1, "demo", "v")
	if a := s.ack(); a.Code != wire.CodeShardUnavailable || a.Reason != wire.ReasonFenced {
		t.Errorf("publish: %+v", a)
	}
	for _, m := range []wire.Message{
		&wire.Subscribe{StreamScope: scope("demo")},
		&wire.CacheGet{CacheScope: kvScope, Key: "k"},
		&wire.CachePut{CacheScope: kvScope, Key: "k", Value: []byte("v")},
	} {
		s.send(m)
		if e := expect[*wire.Error](s); e.Code != "shard_unavailable" || e.Reason != wire.ReasonFenced {
			t.Errorf("%T: %+v", m, e)
		}
	}
}

func TestEphemeralStreamKeepsNothingAcrossLeaders(t *testing.T) {
	r := newClusterMember(t, func(o *broker.Options) { o.HoldTime, o.MaxHeld = time.Minute, 1 })
	topic := r.createStream("demo", 1, false)
	c := r.connect()
	_, events := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
	s := c.open("admin")
	publish := &wire.PublishIdempotent{
		StreamScope: scope("demo"), RequestID: 1, ProducerID: s.initProducer("demo"), Payloads: wire.MakePayloads([]byte("v")),
	}
	s.send(publish)
	expect[*wire.PublishOK](s)
	events.payloads(1)

	r.assign(topic, soleReplica(2, 1))
	_, m, err := events.batch()
	if moved, ok := m.(*wire.ShardMoved); !ok || moved.ResumeFrom.Set {
		t.Errorf("got %+v, %v, want shard_moved without an offset", m, err)
	}
	r.assign(topic, soleReplica(testBrokerID, 2))
	publish.Sequence++
	s.send(publish)
	if got := expect[*wire.PublishRefused](s); got.Reason != wire.RefusedUnknownProducer {
		t.Errorf("got %+v", got)
	}
}

// A reader that arrives as the term ends is either rejected or ended. It is never left open without events.
func TestReaderThatRacesWithALeaderChangeIsNotLeftSilent(t *testing.T) {
	p := newTestPair(t, time.Minute)
	c := p.owner.connect()
	for epoch := ids.LeaderEpoch(2); epoch < 100; epoch += 2 {
		p.owner.setLeader(2, epoch)
		subscriber, watcher := c.open("admin"), c.open("admin")
		subscriber.send(&wire.Subscribe{StreamScope: scope("demo")})
		watcher.send(&wire.CacheWatch{CacheScope: kvScope, Key: wire.Some("k")})
		for range epoch {
			runtime.Gosched()
		} // vary the order of the requests and the change
		p.owner.setLeader(1, epoch+1)
		for _, response := range []wire.Message{subscriber.message(), watcher.message()} {
			var id uint64
			switch m := response.(type) {
			case *wire.Subscribed:
				id = m.SubscriptionID
			case *wire.CacheWatchStarted:
				id = m.SubscriptionID
			default:
				continue
			}
			if _, m, err := c.eventStream(id).batch(); err != nil || wire.TypeOf(m) != "shard_moved" {
				t.Fatalf("after %T: got %+v, %v", response, m, err)
			}
		}
	}
}
