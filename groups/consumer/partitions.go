package consumer

import (
	"iter"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/ids"
)

// Partitions is an immutable, sorted set of partitions.
type Partitions = roster.Set[ids.ShardID]

// ByTopic iterates over the topics of s and their partition numbers.
func ByTopic(s Partitions) iter.Seq2[ids.TopicID, []int32] {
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
