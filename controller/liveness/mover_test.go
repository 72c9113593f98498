package liveness

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/felixlog/felix/controller/placement"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func TestRebalanceMovesReplicasOffFullDisksAndNeverBack(t *testing.T) {
	s := &script{image: metadata.NewImage(nil)}
	s.commit(metadata.FinalizeMetadataVersion{Version: metadata.MetadataLatest})
	s.commit(metadata.Bootstrap{ClusterID: "c", Tenant: "t", Namespace: "n"})
	for _, id := range []ids.NodeID{"a", "b"} {
		s.commit(metadata.RegisterNode{ID: id, PeerAddr: string(id), MaxMetadataVersion: metadata.MetadataLatest})
	}
	topic := ids.TopicID{1}
	s.commit(metadata.CreateTopics{Topics: []metadata.NewTopic{
		{ID: topic, Tenant: "t", Namespace: "n", Name: "s", Durable: true, Partitions: 1, ReplicationFactor: 1},
	}})
	s.commit(metadata.StartRebalance{})
	metrics := NewMetrics(prometheus.NewRegistry(), func() *metadata.Image { return s.image })
	m := NewMover(Options{Metrics: metrics}, MovePolicy{})
	holder := func() ids.BrokerID { return s.image.TopicByID(topic).Partitions[0].Replicas[0] }
	next := func() metadata.Command {
		s.clock = s.clock.Add(time.Minute)
		fillsAnyDisk := func() map[ids.BrokerID]placement.Disk {
			return map[ids.BrokerID]placement.Disk{1: {Full: holder() == 1}, 2: {Full: holder() == 2}}
		}
		m.checkDisks(func() time.Time { return s.clock }, s.image, fillsAnyDisk)
		return m.next(s.clock, s.image)
	}
	from := holder()
	if cmd := next(); cmd != nil {
		t.Fatalf("got %+v before the grace period has passed", cmd)
	}
	cmd, _ := next().(metadata.MoveShards)
	if len(cmd.Moves) != 1 {
		t.Fatalf("got %+v, want one move", cmd)
	}
	s.commit(cmd)
	to := cmd.Moves[0].To[0]
	for _, replicas := range [][]ids.BrokerID{{from, to}, {to}} {
		p := &s.image.TopicByID(topic).Partitions[0]
		s.commit(metadata.AlterPartitions{Broker: p.Leader, Changes: []metadata.PartitionChange{
			{Topic: topic, Version: p.Version, Replicas: replicas, Leader: to, NewTerm: p.Leader != to},
		}})
	}
	next()
	if got := next(); holder() != to || fmt.Sprintf("%T", got) != "metadata.FinishRebalance" {
		t.Errorf("broker %d has the shard, and the next command is %+v", holder(), got)
	}
}

