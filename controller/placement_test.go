package controller

import (
	"fmt"
	"slices"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func TestPausePlacement(t *testing.T) {
	s := newTestState(t)
	for _, c := range []struct{ paused, unchanged bool }{{false, true}, {true, false}, {true, true}, {false, false}} {
		if res := s.applyNext(metadata.PausePlacement{Paused: c.paused}); res.Err != nil ||
			res.Unchanged != c.unchanged || s.image.PlacementPaused() != c.paused {
			t.Errorf("%+v: %+v", c, res)
		}
	}
}

func newStateWithBrokers(t *testing.T, brokers int) *state {
	s := newTestState(t)
	for n := 2; n < brokers; n++ {
		s.applyNext(metadata.RegisterNode{ID: ids.NodeID(fmt.Sprint("n", n))})
	}
	return s
}

// imbalance returns the largest difference between two brokers in the number of leaders and of replicas.
func imbalance(brokers int, topics ...*metadata.Topic) (leaders, replicas int) {
	led, held := make([]int, brokers), make([]int, brokers)
	for _, t := range topics {
		for _, p := range t.Partitions {
			led[p.Leader-1]++
			for _, b := range p.Replicas {
				held[b-1]++
			}
		}
	}
	return slices.Max(led) - slices.Min(led), slices.Max(held) - slices.Min(held)
}

func TestPlacementIsEven(t *testing.T) {
	for brokers := 2; brokers <= 9; brokers++ {
		for factor := 1; factor <= brokers; factor++ {
			s := newStateWithBrokers(t, brokers)
			for i := range 40 {
				n := newTestTopic(i+1, fmt.Sprint("t", i))
				n.Partitions, n.ReplicationFactor = int32(max(1, i-10)), int16(factor)
				topic := s.applyNext(metadata.CreateTopics{Topics: []metadata.NewTopic{n}}).Items[0].Topic
				leaders, replicas := imbalance(brokers, topic)
				allLeaders, allReplicas := imbalance(brokers, s.image.SortedTopics()...)
				if leaders > 1 || replicas > 1 || allLeaders > 1 || allReplicas > 3 {
					t.Fatalf("%d brokers, %d x %d: imbalance of leaders/replicas is %d/%d, and %d/%d in the cluster",
						brokers, n.Partitions, factor, leaders, replicas, allLeaders, allReplicas)
				}
				for _, p := range topic.Partitions {
					if p.Leader != p.Replicas[0] || len(slices.Compact(slices.Sorted(slices.Values(p.Replicas)))) != factor {
						t.Fatalf("invalid partition %+v", p)
					}
				}
			}
		}
	}
}

func TestAddedPartitionsFillNewBroker(t *testing.T) {
	s := newTestState(t)
	s.applyNext(metadata.CreateTopics{Topics: []metadata.NewTopic{newTestTopic(1, "t")}})
	s.applyNext(metadata.RegisterNode{ID: "new"})
	s.applyNext(metadata.CreatePartitions{Topics: []metadata.NewPartitions{{Topic: metadata.TopicRef{ID: topicID(1)}, Count: 6}}})
	for _, n := range s.image.Nodes() {
		if got := s.image.Load(n.Broker).Leaders; got != 2 {
			t.Errorf("broker %d leads %d partitions, want 2", n.Broker, got)
		}
	}
}

func TestPlacementSpreadsOverZones(t *testing.T) {
	f := newTestFleet(t, 0, "")
	for b := range ids.BrokerID(6) {
		cmd := f.registration(b + 1)
		cmd.Rack = fmt.Sprint("zone", b/2)
		f.applyNext(cmd)
	}
	n := newTestTopic(1, "t")
	n.Partitions, n.ReplicationFactor = 30, 3
	f.applyNext(metadata.CreateTopics{Topics: []metadata.NewTopic{n}})
	for _, p := range f.topic().Partitions {
		zones := convert(p.Replicas, func(b ids.BrokerID) int { return int(b-1) / 2 })
		if slices.Sort(zones); !slices.Equal(zones, []int{0, 1, 2}) {
			t.Errorf("replicas %v share a zone", p.Replicas)
		}
	}
	if leaders, replicas := imbalance(6, f.topic()); leaders+replicas > 0 {
		t.Errorf("imbalance of leaders/replicas is %d/%d", leaders, replicas)
	}
}

func TestPlacementIncludesDownMinority(t *testing.T) {
	f := newTestFleet(t, 3, "")
	n := newTestTopic(1, "t")
	n.Partitions, n.ReplicationFactor = 6, 3
	create := metadata.CreateTopics{Topics: []metadata.NewTopic{n}}
	f.update(nil, 1, 2)
	if f.applyNext(create).Items[0].Err == nil {
		t.Error("created a topic without a majority of its replicas")
	}
	f.update(nil, 1)
	f.applyNext(create)
	for b, leaders := range map[ids.BrokerID]int{1: 0, 2: 3, 3: 3} {
		if got := f.image.Load(b); got != (metadata.Load{Leaders: leaders, Replicas: 6}) {
			t.Errorf("broker %d has %+v", b, got)
		}
	}
}
