package integration

import (
	"context"
	"errors"
	"iter"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

// clusterLoad runs every kind of call against a cluster through a client that was given one address.
type clusterLoad struct {
	t         *testing.T
	cluster   *servertest.Cluster
	seed      *servertest.Server // the stream's first leader
	c         *client.Client
	stream    client.Stream // a cache has the same name
	guarantee client.Guarantee
	crashes   bool // cache writes may have an unknown outcome

	published, received, finished, watched atomic.Int64
}

const cachesPath = "/v1/tenants/default/namespaces/default/caches"

func newClusterLoad(t *testing.T, options ...servertest.Option) *clusterLoad {
	t.Helper()
	memnet.Of(t).SetLatency(time.Millisecond) // calls must be in flight when a node stops
	l := &clusterLoad{t: t, cluster: servertest.StartCluster(t, 3, options...), stream: client.Stream{Name: "orders"}}
	connect := func(s *servertest.Server) *client.Client {
		return (&testServer{Server: s, t: t}).connect(func(c *client.Config) { c.RequestTimeout = testTimeout })
	}
	admin := l.cluster.Nodes[0]
	admin.CallAPI(http.MethodPost, streamsPath, map[string]any{
		"stream": "orders", "durable": true, "replication_factor": 3, "consistency": "Quorum",
	})
	admin.CallAPI(http.MethodPost, cachesPath, map[string]any{
		"cache": "orders", "shards": 3, "replication_factor": 3, "consistency": "Quorum",
	})
	l.c = connect(l.cluster.Nodes[1])
	l.seed = l.leader()
	l.c = connect(l.seed)
	testutil.EventuallyWithin(t, testTimeout, "the client knows all nodes", func() bool {
		servers, err := l.c.Servers(t.Context())
		return err == nil && len(servers) == 3
	})
	return l
}

func (l *clusterLoad) start() {
	l.t.Helper()
	keepRunning(l.t, map[string]func(context.Context) error{
		"publish": l.publish, "subscribe": l.subscribe, "work": l.work, "cache": l.useCache,
	})
	l.awaitProgress()
}

// keepRunning starts workloads, and fails the test if one of them returns before the test ends.
func keepRunning(t *testing.T, workloads map[string]func(context.Context) error) {
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	for name, run := range workloads {
		wg.Go(func() {
			if err := run(t.Context()); t.Context().Err() == nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}

func (l *clusterLoad) leader() (s *servertest.Server) {
	testutil.EventuallyWithin(l.t, testTimeout, "the stream has a leader", func() bool {
		owners, err := l.c.Owners(l.t.Context(), l.stream)
		must(l.t, err)
		s = l.cluster.Node(owners[0].NodeID)
		return s != nil
	})
	return s
}

// awaitProgress waits until every workload has completed calls that started after now.
func (l *clusterLoad) awaitProgress() {
	l.t.Helper()
	records, changes, start := l.published.Load()+2*burstRecords, l.watched.Load()+10, time.Now()
	testutil.EventuallyWithin(l.t, testTimeout, "all workloads advance", func() bool {
		return l.t.Failed() || min(l.received.Load(), l.finished.Load()) >= records && l.watched.Load() >= changes
	})
	l.t.Logf("progress after %v", time.Since(start))
}

const burstRecords = 4

// publish writes consecutive numbers in pipelined bursts, slowly enough for the queue worker to keep up.
func (l *clusterLoad) publish(ctx context.Context) error {
	p, err := l.c.NewPublisher(l.stream, client.PublisherOptions{Ack: client.AckMessage, Guarantee: l.guarantee})
	for results := make(chan error, burstRecords); err == nil; time.Sleep(20 * time.Millisecond) {
		for i := range int64(burstRecords) {
			r := client.Record{Value: strconv.AppendInt(nil, l.published.Load()+i, 10)}
			if err := p.PublishAsync(ctx, r, func(_ client.Ack, err error) { results <- err }); err != nil {
				return err
			}
		}
		for range burstRecords {
			err = errors.Join(err, <-results)
		}
		l.published.Add(burstRecords)
	}
	return err
}

// subscribe expects every number once and in order. An offset gap that the server does not explain is a LaggedError.
func (l *clusterLoad) subscribe(ctx context.Context) error {
	sub, err := l.c.Subscribe(ctx, l.stream, client.SubscribeOptions{Start: client.Earliest()})
	for err == nil {
		var e client.Event
		if e, err = sub.Next(ctx); err == nil && string(e.Value) != strconv.FormatInt(l.received.Add(1)-1, 10) {
			err = errors.New("record out of order: " + string(e.Value))
		}
	}
	return err
}

// work keeps finished at the first number that no handler has seen.
func (l *clusterLoad) work(ctx context.Context) error {
	var mu sync.Mutex
	seen := map[string]bool{}
	return l.c.Queue(l.stream, "g").Work(ctx, client.WorkOptions{Concurrency: 32, Consumer: "test"},
		func(_ context.Context, job client.Job) error {
			mu.Lock()
			defer mu.Unlock()
			for seen[string(job.Value)] = true; seen[strconv.FormatInt(l.finished.Load(), 10)]; {
				l.finished.Add(1)
			}
			return nil
		})
}

// useCache creates keys in all shards, and expects to read each and to see it exactly once in a watch.
func (l *clusterLoad) useCache(ctx context.Context) error {
	kv := l.c.Cache(l.stream.Name)
	next, stop := iter.Pull2(kv.Watch(ctx, "", client.WatchOptions{Prefix: true}))
	defer stop()
	_, err, _ := next() // CacheReady
	for err == nil {
		key := strconv.FormatInt(l.watched.Load(), 10)
		_, _, putErr := kv.PutIf(ctx, key, []byte(key), 0, client.NoVersion)
		if l.crashes && errors.Is(putErr, client.ErrOutcomeUnknown) {
			continue
		} else if putErr != nil {
			return putErr
		}
		var e client.CacheEvent
		if e, err, _ = next(); err != nil || e.Key != key {
			return errors.Join(err, errors.New("the watch did not deliver "+key))
		}
		_, err = kv.Get(ctx, key)
		l.watched.Add(1)
	}
	return err
}

func TestClientFollowsFailoverWhenSeedDies(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		l := newClusterLoad(t)
		l.crashes = true
		l.start()
		l.seed.Kill()
		l.awaitProgress()
	})
}

func TestClientLeavesAnIsolatedServer(t *testing.T) {
	t.Parallel()
	for name, atConnect := range map[string]bool{"before connecting": true, "during a publish": false} {
		memnet.Run(t, name, func(t *testing.T) {
			a, b := newFakeServer(t, "a"), newFakeServer(t, "b")
			brokers := []wire.Broker{{NodeID: "a", Addr: a.addr}, {NodeID: "b", Addr: b.addr}}
			var isolated atomic.Bool
			isolated.Store(atConnect)
			a.onPublish = func(int, *wire.BinaryPublish) publishFault {
				isolated.Store(true)
				return publishFault{noAck: true}
			}
			for i, f := range []*fakeServer{a, b} {
				f.owners = []wire.ShardOwner{{NodeID: f.node, Addr: f.addr}}
				f.onRequest = func(st *fakeStream, m wire.Message) bool {
					_, ok := m.(*wire.Topology)
					if ok {
						st.send(&wire.TopologyView{Brokers: brokers[i:], Isolated: f == a && isolated.Load()})
					}
					return ok
				}
			}
			p, err := a.connect().NewPublisher(client.Stream{Name: "s"}, client.PublisherOptions{})
			must(t, err)
			_, err = p.Publish(testContext(t), client.Record{Value: []byte("v")})
			if must(t, err); len(b.stored()) != 1 || atConnect && len(a.stored()) > 0 {
				t.Errorf("the isolated server has %v, and the other has %v", a.stored(), b.stored())
			}
		})
	}
}

func TestClientFollowsRollingRestart(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		l := newClusterLoad(t)
		l.start()
		for _, node := range l.cluster.Nodes {
			node.Restart()
			l.awaitProgress()
		}
	})
}

