package fleet

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
)

func TestMoverWaitsBeforeItRebalancesOrRestores(t *testing.T) {
	s := &script{image: cluster.NewImage(nil)}
	join := func(id ids.NodeID) {
		s.commit(cluster.RegisterNode{ID: id, PeerAddr: string(id), MaxMetadataVersion: cluster.MetadataLatest})
	}
	s.commit(cluster.FinalizeMetadataVersion{Version: cluster.MetadataLatest})
	s.commit(cluster.Bootstrap{ClusterID: "c", Tenant: "t", Namespace: "n"})
	join("a")
	join("b")
	s.commit(cluster.CreateTopics{Topics: []cluster.NewTopic{
		{ID: ids.TopicID{1}, Tenant: "t", Namespace: "n", Name: "s", Durable: true, Partitions: 1, ReplicationFactor: 2},
	}})
	m := NewMover(Options{Metrics: NewMetrics(prometheus.NewRegistry(), func() *cluster.Image { return s.image })},
		MovePolicy{RestoreAfter: time.Hour, RebalanceAfter: time.Minute})
	expectAfter := func(d time.Duration, want cluster.Command) {
		t.Helper()
		m.observe(s.clock, s.image)
		s.clock = s.clock.Add(d)
		m.observe(s.clock, s.image)
		if got := m.next(s.clock, s.image); fmt.Sprintf("%T", got) != fmt.Sprintf("%T", want) {
			t.Fatalf("got %T, want %T", got, want)
		} else if got != nil {
			s.commit(got)
		}
	}
	join("c")
	expectAfter(time.Minute-1, nil)
	expectAfter(1, cluster.StartRebalance{})
	expectAfter(0, cluster.FinishRebalance{})
	for incarnation := range uint64(2) { // a restart resets the delay
		join("b")
		s.commit(cluster.StopNode{Broker: 2, Incarnation: 2 + incarnation, Surrender: true})
		expectAfter(time.Hour-1, nil)
	}
	expectAfter(1, cluster.MoveShards{})
	expectAfter(time.Hour, nil)
}
