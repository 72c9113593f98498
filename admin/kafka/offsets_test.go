package kafka

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/internal/logpos"
)

func TestTimeLookupFailsForAPartitionWithoutAResponse(t *testing.T) {
	cluster := kfake.MustCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "t"))
	defer cluster.Close()
	c, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ranges := map[Partition]LogRange{{Topic: "t"}: {}, {Topic: "t", Index: 1}: {End: 100}}
	if got, err := New(c).ResolvePosition(t.Context(), logpos.Position{Kind: logpos.FromTime}, "t", ranges); err == nil {
		t.Errorf("got offsets %v, want an error", got)
	}
}