// A change of leader uses no offset, so a conditional publish at the old end succeeds.
func TestNewLeaderServesInheritedRecords(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		l, ctx := newClusterLoad(t), testContext(t)
		p, err := l.c.NewPublisher(l.stream, client.PublisherOptions{})
		must(t, err)
		before, err := p.Publish(ctx, client.Record{Value: []byte("before")})
		must(t, err)
		l.leader().Stop()
		sub, err := l.c.Subscribe(ctx, l.stream, client.SubscribeOptions{Start: client.Earliest()})
		must(t, err)
		if got, live := readValues(t, sub, 1)[0], sub.Shards()[0].Live; got != "before" || live != before.Offset+1 {
			t.Errorf("got %q with live offset %d after a publish at %d", got, live, before.Offset)
		}
		testutil.EventuallyWithin(t, testTimeout, "a conditional publish has a known outcome", func() bool {
			_, err = l.c.PublishIf(ctx, l.stream, before.Offset+1, nil, []byte("after"))
			return !errors.Is(err, client.ErrOutcomeUnknown)
		})
		if !errors.As(err, new(*client.OffsetMismatchError)) { // an attempt with an unknown outcome may have succeeded
			must(t, err)
		}
		e, err := sub.Next(ctx)
		if err != nil || string(e.Value) != "after" || e.Offset != before.Offset+1 || e.SkippedBefore != 0 {
			t.Errorf("got %+v, %v after a publish at %d", e, err, before.Offset)
		}
	})
}
