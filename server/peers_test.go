package server

import (
	"context"
	"fmt"
	"maps"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/cores"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/internal/provision"
)

// silentDNS is the delay of name servers that do not respond.
const silentDNS = time.Hour

// namedCluster is a cluster of three nodes that know each other by host name.
type namedCluster struct {
	t     *testing.T
	plan  []provision.Settings
	nodes [3]*Node

	mu    sync.Mutex
	ips   map[string]string
	delay time.Duration // of each lookup
}

func newNamedCluster(t *testing.T, delay time.Duration) *namedCluster {
	c := &namedCluster{t: t, plan: planMembers(t, 4, 3), ips: map[string]string{}, delay: delay}
	for i, s := range c.plan {
		s["controllers"] = "node-1@node-1.test:5001,node-2@node-2.test:5001,node-3@node-3.test:5001"
		s["peer_advertise_addr"], s["default_replication_factor"] = s["node_id"]+".test:5001", "3"
		c.move(i, fmt.Sprint("127.0.0.", 11+i))
	}
	memnet.Of(t).SetResolver(func(ctx context.Context, host string) ([]string, error) {
		c.mu.Lock()
		ip, delay := c.ips[host], c.delay
		c.mu.Unlock()
		if err := await.Sleep(ctx, delay); err != nil {
			return nil, err
		}
		return []string{ip}, nil
	})
	return c
}

// move gives a stopped node a new IP address.
func (c *namedCluster) move(i int, ip string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.plan[i]["peer_bind"], c.ips[c.plan[i]["node_id"]+".test"] = net.JoinHostPort(ip, "5001"), ip
}

func (c *namedCluster) setDelay(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.delay = d
}

// start starts nodes concurrently, and waits until they are ready.
func (c *namedCluster) start(indexes ...int) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(memnet.Context(c.t), 3*time.Minute)
	defer cancel()
	var starts errgroup.Group
	for _, i := range indexes {
		starts.Go(func() (err error) {
			c.nodes[i], err = Start(cores.With(ctx, cores.ForTest(c.t.Name(), i+1)), Options{Settings: c.plan[i]})
			if err == nil {
				c.t.Cleanup(c.nodes[i].Abort)
			}
			return err
		})
	}
	noError(c.t, starts.Wait())
}

func TestClusterStartsAndRefusesADuplicateWhileLookupsAreSlow(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := newNamedCluster(t, 6*time.Second)
		c.start(0, 1, 2)
		produce(t, newKafkaClient(t, c.nodes[0].Addrs().Kafka), "orders", 3)
		c.nodes[1].Abort()
		c.start(1)

		for _, advertised := range []string{"node-3.test:5001", "node-4.test:5001"} {
			twin := maps.Clone(c.plan[3])
			for _, name := range []string{"node_id", "peer_tls.cert", "peer_tls.key"} {
				twin[name] = c.plan[2][name]
			}
			twin["peer_advertise_addr"], twin["data_dir"], twin["roles"] = advertised, t.TempDir(), "broker,controller"
			twin["controllers"] = strings.Replace(twin["controllers"], "node-3.test:5001", advertised, 1)
			expectStartError(t, twin, "duplicate node id")
		}
	})
}

func TestReplicationContinuesWithoutDNS(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := newNamedCluster(t, 0)
		c.start(0, 1, 2)
		c.setDelay(silentDNS)
		produce(t, newKafkaClient(t, c.nodes[0].Addrs().Kafka), "orders", 3)
		awaitReplicas(t, c.nodes[0], 3)

		// The election needs new connections between the other two.
		leader, _ := c.nodes[0].controller.Leadership()
		number, _ := strconv.Atoi(strings.TrimPrefix(string(leader.Leader), "node-"))
		c.nodes[number-1].Abort()
		survivor := c.nodes[number%3]
		produce(t, newKafkaClient(t, survivor.Addrs().Kafka), "orders", 3)
		testutil.EventuallyWithin(t, time.Minute, "the node reports the failed lookup", func() bool {
			return strings.Contains(strings.Join(survivor.peers.Notices(), "\n"), "lookup "+string(leader.Leader))
		})
	})
}

func TestClusterRecoversAfterTwoNodesSwapAddressesWithoutDNS(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := newNamedCluster(t, 0)
		c.start(0, 1, 2)
		producer := newKafkaClient(t, c.nodes[0].Addrs().Kafka)
		produce(t, producer, "orders", 10)

		c.setDelay(silentDNS)
		c.nodes[1].Abort()
		c.nodes[2].Abort()
		c.move(1, "127.0.0.13")
		c.move(2, "127.0.0.12")
		acknowledged := make(chan error, 1)
		producer.Produce(t.Context(), &kgo.Record{Topic: "orders", Value: []byte("10")}, func(_ *kgo.Record, err error) {
			acknowledged <- err
		})
		// The moved nodes serve the handshake all this time, so node 1 meets each at the other's address.
		defer time.AfterFunc(45*time.Second, func() { c.setDelay(0) }).Stop()
		c.start(1, 2)
		noError(t, <-acknowledged)
		awaitReplicas(t, c.nodes[0], 3)

		c.nodes[0].Abort()
		for i, value := range consume(t, c.nodes[1].Addrs().Kafka, "orders", 11) {
			if value != strconv.Itoa(i) {
				t.Errorf("record %d is %q", i, value)
			}
		}
	})
}
