package felixproto

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/cache"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/peer/peertest"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// testPair is two connected nodes with separate copies of the metadata. Initially, owner leads the unreplicated stream
// "demo" and the cache "kv".
type testPair struct {
	entry, owner *testServer
	network      *peertest.Network
}

var (
	demoID, kvID = ids.TopicID{1}, ids.TopicID{2}
	kvScope      = wire.CacheScope{TenantID: "t1", Namespace: "default", Cache: "kv"}
)

func newTestPair(t *testing.T, hold time.Duration) *testPair {
	t.Helper()
	network := peertest.NewNetwork(t)
	start := func(node ids.NodeID, self ids.BrokerID) *testServer {
		r := newTestServer(t, testOptions{
			broker: func(o *broker.Options) { o.Self, o.HoldTime, o.MaxHeld = self, hold, 100 },
			server: func(o *Options) { o.NodeID, o.AckTimeout = string(node), time.Minute },
			router: func(o *route.Options) { o.Peers = rpc.NewEndpoint(node, network.Start(node)) },
		})
		r.meta.change(func(b *metadata.Builder) {
			b.PutNode(metadata.Node{ID: "n1", Broker: 1, Live: true, PeerAddr: peertest.Addr("n1")})
			b.PutNode(metadata.Node{ID: "n2", Broker: 2, Live: true, PeerAddr: peertest.Addr("n2"), NativeAddr: "10.0.0.2:5000"})
			b.PutCache(&metadata.Cache{ID: kvID, Tenant: "t1", Namespace: "default", Name: "kv", Shards: 1})
		})
		r.setLeader(2, 1)
		r.connect().open("admin") // waits for Serve
		return r
	}
	return &testPair{entry: start("n1", 1), owner: start("n2", 2), network: network}
}

// setLeader assigns "demo" and "kv" in this node's metadata.
func (r *testServer) setLeader(leader ids.BrokerID, epoch ids.LeaderEpoch) {
	for name, id := range map[string]ids.TopicID{"demo": demoID, "kv": kvID} {
		r.createStream(name, 1, true, func(topic *metadata.Topic) {
			topic.ID, topic.Internal = id, id == kvID
			topic.Partitions[0] = metadata.Partition{
				Leader: leader, Epoch: epoch, TermStart: epoch, Version: uint32(epoch), Replicas: []ids.BrokerID{leader},
			}
		})
	}
}

func TestForwardedPublishesKeepTheirOrder(t *testing.T) {
	p := newTestPair(t, time.Minute)
	p.entry.setLeader(2, 2) // the owner rejects the publishes until it has this epoch too
	s := p.entry.connect().open("writer")
	const n = 600
	for i := range n {
		s.publish(uint64(i), "demo", numberedPayload(i))
	}
	testutil.Eventually(t, "a rejected attempt", func() bool {
		return metricValue(t, p.entry, "felix_broker_forwards_total") > 0
	})
	p.owner.setLeader(2, 2)
	owner := wire.Owner{NodeID: "n2", Addr: "10.0.0.2:5000", Generation: 2}
	for i := range uint64(n) {
		if a := s.ack(); a.Failed || a.RequestID != i || a.Offset != wire.Some(i) || a.Owner.Value != owner {
			t.Fatalf("publish %d: %+v", i, a)
		}
	}
	if used := metricValue(t, p.entry, "felix_broker_forward_bytes"); used != 0 {
		t.Errorf("%v bytes are still charged", used)
	}
}

func TestHeldPublishesRunLocallyAfterPromotion(t *testing.T) {
	p := newTestPair(t, time.Minute)
	p.owner.setLeader(1, 2)
	s := p.entry.connect().open("writer")
	for i := range uint64(100) {
		if s.publish(i, "demo", "v"); i == 50 {
			testutil.Eventually(t, "a rejected attempt", func() bool {
				return metricValue(t, p.entry, "felix_broker_forwards_total") > 0
			})
			p.entry.setLeader(1, 2)
		}
	}
	for i := range uint64(100) {
		if a := s.ack(); a.Failed || a.Offset != wire.Some(i) || a.Owner.Set {
			t.Fatalf("publish %d: %+v", i, a)
		}
	}
}

// These types mirror the messages of packages route and service, so that a test can act as either node.
type (
	forwardedRoute struct {
		Topic                  ids.TopicID
		Partition              int32
		Epoch                  ids.LeaderEpoch
		Tenant, Token, Address string
	}
	forwardedPublishes struct {
		Route forwardedRoute
		Body  struct {
			Batches      [][]byte
			PayloadBytes []int
		}
	}
	publishOutcome struct {
		Err    error
		Offset ids.Offset
	}
	forwardedCacheCalls struct {
		Route forwardedRoute
		Body  struct {
			Namespace, Name string
			Calls           []forwardedCacheCall
		}
	}
	forwardedCacheCall struct {
		Call  cache.Request
		Steps []cache.Request
	}
	cacheOutcome struct {
		Done   bool
		Err    error
		Result cache.Result
		Steps  []cache.Result
	}
)

