package health

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// imageWithOrders returns three live brokers and a Quorum topic with the partition p.
func imageWithOrders(t *testing.T, p metadata.Partition) *metadata.Image {
	t.Helper()
	b := metadata.NewBuilder(metadata.NewImage(nil))
	for i, id := range []ids.NodeID{"a", "b", "c"} {
		b.PutNode(metadata.Node{ID: id, Broker: ids.BrokerID(i + 1), Live: true})
	}
	err := b.PutTopic(&metadata.Topic{
		ID: ids.TopicID{1}, Tenant: "default", Namespace: "default", Name: "orders", Durable: true,
		Consistency: metadata.ConsistencyQuorum, ReplicationFactor: len(p.Replicas), Partitions: []metadata.Partition{p},
	})
	if err != nil {
		t.Fatal(err)
	}
	return b.Build(1)
}

func TestOnlyReplicatedShardsKeepANodeBehind(t *testing.T) {
	three := metadata.Partition{Leader: 1, Replicas: []ids.BrokerID{1, 2, 3}}
	alone, lagging := metadata.Partition{Leader: 3, Replicas: []ids.BrokerID{3}}, three
	lagging.SetLagging([]ids.BrokerID{3})
	for _, tc := range []struct {
		p           metadata.Partition
		nodeProblem string
		fault       broker.Fault
		want        string
	}{
		{three, "", broker.NoFault, ""},
		{three, "disk is full", broker.NoFault, "disk is full"},
		{three, "", broker.FaultReadOnly, "cannot be written"},
		{three, "", broker.FaultDamaged, ""},
		{lagging, "", broker.NoFault, "out of sync"},
		{alone, "disk is full", broker.FaultOffline, ""},
	} {
		state := replicaState{3, tc.nodeProblem, map[ids.ShardID]broker.Fault{{Topic: ids.TopicID{1}}: tc.fault}}
		got := state.describe(imageWithOrders(t, tc.p))
		if (got == "") != (tc.want == "") || !strings.Contains(got, tc.want) {
			t.Errorf("%+v: got %q", tc, got)
		}
	}
}
