package recovery

import (
	"testing"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

func TestProducerIDsStayRecoverableThroughManyRestarts(t *testing.T) {
	const nodes, restarts, recoveries, block = 3, 100_000, 1000, 1000
	const used = nodes*restarts*(broker.MaxProducerIDSkip+block) + recoveries*producerIDMargin
	if last := int64(metadata.MaxRandomProducerID + used); last >= maxIssuedProducerID || broker.ProducerSerial(last) != last {
		t.Errorf("producer IDs can reach %d", last)
	}
}

func TestOnlyAnUpcomingProducerIDShowsOutdatedMetadata(t *testing.T) {
	const next = metadata.MinRandomProducerID
	b := metadata.NewBuilder(metadata.NewImage(nil))
	b.SetNextProducerID(next)
	img := b.Build(1)
	for id, want := range map[int64]bool{
		0: false, next - 1: false, next: true, next + 10*broker.MaxProducerIDSkip: true, log.NativeProducer | next: true,
		metadata.MaxRandomProducerID: false,
	} {
		report := &log.Report{Shards: []log.ShardReport{{ProducerIDs: []int64{id}}}}
		if got := hasUpcomingProducerID(report, img); got != want {
			t.Errorf("producer ID %d: got %v", id, got)
		}
	}
}
