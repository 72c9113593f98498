package replica

import (
	"testing"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
)

func TestInMemoryShardStopsServingBeforeItMoves(t *testing.T) {
	for _, cancelled := range []bool{false, true} {
		image, id := newSimulation(t, 1, 2, false).image, ids.ShardID{Topic: ids.TopicID{1}}
		m := NewManager(ManagerOptions{Self: 1})
		execute := func(cmd cluster.Command) {
			image, _ = controller.Execute(image, cmd)
			m.ApplyImage(image)
		}
		move := func(from, to ids.BrokerID, reason cluster.MoveReason) {
			execute(cluster.MoveShards{Moves: []cluster.ShardMove{
				{Topic: id.Topic, From: []ids.BrokerID{from}, To: []ids.BrokerID{to}, Reason: reason},
			}})
		}
		execute(cluster.FinalizeMetadataVersion{Version: cluster.MetadataLatest})
		execute(cluster.CreateTopics{Topics: []cluster.NewTopic{
			{ID: id.Topic, Tenant: "t", Namespace: "n", Name: "s", Assignment: [][]ids.BrokerID{{1}}},
		}})
		move(1, 2, cluster.MoveOperator)
		changes, _ := m.Proposals()
		for range 2 * handoverTicks {
			if m.Tick(); m.shard(id).phase >= serving {
				t.Fatal("the leader serves while its proposal may succeed")
			}
		}
		leader, want := ids.BrokerID(2), following
		if cancelled {
			move(2, 1, cluster.MoveRollback)
			leader, want = 1, serving
		}
		execute(cluster.AlterPartitions{Broker: 1, Changes: changes})
		p := &image.TopicByID(id.Topic).Partitions[0]
		if got := m.shard(id).phase; got != want || p.Leader != leader || p.Moving() || len(p.Replicas) != 1 {
			t.Errorf("cancelled %v: phase %d, assignment %+v", cancelled, got, p)
		}
	}
}
