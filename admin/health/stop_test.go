package health

import (
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func TestStopWaitsOnlyForNodesThatShareAMajority(t *testing.T) {
	// The brokers a and b share one partition, and c and d another. x and y are controllers.
	b := metadata.NewBuilder(metadata.NewImage(nil))
	for i, id := range []ids.NodeID{"a", "b", "c", "d"} {
		b.PutNode(metadata.Node{ID: id, Broker: ids.BrokerID(i + 1), Live: true})
	}
	b.PutTenant(metadata.Tenant{Name: "t"})
	b.PutNamespace(metadata.Namespace{Tenant: "t", Name: "n"})
	topic := &metadata.Topic{ID: ids.TopicID{1}, Tenant: "t", Namespace: "n", Name: "s", Durable: true}
	topic.Partitions = []metadata.Partition{
		{Leader: 1, Replicas: []ids.BrokerID{1, 2}}, {Leader: 3, Replicas: []ids.BrokerID{3, 4}},
	}
	if err := b.PutTopic(topic); err != nil {
		t.Fatal(err)
	}
	image := b.Build(1)
	const outOfSync = "b has replicas that are out of sync"
	halted := []ReplicaReport{{Shard: topic.Shard(0), Broker: 2, Problem: "disk_failing"}}
	for name, c := range map[string]struct {
		self   ids.NodeID
		change func(r []NodeReport)
		want   string
	}{
		"healthy":                {"a", func([]NodeReport) {}, ""},
		"peer down":              {"a", func(r []NodeReport) { r[1].Responding = false }, "b is down"},
		"peer's disk full":       {"a", func(r []NodeReport) { r[1].DiskFull = true }, outOfSync},
		"peer halted":            {"a", func(r []NodeReport) { r[0].Replicas = halted }, outOfSync},
		"both disks full":        {"a", func(r []NodeReport) { r[0].DiskFull, r[1].DiskFull = true, true }, ""},
		"unrelated broker down":  {"a", func(r []NodeReport) { r[2].Responding = false }, ""},
		"only a controller down": {"a", func(r []NodeReport) { r[5].Responding = false }, ""},
		"other controller down":  {"x", func(r []NodeReport) { r[5].Responding = false }, "y is down"},
	} {
		var reports []NodeReport
		for _, id := range []ids.NodeID{"a", "b", "c", "d", "x", "y"} {
			reports = append(reports, NodeReport{Node: id, Responding: true, Controller: id >= "x"})
		}
		c.change(reports)
		if got := checkStop(image, reports, c.self).obstacle; got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
