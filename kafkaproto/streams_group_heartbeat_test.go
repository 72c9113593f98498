package kafkaproto

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/network/memnet"
)

func TestOnlyAStreamsJoinThatMustBeRetriedIsDelayed(t *testing.T) {
	for name, tc := range map[string]struct {
		epoch int32
		err   error
		code  int16
		delay time.Duration
	}{
		"retried join":      {roster.JoinEpoch, groups.ErrLoading, kerr.CoordinatorLoadInProgress.Code, joinRetryDelay},
		"retried heartbeat": {1, groups.ErrLoading, kerr.CoordinatorLoadInProgress.Code, 0},
		"rejected join":     {roster.JoinEpoch, roster.ErrUnreleased, kerr.UnreleasedInstanceID.Code, 0},
		"accepted join":     {roster.JoinEpoch, nil, 0, 0},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			h, g := newGroupHarness(t, nil)
			g.set(func() { g.err = tc.err })
			c, start := h.dial(), time.Now()
			req := &kmsg.StreamsGroupHeartbeatRequest{Group: "g", MemberID: "a", MemberEpoch: tc.epoch}
			resp := c.roundTrip(req).(*kmsg.StreamsGroupHeartbeatResponse)
			if delay := time.Since(start); resp.ErrorCode != tc.code || delay != tc.delay {
				t.Errorf("got error %d after %v, want %d after %v", resp.ErrorCode, delay, tc.code, tc.delay)
			}
		})
	}
}