var (
	publishMethod = rpc.NewMethod[forwardedPublishes, []publishOutcome]("Streams.Publish", rpc.Forwarding)
	cacheMethod   = rpc.NewMethod[forwardedCacheCalls, []cacheOutcome]("Caches.Execute", rpc.Forwarding)
	ownerTarget   = rpc.Target{ID: "n2", Addr: peertest.Addr("n2")}
)

func TestLeaderValidatesForwardedRequests(t *testing.T) {
	p := newTestPair(t, time.Minute)
	from := rpc.NewEndpoint("n3", p.network.Start("n3"))
	for name, tc := range map[string]struct {
		change func(*forwardedPublishes)
		want   errcode.Kind
	}{
		"wrong shard":      {func(r *forwardedPublishes) { r.Route.Partition = 1 }, errcode.NotReady},
		"older epoch":      {func(r *forwardedPublishes) { r.Route.Epoch = 0 }, errcode.NotLeader},
		"newer epoch":      {func(r *forwardedPublishes) { r.Route.Epoch = 2 }, errcode.NotReady},
		"no token":         {func(r *forwardedPublishes) { r.Route.Token = "" }, errcode.AuthenticationFailed},
		"no permission":    {func(r *forwardedPublishes) { r.Route.Token = "reader" }, errcode.UnauthorizedTopic},
		"other tenant":     {func(r *forwardedPublishes) { r.Route.Tenant = "t2" }, errcode.UnauthorizedTopic},
		"publish to cache": {func(r *forwardedPublishes) { r.Route.Topic = kvID }, errcode.UnauthorizedTopic},
		"missing size":     {func(r *forwardedPublishes) { r.Body.PayloadBytes = nil }, errcode.InvalidRequest},
	} {
		req := forwardedPublishes{Route: forwardedRoute{Topic: demoID, Epoch: 1, Tenant: "t1", Token: "admin"}}
		req.Body.Batches, req.Body.PayloadBytes = [][]byte{[]byte("x")}, []int{1}
		tc.change(&req)
		if _, err := publishMethod.Call(t.Context(), from, ownerTarget, req); errcode.Of(err) != tc.want {
			t.Errorf("%s: got %v, want %v", name, err, tc.want)
		}
	}
	for name, tc := range map[string]struct {
		change func(*forwardedCacheCalls)
		want   errcode.Kind
	}{
		"valid":             {func(*forwardedCacheCalls) {}, errcode.OK},
		"stream as cache":   {func(r *forwardedCacheCalls) { r.Route.Topic = demoID }, errcode.NotReady},
		"other tenant":      {func(r *forwardedCacheCalls) { r.Route.Tenant = "t2" }, errcode.NotReady},
		"no permission":     {func(r *forwardedCacheCalls) { r.Route.Token = "writer" }, errcode.UnauthorizedTopic},
		"unknown operation": {func(r *forwardedCacheCalls) { r.Body.Calls[0].Call.Op = 99 }, errcode.InvalidRequest},
	} {
		req := forwardedCacheCalls{Route: forwardedRoute{Topic: kvID, Epoch: 1, Tenant: "t1", Token: "admin"}}
		req.Body.Namespace, req.Body.Name, req.Body.Calls = "default", "kv", []forwardedCacheCall{{Call: cache.Request{Key: "k"}}}
		tc.change(&req)
		outcomes, err := cacheMethod.Call(t.Context(), from, ownerTarget, req)
		if err == nil {
			err = outcomes[0].Err
		}
		if errcode.Of(err) != tc.want {
			t.Errorf("cache, %s: got %v, want %v", name, err, tc.want)
		}
	}
}

func TestLeaderAndEntryNodeEachRedactAForwardedDelete(t *testing.T) {
	p := newTestPair(t, time.Minute)
	req := forwardedCacheCalls{Route: forwardedRoute{Topic: kvID, Epoch: 1, Tenant: "t1", Token: "filler"}}
	req.Body.Namespace, req.Body.Name, req.Body.Calls = "default", "kv", []forwardedCacheCall{
		{Call: cache.Request{Op: cache.Put, Key: "k", Value: []byte("secret")}},
		{Call: cache.Request{Op: cache.Delete, Key: "k"}},
	}
	other := p.replaceOwner()
	outcomes, err := cacheMethod.Call(t.Context(), other, ownerTarget, req)
	must(t, err)
	if got := outcomes[1].Result.Value; got == nil || len(got) > 0 {
		t.Errorf("the leader returned %#v, want an empty value", got)
	}

	cacheMethod.Handle(other, func(context.Context, ids.NodeID, forwardedCacheCalls) ([]cacheOutcome, error) {
		return []cacheOutcome{{Done: true, Result: cache.Result{Value: []byte("secret")}}}, nil
	})
	s := p.entry.connect().open("filler")
	s.send(&wire.CacheDelete{CacheScope: kvScope, Key: "k"})
	if got := expect[*wire.CacheValue](s).Value; got == nil || len(got) > 0 {
		t.Errorf("the entry node returned %#v, want an empty value", got)
	}
}

