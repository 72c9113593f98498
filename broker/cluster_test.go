package broker

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer/peertest"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

// pollingCluster has five nodes that each store 10 bytes of a tenant with a storage quota. It has no controller.
type pollingCluster struct {
	t       *testing.T
	network *peertest.Network
	image   atomic.Pointer[metadata.Image]
	nodes   [5]pollingNode
}

type pollingNode struct {
	Cluster
	stored, total, requests atomic.Int64
}

func runPollingCluster(t *testing.T, test func(*pollingCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &pollingCluster{t: t, network: peertest.NewNetwork(t)}
		c.image.Store(metadata.NewImage(nil))
		c.change(func(b *metadata.Builder) {
			b.PutTenant(metadata.Tenant{Name: "t", Quota: metadata.Quota{StorageBytes: 100}})
			for i := range c.nodes {
				id := ids.NodeID(fmt.Sprint("n", i))
				b.PutNode(metadata.Node{ID: id, Broker: ids.BrokerID(i + 1), PeerAddr: peertest.Addr(id), Live: true})
			}
		})
		for i, registration := range c.image.Load().Nodes() {
			n := &c.nodes[i]
			n.Cluster = Cluster{RPC: rpc.NewEndpoint(registration.ID, c.network.Start(registration.ID)), Image: c.image.Load}
			n.stored.Store(10)
			defer n.ServeUsage(func(r metadata.UsageReport) {
				n.requests.Add(1)
				r["t"].Add("n", metadata.Usage{StorageBytes: n.stored.Load()})
			})()
		}
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for i := range c.nodes {
			n := &c.nodes[i]
			wg.Go(func() { n.TrackUsage(ctx, func(r metadata.UsageReport) { n.total.Store(r["t"][""].StorageBytes) }) })
		}
		time.Sleep(usageInterval / 2) // later checks fall between two rounds
		test(c)
	})
}

func (c *pollingCluster) change(edit func(*metadata.Builder)) {
	b := metadata.NewBuilder(c.image.Load())
	edit(b)
	c.image.Store(b.Build(c.image.Load().Version() + 1))
}

// expectTotal waits for d, and then checks the nodes from index first on.
func (c *pollingCluster) expectTotal(d time.Duration, first int, want int64) {
	c.t.Helper()
	time.Sleep(d)
	for i := first; i < len(c.nodes); i++ {
		if got := c.nodes[i].total.Load(); got != want {
			c.t.Errorf("node %d has a total of %d, want %d", i, got, want)
		}
	}
}

func TestEachBrokerIsAskedForItsUsageOnceASecond(t *testing.T) {
	runPollingCluster(t, func(c *pollingCluster) {
		c.expectTotal(usageInterval, 0, 50)
		c.nodes[3].stored.Store(5)
		c.expectTotal(usageInterval, 0, 45)
		before := c.nodes[2].requests.Load()
		time.Sleep(time.Minute)
		if got := c.nodes[2].requests.Load() - before; got != 60 {
			c.t.Errorf("got %d requests in a minute", got)
		}
	})
}

func TestUsageOfAFailedCollectorCountsUntilItIsDown(t *testing.T) {
	runPollingCluster(t, func(c *pollingCluster) {
		c.expectTotal(usageInterval, 0, 50)
		c.network.Isolate("n0")
		c.expectTotal(time.Minute, 1, 50)
		c.nodes[4].stored.Store(100) // another node has taken over, although the metadata has not changed
		c.expectTotal(usageSilence, 1, 140)
		c.nodes[4].stored.Store(10) // deleted data stops counting
		c.expectTotal(usageSilence, 1, 50)
		c.change(func(b *metadata.Builder) { b.PutNode(metadata.Node{ID: "n0", Broker: 1}) })
		c.expectTotal(2*usageSilence, 1, 40)
	})
}

func TestUsageDoesNotFallWhileAReportIsMissing(t *testing.T) {
	runPollingCluster(t, func(c *pollingCluster) {
		c.expectTotal(usageInterval, 0, 50)
		c.network.Isolate("n0")
		c.network.Isolate("n1")
		c.expectTotal(time.Minute, 2, 50)
	})
}

func TestRestartedBrokerLearnsTheUsageAtOnce(t *testing.T) {
	runPollingCluster(t, func(c *pollingCluster) {
		ctx, cancel := context.WithCancel(c.t.Context())
		start := time.Now()
		c.nodes[4].TrackUsage(ctx, func(r metadata.UsageReport) {
			if got := r["t"][""].StorageBytes; got != 50 || time.Since(start) > 0 {
				c.t.Errorf("got a total of %d after %v", got, time.Since(start))
			}
			cancel()
		})
	})
}

func TestOnlyLeadersAreAskedForHighWatermarks(t *testing.T) {
	runPollingCluster(t, func(c *pollingCluster) {
		topic := &metadata.Topic{
			ID: ids.TopicID{1}, Durable: true, Consistency: metadata.ConsistencyLeader,
			Partitions: []metadata.Partition{{Leader: 3, Replicas: []ids.BrokerID{3, 4}}},
		}
		c.change(func(b *metadata.Builder) {
			if err := b.PutTopic(topic); err != nil {
				c.t.Fatal(err)
			}
		})
		for i := range int32(len(c.nodes)) {
			defer watermarkMethod.Handle(c.nodes[i].RPC, func(context.Context, ids.NodeID, []ids.TopicID) ([]watermark, error) {
				return []watermark{{topic.ID, i, 7}}, nil // the partition identifies the node
			})()
		}
		if got := c.nodes[0].HighWatermarks([]ids.TopicID{topic.ID, {2}}); len(got) != 1 || got[topic.Shard(2)] != 7 {
			c.t.Errorf("got %v, want only the response of the leader", got)
		}
	})
}
