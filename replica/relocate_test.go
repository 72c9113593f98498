package replica

import (
	"testing"
	"time"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

func TestInMemoryShardStartsEmptyWhenItReturns(t *testing.T) {
	for _, skipsImage := range []bool{false, true} {
		image, id := newSimulation(t, 1, 2, false).image, ids.ShardID{Topic: ids.TopicID{1}}
		storage, changes := &dropCounter{}, 0
		m := NewManager(ManagerOptions{Self: 1, Storage: storage, OnChange: func(ids.ShardID) { changes++ }})
		image, _ = controller.Execute(image, metadata.CreateTopics{Topics: []metadata.NewTopic{
			{ID: id.Topic, Tenant: "t", Namespace: "n", Name: "s", Assignment: [][]ids.BrokerID{{1}}},
		}})
		m.ApplyImage(image)
		for _, leader := range []ids.BrokerID{2, 1} {
			topic, b := *image.TopicByID(id.Topic), metadata.NewBuilder(image)
			epoch := topic.Partitions[0].Epoch + 1
			topic.Partitions = []metadata.Partition{{
				Leader: leader, Epoch: epoch, TermStart: epoch, Version: uint32(epoch), Replicas: []ids.BrokerID{leader},
			}}
			if err := b.PutTopic(&topic); err != nil {
				t.Fatal(err)
			}
			if image = b.Build(image.Version() + 1); leader == 1 || !skipsImage {
				m.ApplyImage(image)
			}
		}
		changes = 0
		if m.RunJob(); storage.drops == 0 {
			t.Errorf("skipsImage %t: the records of the earlier term were kept", skipsImage)
		}
		if changes == 0 {
			t.Errorf("skipsImage %t: waiting requests were not notified that the log can be opened", skipsImage)
		}
	}
}

// dropCounter is the Storage of a node that has only in-memory shards.
type dropCounter struct {
	Storage
	drops int
}

func (*dropCounter) LogOptions(ids.ShardID) log.Options {
	return log.Options{Shared: &log.Shared{FS: vfstest.NewMem()}}
}

func (d *dropCounter) Drop(ids.ShardID) error {
	d.drops++
	return nil
}

func TestInMemoryShardStopsServingBeforeItMoves(t *testing.T) {
	for _, cancelled := range []bool{false, true} {
		image, id := newSimulation(t, 1, 2, false).image, ids.ShardID{Topic: ids.TopicID{1}}
		m := NewManager(ManagerOptions{Self: 1})
		execute := func(cmd metadata.Command) {
			image, _ = controller.Execute(image, cmd)
			m.ApplyImage(image)
		}
		move := func(from, to ids.BrokerID, reason metadata.MoveReason) {
			execute(metadata.MoveShards{Moves: []metadata.ShardMove{
				{Topic: id.Topic, From: []ids.BrokerID{from}, To: []ids.BrokerID{to}, Reason: reason},
			}})
		}
		execute(metadata.FinalizeMetadataVersion{Version: metadata.MetadataLatest})
		execute(metadata.CreateTopics{Topics: []metadata.NewTopic{
			{ID: id.Topic, Tenant: "t", Namespace: "n", Name: "s", Assignment: [][]ids.BrokerID{{1}}},
		}})
		move(1, 2, metadata.MoveOperator)
		changes := m.Proposals().Changes
		for range 2 * handoverTicks {
			if m.Tick(); m.shard(id).phase >= serving {
				t.Fatal("the leader serves while its proposal may succeed")
			}
		}
		leader, want := ids.BrokerID(2), following
		if cancelled {
			move(2, 1, metadata.MoveRollback)
			leader, want = 1, serving
		}
		execute(metadata.AlterPartitions{Broker: 1, Changes: changes})
		p := &image.TopicByID(id.Topic).Partitions[0]
		if got := m.shard(id).phase; got != want || p.Leader != leader || p.Moving() || len(p.Replicas) != 1 {
			t.Errorf("cancelled %v: phase %d, assignment %+v", cancelled, got, p)
		}
	}
}

// relocate requests the move of an in-memory shard from broker 1 to broker 2.
func (m *logModel) relocate() {
	m.sim.must(m.sim.execute(metadata.MoveShards{Moves: []metadata.ShardMove{
		{Topic: m.id.Topic, From: []ids.BrokerID{1}, To: []ids.BrokerID{2}, Reason: metadata.MoveOperator},
	}}).Items[0].Err)
}

// The leader ends its term before it proposes the destination, so the shard is offline until a proposal succeeds.
// After three seconds the leader cancels the handover, and must start another one.
func TestInMemoryShardMovesAlthoughProposalsAreLost(t *testing.T) {
	for _, lost := range []int{1, 3} {
		s, m, _ := newInMemoryScenario(t)
		p := m.leader()
		p.proposing = true // the test drops the first proposals
		m.relocate()
		for range lost {
			s.runUntil("a proposal", 2*time.Second, func() bool { return len(p.manager.Proposals().Changes) > 0 })
		}
		p.proposing = false
		s.runUntil("the move of the offline shard", time.Minute, func() bool { return m.partition().Leader == 2 })
	}
}