// replaceOwner makes the entry node forward to the endpoint that it returns.
func (p *testPair) replaceOwner() *rpc.Endpoint {
	p.entry.meta.change(func(b *metadata.Builder) {
		b.PutNode(metadata.Node{ID: "n3", Broker: 3, Live: true, PeerAddr: peertest.Addr("n3")})
	})
	p.entry.setLeader(3, 2)
	return rpc.NewEndpoint("n3", p.network.Start("n3"))
}

func TestForwardedWriteIsNotRepeatedAfterLostResponse(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		p := newTestPair(t, time.Minute)
		var calls atomic.Int32
		hang := func(ctx context.Context) error {
			calls.Add(1)
			<-ctx.Done()
			return ctx.Err()
		}
		owner := p.replaceOwner()
		publishMethod.Handle(owner, func(ctx context.Context, _ ids.NodeID, _ forwardedPublishes) ([]publishOutcome, error) {
			return nil, hang(ctx)
		})
		cacheMethod.Handle(owner, func(ctx context.Context, _ ids.NodeID, _ forwardedCacheCalls) ([]cacheOutcome, error) {
			return nil, hang(ctx)
		})
		c := p.entry.connect()
		publisher, counter := c.open("admin"), c.open("admin")
		publisher.publish(1, "demo", "v")
		counter.pipeline(&wire.CounterGet{CacheScope: kvScope, Key: "k"},
			&wire.CounterAdd{CacheScope: kvScope, Key: "k", Delta: 1}, &wire.CounterGet{CacheScope: kvScope, Key: "k"})
		testutil.Eventually(t, "both writes arrive", func() bool { return calls.Load() == 2 })
		p.entry.setLeader(1, 3) // a repeated write would now succeed
		if a := publisher.ack(); a.Code != wire.CodeUnacknowledged || a.Retry != wire.RetryOutcomeUnknown {
			t.Errorf("publish: %+v", a)
		}
		if e := expect[*wire.Error](counter); e.Reason != wire.ReasonOwnerUnavailable {
			t.Errorf("a read that the write may have overtaken: %+v", e)
		}
		if e := expect[*wire.Error](counter); e.Retry != "outcome_unknown" {
			t.Errorf("counter: %+v", e)
		}
		if v := expect[*wire.CounterValue](counter); v.Value.Set {
			t.Errorf("the repeated read found %+v", v)
		}
	})
}

func TestShutdownCompletesForwardedWrites(t *testing.T) {
	p := newTestPair(t, time.Minute)
	topic := *p.owner.meta.Image().TopicByID(demoID)
	withQuorum(&topic)
	shard, err := p.owner.broker.Shard(&topic, 0)
	must(t, err)
	p.owner.assign(&topic, metadata.Partition{Leader: 2, Epoch: 2, TermStart: 1, Replicas: []ids.BrokerID{2, 3}})
	s := p.entry.connect().open("admin")
	s.publish(1, "demo", "v")
	testutil.Eventually(t, "the record awaits its commit", func() bool { return shard.Bounds().End == 1 })
	from, closed := rpc.NewEndpoint("n3", p.network.Start("n3")), make(chan struct{})
	go func() {
		defer close(closed)
		p.owner.router.Close(t.Context())
	}()
	testutil.Eventually(t, "further requests are rejected", func() bool {
		req := forwardedPublishes{Route: forwardedRoute{Topic: demoID, Epoch: 2}}
		_, err := publishMethod.Call(t.Context(), from, ownerTarget, req)
		return errcode.Of(err) == errcode.NotReady
	})
	p.owner.assign(&topic, metadata.Partition{Leader: 2, Epoch: 3, TermStart: 1, Replicas: []ids.BrokerID{2}})
	if a := s.ack(); a.Failed {
		t.Errorf("got %+v", a)
	}
	<-closed
}

func TestSuccessorDoesNotRedirectToThePreviousLeader(t *testing.T) {
	var r atomic.Pointer[testServer]
	r.Store(newTestServer(t, testOptions{
		broker: func(o *broker.Options) { o.HoldTime, o.MaxHeld = time.Minute, 1 },
		router: func(o *route.Options) {
			o.Peers = rpc.NewEndpoint("n1", nil)
			o.Sync = func(context.Context) error {
				r.Load().setLeader(testBrokerID, 2)
				return nil
			}
		},
	}))
	r.Load().createStream("demo", 1, true, func(topic *metadata.Topic) {
		topic.ID, topic.Partitions[0] = demoID, soleReplica(2, 1)
		topic.Partitions[0].SetTarget([]ids.BrokerID{testBrokerID})
	})
	r.Load().connect().subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
}

