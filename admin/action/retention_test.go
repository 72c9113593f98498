package action

import (
	"testing"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/metadata"
)

func TestUnfinishedSearchForDelayedJobsCountsOnlyIfTheTopicMayHaveSome(t *testing.T) {
	now := time.Unix(1000, 0)
	c := &Planner{Now: func() time.Time { return now }}
	for _, test := range []struct {
		untilMs int64
		state   ShardState
		want    int64
	}{
		{now.UnixMilli(), ShardState{}, 0},
		{now.UnixMilli() + 1, ShardState{}, apitypes.AnyJobs},
		{now.UnixMilli() + 1, ShardState{AllSearched: true}, 0},
		{0, ShardState{Delayed: 2}, apitypes.AnyJobs},
		{0, ShardState{Delayed: 2, AllSearched: true}, 2},
	} {
		if got := c.delayedWithoutQueue(&metadata.Topic{DelayedUntilMs: test.untilMs}, []ShardState{test.state}); got != test.want {
			t.Errorf("%+v: got %d", test, got)
		}
	}
}
