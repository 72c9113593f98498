package kafkaproto

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
)

func TestHeartbeat(t *testing.T) {
	h, fake := newGroupHarness(t, nil)
	c := h.dial()
	for v := int16(0); v <= 4; v++ {
		req := withVersion(kmsg.NewPtrHeartbeatRequest(), v)
		req.Group, req.MemberID, req.Generation, req.InstanceID = "a", "m", 3, new("i")
		for _, err := range []error{nil, groups.ErrRebalanceInProgress, groups.ErrFencedInstance} {
			fake.set(func() { fake.err, fake.heartbeats = err, nil })
			wantCode(t, fmt.Sprint(v), c.roundTrip(req).(*kmsg.HeartbeatResponse).ErrorCode, errcode.Of(err))
			want := "t1/a/m//3"
			if v >= 3 {
				want = "t1/a/m/i/3"
			}
			if diff := cmp.Diff([]string{want}, loadField(fake, &fake.heartbeats)); diff != "" {
				t.Errorf("version %d: %s", v, diff)
			}
		}
	}
}
