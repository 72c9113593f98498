package projectiontest

import (
	"math"
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

// NewHost returns a host that gets its terms from term. According to its metadata, every topic exists and has the given
// number of shards, Self leads them all, and another node has led between any two terms. The test notifies the host.
func NewHost(shards int, durable bool, term func(ids.ShardID) (*replica.Term, error)) *projection.Host {
	partitions := slices.Repeat([]metadata.Partition{{Leader: Self, TermStart: math.MaxInt32}}, shards)
	return projection.NewHost(projection.HostOptions{
		Self: Self, Term: term,
		Following: func(ids.ShardID) (*replica.Term, error) { return nil, replica.ErrClosed },
		Topic: func(id ids.TopicID) *metadata.Topic {
			return &metadata.Topic{ID: id, Durable: durable, Partitions: partitions}
		},
	})
}