func TestTokenRejectedByLeaderIsForbidden(t *testing.T) {
	p := newTestPair(t, time.Minute)
	owner := p.replaceOwner()
	publishMethod.Handle(owner, func(context.Context, ids.NodeID, forwardedPublishes) ([]publishOutcome, error) {
		return nil, errNoCertificate
	})
	s := p.entry.connect().open("admin")
	s.publish(1, "demo", "v")
	if a := s.ack(); a.Code != wire.CodeForbidden || a.Reason != wire.ReasonTokenRejected {
		t.Errorf("got %+v", a)
	}
}

func TestCacheCallsThroughNonOwner(t *testing.T) {
	testutil.SlowWithRace(t)
	p := newTestPair(t, time.Minute)
	s, direct := p.entry.connect().open("admin"), p.owner.connect().open("admin")
	get := &wire.CacheGet{CacheScope: kvScope, Key: "k"}
	if s.send(get); expect[*wire.CacheValue](s).Value != nil {
		t.Error("found a missing key")
	}
	var first uint64
	for i, size := range []int{0, 10, 1 << 20} {
		s.send(&wire.CachePut{CacheScope: kvScope, Key: "k", Value: make([]byte, size)})
		expect[*wire.OK](s)
		for _, s := range []*testStream{s, direct} {
			s.send(get)
			v := expect[*wire.CacheValue](s)
			if first == 0 {
				first = v.Version.Value
			}
			if v.Value == nil || len(v.Value) != size || v.Version.Value != first+uint64(i) {
				t.Errorf("put %d bytes, got %d at version %v", size, len(v.Value), v.Version)
			}
		}
	}
	s.send(&wire.CacheWatch{CacheScope: kvScope, Key: wire.Some("k")})
	expect[*wire.NotLeader](s)
	s.send(&wire.Commit{StreamScope: scope("demo"), EntityKey: []byte("k"), Event: []byte("e")})
	expect[*wire.NotLeader](s)
}

func TestUnreachableLeaderIsNotAMiss(t *testing.T) {
	p := newTestPair(t, 0)
	p.entry.meta.change(func(b *metadata.Builder) { b.PutNode(metadata.Node{ID: "n2", Broker: 2, Unreachable: true}) })
	s := p.entry.connect().open("admin")
	s.send(&wire.CacheGet{CacheScope: kvScope, Key: "k"})
	if e := expect[*wire.Error](s); e.Code != "shard_unavailable" || e.Reason != wire.ReasonOwnerUnavailable {
		t.Errorf("get: %+v", e)
	}
	s.publish(1, "demo", "v")
	if a := s.ack(); a.Code != wire.CodeShardUnavailable || a.Retry != wire.RetryNow {
		t.Errorf("publish: %+v", a)
	}
}

func TestReadersEndWithShardMoved(t *testing.T) {
	p := newTestPair(t, time.Minute)
	c := p.owner.connect()
	_, events := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
	s := c.open("admin")
	s.send(&wire.CacheWatch{CacheScope: kvScope, Key: wire.Some("k")})
	watch := c.eventStream(expect[*wire.CacheWatchStarted](s).SubscriptionID)
	s.send(&wire.CachePut{CacheScope: kvScope, Key: "unwatched", Value: []byte("v")})
	expect[*wire.OK](s)
	publishRecords(c, "demo", 0, 3, 8)
	events.payloads(3)
	p.owner.setLeader(1, 2)
	for reader, next := range map[*eventReader]uint64{events: 3, watch: 1} {
		_, m, err := reader.batch()
		want := wire.ShardMoved{SubscriptionID: reader.id, ResumeFrom: wire.Some(next), NodeID: "n1", Generation: 2}
		if got, ok := m.(*wire.ShardMoved); !ok || *got != want {
			t.Errorf("got %+v, %v, want %+v", m, err, want)
		}
	}
}

func TestFailedCommitIsNotARedirect(t *testing.T) {
	c := &conn{s: newTestServer(t, testOptions{}).server}
	pub := &publisher{c: c, st: &stream{c: c, features: defaultFeatures}}
	lost := errcode.Newf(errcode.LeadershipLost, "commit: %w", &errcode.NotLeaderError{Leader: 2})
	for _, format := range []ackFormat{ackJSON, ackIdempotent, ackConditional, ackCommit} {
		code, _ := responseCode(pub.publishErrorResponse(&pendingPublish{format: format}, lost))
		if code != "leadership_lost" {
			t.Errorf("format %d: got %s", format, code)
		}
	}
}
