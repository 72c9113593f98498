package controller

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
)

func TestPausePlacement(t *testing.T) {
	s := newTestState(t)
	for _, c := range []struct{ paused, unchanged bool }{{false, true}, {true, false}, {true, true}, {false, false}} {
		if res := s.applyNext(cluster.PausePlacement{Paused: c.paused}); res.Err != nil ||
			res.Unchanged != c.unchanged || s.image.PlacementPaused() != c.paused {
			t.Errorf("%+v: %+v", c, res)
		}
	}
}

func TestPlacementIsEvenAndStable(t *testing.T) {
	s := newTestState(t)
	for n := range 3 {
		s.applyNext(cluster.RegisterNode{ID: ids.NodeID(fmt.Sprint("n", n)), KafkaHost: "h", KafkaPort: 1})
	}
	parts, err := s.place(s.image, topicID(7), 0, 1000, 3)
	if err != nil {
		t.Fatal(err)
	}
	leads := map[ids.BrokerID]int{}
	for i, p := range parts {
		leads[p.Leader]++
		if p.Leader != p.Replicas[0] || len(p.Replicas) != 3 || p.Replicas[0] == p.Replicas[1] ||
			p.Replicas[1] == p.Replicas[2] || p.Replicas[0] == p.Replicas[2] {
			t.Fatalf("partition %d is %+v", i, p)
		}
	}
	for b := ids.BrokerID(1); b <= 5; b++ {
		if leads[b] < 140 || leads[b] > 260 {
			t.Errorf("broker %d leads %d of 1000", b, leads[b])
		}
	}
	// Pin the first results, because changing the hash would move data.
	var got []ids.BrokerID
	for _, p := range parts[:10] {
		got = append(got, p.Leader)
	}
	if want := []ids.BrokerID{4, 1, 1, 2, 4, 1, 4, 5, 3, 5}; !cmp.Equal(got, want) {
		t.Errorf("leaders of the first ten partitions are %v, want %v", got, want)
	}
	tail, _ := s.place(s.image, topicID(7), 900, 100, 3)
	if !cmp.Equal(tail, parts[900:]) {
		t.Error("placing partitions in two steps differs from placing them at once")
	}
}
