package liveness

import (
	"cmp"
	"fmt"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/controller/placement"
	"github.com/felixlog/felix/controller/raftstore"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// BenchmarkFailover measures the time from the reports that a broker is unreachable until the new leaders of its shards
// are committed to a Raft log of one member. Each iteration fails another broker, so use -benchtime=5x.
func BenchmarkFailover(b *testing.B) {
	for _, size := range [][3]int{ // brokers, topics, shards per topic
		{100, 20, 100}, {100, 200, 100}, {100, 1000, 100}, {10, 2000, 100}, {100, 2000, 100}, {100, 50_000, 4},
	} {
		b.Run(fmt.Sprintf("brokers=%d/topics=%d/shards=%d", size[0], size[1], size[1]*size[2]), func(b *testing.B) {
			c := openLargeCluster(b, size[0], size[1], size[2])
			before := cpuTime(b)
			for i := 0; b.Loop(); i++ {
				failBroker(b, c, c.Image().Nodes()[i%size[0]])
			}
			b.ReportMetric((cpuTime(b)-before).Seconds()*1000/float64(b.N), "cpu-ms/op")
			var mem runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&mem)
			b.ReportMetric(float64(mem.HeapAlloc>>20), "live-MiB")
			b.ReportMetric(float64(mem.Sys>>20), "peak-MiB") // of the process, so it includes the earlier sizes
			mustPropose(b, c, metadata.DrainNode{ID: "n9", Draining: true})
			before = cpuTime(b)
			placement.New(c.Image(), placement.Conditions{})
			b.ReportMetric((cpuTime(b)-before).Seconds()*1000, "drain-plan-cpu-ms")
		})
	}
}

func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func failBroker(b *testing.B, c *controller.Controller, victim metadata.Node) {
	image, now := c.Image(), time.Now()
	m := NewMonitor(now, image, testTiming)
	now = now.Add(minBackoff) // the previous victim returns
	for _, n := range image.Nodes() {
		if n.ID != victim.ID {
			_ = m.Heartbeat(now, image, Heartbeat{Node: n.ID, Incarnation: 1, Suspects: []ids.BrokerID{victim.Broker}})
		}
	}
	cmd, _ := m.Step(now, image)
	mustPropose(b, c, cmd)
	if left := c.Image().Load(victim.Broker).Leaders; left > 0 {
		b.Fatalf("%d shards did not fail over", left)
	}
}

func openLargeCluster(b *testing.B, brokers, topics, shards int) *controller.Controller {
	c, err := controller.Open(b.Context(),
		controller.Options{Store: raftstore.Opener(raftstore.Options{Dir: b.TempDir(), Node: "controller"})})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = c.Close() })
	for i := range brokers {
		mustPropose(b, c, metadata.RegisterNode{
			ID: ids.NodeID(fmt.Sprint("n", i)), Rack: fmt.Sprint(i % 3), MaxMetadataVersion: metadata.MetadataLatest,
		})
	}
	var cmd metadata.CreateTopics
	for i := range topics {
		cmd.Topics = append(cmd.Topics, metadata.NewTopic{
			ID: ids.NewTopicID(), Tenant: "default", Namespace: "default", Name: fmt.Sprint("t", i),
			Partitions: int32(shards), ReplicationFactor: 3, Durable: true, KafkaSemantics: true,
		})
		if len(cmd.Topics)*shards >= 2000 {
			mustPropose(b, c, cmd)
			cmd = metadata.CreateTopics{}
		}
	}
	return c
}

func mustPropose(b *testing.B, c *controller.Controller, cmd metadata.Command) {
	res, err := c.Propose(b.Context(), cmd)
	for _, item := range res.Items {
		err = cmp.Or(err, item.Err)
	}
	if err := cmp.Or(err, res.Err); err != nil {
		b.Fatal(err)
	}
}
