package consumer

import (
	"cmp"
	"iter"
	"slices"

	"github.com/felixlog/felix/internal/ids"
)

// Topic is a topic that members can subscribe to.
type Topic struct {
	ID         ids.TopicID
	Partitions int
}

// Partitions is an immutable, sorted set of partitions.
type Partitions []ids.ShardID

// NewPartitions sorts list in place and removes duplicates.
func NewPartitions(list []ids.ShardID) Partitions {
	slices.SortFunc(list, comparePartitions)
	return slices.Compact(list)
}

func comparePartitions(a, b ids.ShardID) int {
	return cmp.Or(a.Topic.Compare(b.Topic), cmp.Compare(a.Partition, b.Partition))
}

// ByTopic iterates over the topics and their partition numbers.
func (s Partitions) ByTopic() iter.Seq2[ids.TopicID, []int32] {
	return func(yield func(ids.TopicID, []int32) bool) {
		var numbers []int32
		for i, p := range s {
			numbers = append(numbers, p.Partition)
			if i+1 == len(s) || s[i+1].Topic != p.Topic {
				if !yield(p.Topic, numbers) {
					return
				}
				numbers = nil
			}
		}
	}
}

func (s Partitions) contains(p ids.ShardID) bool {
	_, found := slices.BinarySearchFunc(s, p, comparePartitions)
	return found
}

func (s Partitions) without(other Partitions) (rest Partitions) {
	for _, p := range s {
		if !other.contains(p) {
			rest = append(rest, p)
		}
	}
	return rest
}