func TestMoverWaitsBeforeItRebalancesOrRestores(t *testing.T) {
	s := &script{image: metadata.NewImage(nil)}
	join := func(id ids.NodeID) {
		s.commit(metadata.RegisterNode{ID: id, PeerAddr: string(id), MaxMetadataVersion: metadata.MetadataLatest})
	}
	s.commit(metadata.FinalizeMetadataVersion{Version: metadata.MetadataLatest})
	s.commit(metadata.Bootstrap{ClusterID: "c", Tenant: "t", Namespace: "n"})
	join("a")
	join("b")
	s.commit(metadata.CreateTopics{Topics: []metadata.NewTopic{
		{ID: ids.TopicID{1}, Tenant: "t", Namespace: "n", Name: "s", Durable: true, Partitions: 1, ReplicationFactor: 2},
	}})
	m := NewMover(Options{Metrics: NewMetrics(prometheus.NewRegistry(), func() *metadata.Image { return s.image })},
		MovePolicy{RestoreAfter: time.Hour, RebalanceAfter: time.Minute})
	disks := map[ids.BrokerID]placement.Disk{1: {}, 2: {}}
	expectAfter := func(d time.Duration, want metadata.Command) {
		t.Helper()
		m.observe(s.clock, s.image)
		s.clock = s.clock.Add(d)
		m.observe(s.clock, s.image)
		m.checkDisks(func() time.Time { return s.clock }, s.image, func() map[ids.BrokerID]placement.Disk { return disks })
		if got := m.next(s.clock, s.image); fmt.Sprintf("%T", got) != fmt.Sprintf("%T", want) {
			t.Fatalf("got %T, want %T", got, want)
		} else if got != nil {
			s.commit(got)
		}
	}
	join("c")
	expectAfter(time.Minute-1, nil)
	expectAfter(1, metadata.StartRebalance{})
	expectAfter(time.Minute, nil) // c has not reported its disk
	disks[3] = placement.Disk{}
	expectAfter(diskCheckInterval, metadata.FinishRebalance{})
	for incarnation := range uint64(2) { // a restart resets the delay
		join("b")
		s.commit(metadata.StopNode{Broker: 2, Incarnation: 2 + incarnation, Surrender: true})
		expectAfter(time.Hour-1, nil)
	}
	expectAfter(1, metadata.MoveShards{})
	expectAfter(time.Hour, nil)
}

type watchedGauge struct {
	prometheus.Gauge
	set bool
}

func (g *watchedGauge) Set(float64) { g.set = true }

func TestMoverPlansOnlyAfterChangesThatAffectPlacement(t *testing.T) {
	s, topic := &script{image: metadata.NewImage(nil)}, ids.TopicID{1}
	s.commit(metadata.FinalizeMetadataVersion{Version: metadata.MetadataLatest})
	s.commit(metadata.Bootstrap{ClusterID: "c", Tenant: "t", Namespace: "n"})
	for _, id := range []ids.NodeID{"a", "b", "c"} {
		s.commit(metadata.RegisterNode{ID: id, PeerAddr: string(id), MaxMetadataVersion: metadata.MetadataLatest})
	}
	m := NewMover(Options{Metrics: NewMetrics(prometheus.NewRegistry(), func() *metadata.Image { return s.image })},
		MovePolicy{})
	expect := func(cmd metadata.Command, wantPlan bool) {
		t.Helper()
		m.next(s.clock, s.image)
		before := s.image
		s.commit(cmd)
		if put, _ := metadata.DiffResources(before, s.image); len(put.Topics)+len(put.Nodes)+len(put.Tenants) == 0 {
			t.Fatalf("%T had no effect", cmd)
		}
		waiting := &watchedGauge{}
		m.opts.Metrics.moves.waiting = waiting // every plan sets it
		if m.next(s.clock, s.image); waiting.set != wantPlan {
			t.Errorf("after %T: want a plan: %t", cmd, wantPlan)
		}
	}
	expect(metadata.CreateTopics{Topics: []metadata.NewTopic{{
		ID: topic, Tenant: "t", Namespace: "n", Name: "s", Durable: true, Assignment: [][]ids.BrokerID{{1, 2}},
		Partitions: -1, ReplicationFactor: -1,
	}}}, true)
	expect(metadata.SetQuota{Scope: metadata.Scope{Tenant: "t"}, StorageBytes: new(int64(1))}, false)
	expect(metadata.AlterPartitions{Broker: 1, Changes: []metadata.PartitionChange{{
		Topic: topic, Version: s.image.TopicByID(topic).Partitions[0].Version, Leader: 1, Replicas: []ids.BrokerID{1, 2},
		Lagging: []ids.BrokerID{2},
	}}}, false)
	move := metadata.Reassignment{Topic: topic, Replicas: []ids.BrokerID{1, 3}}
	expect(metadata.ReassignPartitions{Changes: []metadata.Reassignment{move}}, true)
	expect(metadata.DrainNode{ID: "b", Draining: true}, true)
}
