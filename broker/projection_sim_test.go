package broker

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/cache"
	"github.com/felixlog/felix/groups/queue"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

// projectionSim runs a Quorum cache and a queue on three brokers in fake time. The seed selects the faults and the
// requests. The Go scheduler orders simultaneous events, so reproducing a failure may take several runs.
type projectionSim struct {
	*testCluster
	rnd     *rand.Rand
	cacheID ids.ShardID
	hosts   map[ids.BrokerID]*simHost
	clock   atomic.Int64 // orders calls and responses
	counts  map[string]int
}

// The states of a host's network. Clients reach the host in all of them.
const (
	connected   int32 = iota
	paused            // traffic is delayed
	partitioned       // connections fail
)

// simHost implements Metadata with an image that is stale while the host is not connected.
type simHost struct {
	*testCluster
	state   atomic.Int32
	skew    atomic.Int64 // how far the wall clock of the cache and the queues is behind
	stale   atomic.Pointer[metadata.Image]
	process atomic.Pointer[simProcess]
}

type simProcess struct {
	*testBroker
	caches *cache.Store
	queues *queue.Service
}

func (h *simHost) Image() *metadata.Image {
	if h.state.Load() != connected {
		return h.stale.Load()
	}
	return h.testCluster.Image()
}

func (h *simHost) Propose(ctx context.Context, cmd metadata.Command) (metadata.Result, error) {
	if h.state.Load() != connected {
		return metadata.Result{}, ErrNoLeader
	}
	return h.testCluster.Propose(ctx, cmd)
}

// simConn adds latency and the faults of both hosts to a connection.
type simConn struct {
	net.Conn
	from, to *simHost
}

func (c simConn) transmit() error {
	for {
		time.Sleep(3 * time.Millisecond)
		switch max(c.from.state.Load(), c.to.state.Load()) {
		case connected:
			return nil
		case partitioned:
			_ = c.Close()
			return net.ErrClosed
		}
	}
}

