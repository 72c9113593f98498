package schedule

import (
	"testing"

	"github.com/felixlog/felix/internal/ids"
)

func TestSweepKeepsTheFenceOfABatchInFlight(t *testing.T) {
	idle, writing := ids.ShardID{Partition: 1}, ids.ShardID{Partition: 2}
	fs := fences{byShard: map[ids.ShardID]*fence{idle: {}, writing: {writing: 1}}}
	if fs.sweep(); fs.byShard[idle] != nil || fs.byShard[writing] == nil {
		t.Errorf("got the fences %v", fs.byShard)
	}
}
