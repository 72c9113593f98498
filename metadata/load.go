package metadata

import (
	"maps"
	"slices"

	"github.com/felixlog/felix/internal/ids"
)

// Load counts the partitions assigned to a broker.
type Load struct {
	Leaders  int
	Replicas int // includes the leaders
}

// Load returns the number of partitions of all topics that are assigned to broker.
func (m *Image) Load(broker ids.BrokerID) Load { return m.loads[broker] }

// addLoad adds n to the brokers' loads for each partition that is placed differently in the topic's other version.
func (b *Builder) addLoad(partitions, other []Partition, n int) {
	if !b.ownLoads {
		b.m.loads, b.ownLoads = maps.Collect(maps.All(b.m.loads)), true
	}
	for i := range partitions {
		p := &partitions[i]
		if i < len(other) && p.Leader == other[i].Leader && slices.Equal(p.Replicas, other[i].Replicas) {
			continue
		}
		for _, broker := range p.Replicas {
			load := b.m.loads[broker]
			load.Replicas += n
			if broker == p.Leader {
				load.Leaders += n
			}
			b.m.loads[broker] = load
		}
	}
}
