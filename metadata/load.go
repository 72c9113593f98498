package metadata

import (
	"maps"

	"github.com/felixlog/felix/internal/ids"
)

// Load counts the partitions assigned to a broker.
type Load struct {
	Leaders  int
	Replicas int // includes the leaders
}

// Load returns the number of partitions of all topics that are assigned to broker.
func (m *Image) Load(broker ids.BrokerID) Load { return m.loads[broker] }

// addLoad adds n to the load of each broker for every partition of t that is assigned to it.
func (b *Builder) addLoad(t *Topic, n int) {
	if !b.ownLoads {
		b.m.loads, b.ownLoads = maps.Collect(maps.All(b.m.loads)), true
	}
	for _, p := range t.Partitions {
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
