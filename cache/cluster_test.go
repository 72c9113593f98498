package cache

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

var clusterShard = ids.ShardID{Topic: ids.TopicID{1}}

// testCluster holds one shard of a Quorum cache in real logs, for the tests that need a follower, a lease or
// compaction, which a projectiontest.Log lacks. It runs under synctest.
type testCluster struct {
	t     *testing.T
	nodes []*testNode
	image atomic.Pointer[metadata.Image]
	wake  chan struct{}
}

// testNode is one replica of a testCluster. It implements replica.Storage.
type testNode struct {
	id        ids.BrokerID
	manager   *replica.Manager
	host      *projection.Host
	shared    *log.Shared
	log       *log.Log
	replica   *replica.Replica
	leaseLost atomic.Bool
	local     sync.Map // localCache by ids.TopicID
}

// localCache is another cache on a testNode, which is its only replica.
type localCache struct {
	topic *metadata.Topic
	log   *projectiontest.Log
}

// newCluster returns a cluster whose first node leads.
func newCluster(t *testing.T, size int) *testCluster {
	c := &testCluster{t: t, wake: make(chan struct{}, 1)}
	c.image.Store(metadata.NewImage(nil))
	for i := range size {
		c.nodes = append(c.nodes, c.newNode(ids.BrokerID(i+1)))
	}
	c.assign(c.nodes[0])
	for _, n := range c.nodes {
		testutil.Must(t, n.open())
		for _, peer := range c.nodes {
			if peer != n {
				n.manager.SetPeer(peer.id, true)
			}
		}
	}
	var running sync.WaitGroup
	running.Go(c.replicate)
	t.Cleanup(func() {
		running.Wait()
		for _, n := range c.nodes {
			testutil.Must(t, n.log.Close(false))
			testutil.Must(t, n.shared.Journal.Close())
		}
	})
	synctest.Wait()
	return c
}

func (c *testCluster) newNode(id ids.BrokerID) *testNode {
	fs := vfstest.NewMem()
	j, err := journal.Open(fs, "journal", journal.Options{})
	testutil.Must(c.t, err)
	n := &testNode{id: id, shared: &log.Shared{
		FS: fs, Pool: buf.NewPool(1 << 20), Journal: j, Syncer: log.NewSyncer(log.SyncNone, time.Hour, 1),
	}}
	testutil.Must(c.t, n.shared.Init())
	n.host = projection.NewHost(projection.HostOptions{
		Self: id,
		Topic: func(id ids.TopicID) *metadata.Topic {
			if l, ok := n.localCache(id); ok {
				return l.topic
			}
			return c.image.Load().TopicByID(id)
		},
		Term: func(id ids.ShardID) (*replica.Term, error) {
			if l, ok := n.localCache(id.Topic); ok {
				return l.log.Term()
			}
			term := n.replica.Term()
			return term, term.Ended()
		},
		Following: func(id ids.ShardID) (*replica.Term, error) {
			if id != clusterShard {
				return nil, replica.ErrClosed
			}
			return n.replica.Following()
		},
	})
	n.manager = replica.NewManager(replica.ManagerOptions{
		Self: id, Storage: n, LeaseValid: func() bool { return !n.leaseLost.Load() }, OnChange: n.host.TermChanged,
		WakeSender: func(ids.BrokerID, replica.Lane, int) { c.signal() }, WakeWorker: c.signal,
	})
	return n
}

func (c *testCluster) signal() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// assign makes leader the leader in a new epoch.
func (c *testCluster) assign(leader *testNode) {
	old := c.image.Load()
	epoch := ids.LeaderEpoch(old.Version() + 1)
	p := metadata.Partition{Leader: leader.id, Epoch: epoch, TermStart: epoch, Version: uint32(epoch)}
	for _, n := range c.nodes {
		p.Replicas = append(p.Replicas, n.id)
	}
	b := metadata.NewBuilder(old)
	b.SetFeatures(metadata.AllFeatures &^ metadata.DenseOffsets) // so that later terms start with a control batch
	b.ReplaceTopic(old.TopicByID(clusterShard.Topic), &metadata.Topic{
		ID: clusterShard.Topic, Internal: true, Durable: true, Consistency: metadata.ConsistencyQuorum,
		Partitions: []metadata.Partition{p},
	})
	c.image.Store(b.Build(old.Version() + 1))
	for _, n := range c.nodes {
		n.manager.ApplyImage(c.image.Load())
	}
}

