package broker

import (
	"slices"
	"sync/atomic"
)

// maxFailedProducers limits the producers in a failedFirstBatches. The oldest is evicted first.
const maxFailedProducers = 32

// failedFirstBatches is a copy-on-write set of the idempotent producers whose batch with sequence 0 could not be
// written to a shard, for example because the queue or the disk was full.
//
// A log accepts any sequence from an unknown producer, so that producers survive retention and topic recreation. For
// these producers it must not: a pipelined second batch would overtake the retry of the first (KAFKA-15591).
type failedFirstBatches struct {
	producers atomic.Pointer[[]int64]
}

func (f *failedFirstBatches) contains(producer int64) bool {
	list := f.producers.Load()
	return list != nil && slices.Contains(*list, producer)
}

// set records whether the producer's latest attempt to write its first batch failed.
func (f *failedFirstBatches) set(producer int64, failed bool) {
	for f.contains(producer) != failed {
		var list []int64
		old := f.producers.Load()
		if old != nil {
			list = slices.DeleteFunc(slices.Clone(*old), func(id int64) bool { return id == producer })
		}
		if failed {
			list = append(list[max(0, len(list)+1-maxFailedProducers):], producer)
		}
		f.producers.CompareAndSwap(old, &list)
	}
}