func (c simConn) Write(p []byte) (int, error) {
	if err := c.transmit(); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

func (c simConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil {
		return n, err
	}
	if err := c.transmit(); err != nil {
		return 0, err
	}
	return n, nil
}

func newProjectionSim(c *testCluster, seed uint64, counts map[string]int) *projectionSim {
	s := &projectionSim{testCluster: c, rnd: rand.New(rand.NewPCG(seed, 0)), counts: counts}
	s.hosts = map[ids.BrokerID]*simHost{1: {testCluster: c}, 2: {testCluster: c}, 3: {testCluster: c}}
	c.configureBroker = func(o *Options) { o.Metadata, o.Logger = s.hosts[o.Self], zap.NewNop() }
	c.configurePeers = func(from ids.BrokerID, o *peer.Options) {
		dial := o.DialContext
		o.DialContext = func(ctx context.Context, addr string) (net.Conn, error) {
			conn, err := dial(ctx, addr)
			for b, to := range s.hosts {
				if err == nil && strings.HasPrefix(addr, string(nodeID(b))) {
					conn = simConn{conn, s.hosts[from], to}
				}
			}
			return conn, err
		}
	}
	brokers := []ids.BrokerID{1, 2, 3}
	for _, b := range brokers {
		c.nodes[b].stop()
		s.startProcess(b)
	}
	s.cacheID = c.addStream(c.t, "t", "cache", true, 1, quorumStream, func(t *metadata.Topic) {
		t.ReplicationFactor, t.Partitions[0].Replicas = len(brokers), brokers
		t.Overrides = map[string]string{
			"cleanup.policy": "compact", "segment.ms": "300", "delete.retention.ms": "1", "min.cleanable.dirty.ratio": "0",
		}
	}).Shard(0)
	return s
}

// startProcess starts a broker whose cache and queues have a wall clock that is up to three seconds slow.
func (s *projectionSim) startProcess(id ids.BrokerID) {
	s.start(id)
	b, h := s.nodes[id].b, s.hosts[id]
	h.skew.Store(int64(s.upTo(3 * time.Second)))
	now := func() time.Time { return time.Now().Add(-time.Duration(h.skew.Load())) }
	h.process.Store(&simProcess{
		testBroker: s.nodes[id].testBroker,
		caches: cache.NewStore(cache.StoreOptions{
			Host: b.Projections(), Tenant: func(ids.TopicID) string { return "t" },
			DiskFull: b.DiskFull, MaxValueBytes: 100, Memory: budget.New(1 << 28), EvictableMemory: budget.New(1 << 28),
			Logger: zap.NewNop(), Now: now, UniqueVersions: func() bool { return true },
		}),
		queues: queue.New(queue.Options{
			Visibility: 300 * time.Millisecond, MaxAttempts: simMaxAttempts, Now: now,
			Host:   b.Projections(),
			Stream: func(t *metadata.Topic, partition int32) (queue.Stream, error) { return b.Shard(t, partition) },
		}),
	})
}

func (s *projectionSim) stopProcess(b ids.BrokerID) {
	if p := s.hosts[b].process.Swap(nil); p != nil {
		crashed, cancel := context.WithCancel(s.t.Context())
		cancel()
		p.b.Projections().Close(crashed) // without waiting for pending writes
		s.nodes[b].stop()
	}
}

func (s *projectionSim) close() {
	for b := range s.hosts {
		s.stopProcess(b)
	}
	time.Sleep(time.Second) // fake time stops when the test returns, and connections have latency
}

func (s *projectionSim) upTo(d time.Duration) time.Duration {
	return time.Duration(s.rnd.Int64N(int64(d)))
}

// setUnreachable makes the controller replace b as a leader. NoBroker declares all nodes reachable.
func (s *projectionSim) setUnreachable(b ids.BrokerID) {
	var update metadata.UpdateFleet
	for _, n := range s.Image().Nodes() {
		state := metadata.NodeState{
			Broker: n.Broker, Incarnation: n.Incarnation, LiveChanged: n.LiveChanged, Live: true, Unreachable: n.Broker == b,
		}
		if b != ids.NoBroker && b != n.Broker {
			state.Suspects = []ids.BrokerID{b}
		}
		update.Nodes = append(update.Nodes, state)
	}
	s.execute(update)
}

// injectFault takes one node away, usually the leader, while the others compact their logs. The controller may react
// before the node notices the fault.
func (s *projectionSim) injectFault() {
	b := ids.BrokerID(1 + s.rnd.IntN(3))
	if leader := s.Image().TopicByID(s.cacheID.Topic).Partitions[0].Leader; s.rnd.IntN(2) == 0 && leader != ids.NoBroker {
		b = leader
	}
	fault := []string{"pauses", "partitions", "kills"}[s.rnd.IntN(3)]
	s.counts[fault]++
	h, n := s.hosts[b], s.nodes[b]
	synctest.Wait()
	h.stale.Store(s.Image())
	if fault == "pauses" {
		h.state.Store(paused)
	} else {
		h.state.Store(partitioned)
	}
	if fault == "kills" {
		disk := n.mem.ProcessKillImage()
		s.stopProcess(b)
		n.mem, n.disk = disk, vfstest.NewFault(disk)
	}
	time.Sleep(s.upTo(300 * time.Millisecond))
	s.setUnreachable(b)
	for range 3 {
		time.Sleep(s.upTo(time.Second))
		for other, n := range s.nodes {
			if other != b {
				n.b.MaintainOnce(s.t.Context())
			}
		}
	}
	if h.state.Store(connected); fault == "kills" {
		s.startProcess(b)
	}
	s.setUnreachable(ids.NoBroker)
}

// run injects faults while each node receives each kind of request from its own client.
func (s *projectionSim) run(requests ...func(*simProcess, *rand.Rand)) {
	var clients sync.WaitGroup
	var done atomic.Bool
	defer clients.Wait()
	defer done.Store(true)
	for b := range ids.BrokerID(3) {
		for _, request := range requests {
			rnd := rand.New(rand.NewPCG(s.rnd.Uint64(), 0))
			clients.Go(func() {
				for ; !done.Load(); time.Sleep(time.Duration(rnd.IntN(120)) * time.Millisecond) {
					if p := s.hosts[b+1].process.Load(); p != nil {
						request(p, rnd)
					}
				}
			})
		}
	}
	for range 6 {
		time.Sleep(s.upTo(2 * time.Second))
		s.injectFault()
	}
}

// onLeader repeats f on all nodes until it succeeds on one.
func (s *projectionSim) onLeader(what string, f func(*simProcess) bool) {
	s.await(what, func() bool { return f(s.hosts[ids.BrokerID(1+s.rnd.IntN(3))].process.Load()) })
}

func outcomeUnknown(err error) bool {
	k := errcode.Of(err)
	return k == errcode.Unacknowledged || k == errcode.LeadershipLost || k == errcode.StorageFailed
}

func TestSimCacheAndQueue(t *testing.T) {
	counts, steps := map[string]int{}, int64(0)
	for _, seed := range testutil.SimSeeds(t, 3, 1) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			var caches *cacheHistory
			mode := []log.SyncMode{log.SyncNone, log.SyncOnCommit}[seed%2]
			runCluster(t, mode, quorumStream, func(_ *testing.T, c *testCluster) {
				s := newProjectionSim(c, seed, counts)
				defer s.close()
				caches = &cacheHistory{sim: s}
				jobs := &jobHistory{sim: s, jobs: map[ids.Offset]simJob{}}
				s.run(caches.write, caches.write, caches.read, caches.read, jobs.publish, jobs.work, jobs.work)
				caches.finish()
				jobs.finish()
				steps += s.clock.Load()
			})
			caches.check(t)
		})
	}
	t.Logf("%d steps: %v", steps, counts)
}