// replicate delivers the messages of the nodes and runs their jobs until the test ends.
func (c *testCluster) replicate() {
	for tick := time.Tick(replica.TickInterval); ; {
		select {
		case <-c.t.Context().Done():
			return
		case <-tick:
			for _, n := range c.nodes {
				n.manager.Tick()
			}
		case <-c.wake:
		}
		for _, from := range c.nodes {
			for from.manager.RunJob() {
			}
			from.shared.Syncer.RunQueued()
			for _, to := range c.nodes {
				if to != from && from.send(to) {
					c.signal()
				}
			}
		}
	}
}

func (n *testNode) send(to *testNode) (sent bool) {
	messages := n.manager.Pull(to.id, replica.Live, 0, nil)
	messages = n.manager.Pull(to.id, replica.CatchUp, 0, messages)
	for _, m := range messages {
		var done replica.Completions
		to.manager.Receive(n.id, &m, &done)
		m.Transfer.Release()
		done.Notify()
	}
	return len(messages) > 0
}

// table starts the node's Store. See newStore.
func (n *testNode) table(t *testing.T, limit int64, options ...func(*StoreOptions)) testTable {
	s := newStore(t, n.host, limit, options...)
	n.host.Start()
	n.host.TermChanged(clusterShard)
	return tableOf(t, s, clusterShard, true)
}

// addCache creates another cache in the node's Store.
func (n *testNode) addCache(t *testing.T, s *Store, name string, durable bool) testTable {
	topic := &metadata.Topic{Internal: true, Durable: durable, Partitions: []metadata.Partition{{Leader: n.id}}}
	copy(topic.ID[:], name)
	n.local.Store(topic.ID, localCache{topic, projectiontest.NewLog()})
	return tableOf(t, s, topic.Shard(0), durable)
}

func (n *testNode) localCache(id ids.TopicID) (localCache, bool) {
	v, _ := n.local.Load(id)
	l, ok := v.(localCache)
	return l, ok
}

func (n *testNode) open() (err error) {
	opts := n.LogOptions(clusterShard)
	opts.OnDurable = func(end ids.Offset, err error) { n.replica.OnDurable(end, err) }
	if n.log, err = log.Open(opts); err == nil {
		n.replica, err = n.manager.Attach(clusterShard, n.log, false)
	}
	return err
}

// compact removes the records of a single node that later ones have replaced.
func (n *testNode) compact(t *testing.T) {
	t.Helper()
	_, err := n.log.SyncNow()
	testutil.Must(t, err)
	n.log.Grant(log.Permit{CompactEnd: n.log.Bounds().End})
	if res, err := n.log.Maintain(t.Context()); err != nil || res.ReclaimedBytes == 0 {
		t.Fatalf("compaction: %+v, %v", res, err)
	}
}

func (n *testNode) LogOptions(id ids.ShardID) log.Options {
	return log.Options{Shared: n.shared, Dir: "log", Shard: id, Config: log.Config{
		Compact: true, SegmentBytes: 16 << 10, MinCleanableRatio: 0.01, RetentionBytes: -1, RetentionAge: -1,
	}}
}

func (*testNode) Exists(id ids.ShardID) bool { return id == clusterShard }
func (*testNode) Open(ids.ShardID) error     { return nil }
func (*testNode) Drop(ids.ShardID) error     { return errors.ErrUnsupported }
func (*testNode) Reopen(ids.ShardID) error   { return errors.ErrUnsupported }
