package kafkaproto

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
)

func TestLeaveGroup(t *testing.T) {
	h, fake := newGroupHarness(t, nil)
	c := h.dial()
	for v := int16(0); v <= 5; v++ {
		t.Run(fmt.Sprint(v), func(t *testing.T) {
			req := withVersion(kmsg.NewPtrLeaveGroupRequest(), v)
			req.Group, req.MemberID = "a", "m"
			req.Members = []kmsg.LeaveGroupRequestMember{{MemberID: "m", Reason: new("why")}, {InstanceID: new("i")}}
			fake.set(func() { fake.leaves, fake.err, fake.itemErrs = nil, nil, []error{nil, groups.ErrUnknownMember} })
			got := c.roundTrip(req).(*kmsg.LeaveGroupResponse)
			want := []groups.LeavingMember{{MemberID: "m"}}
			if v >= 3 {
				want = append(want, groups.LeavingMember{InstanceID: "i"})
				if len(got.Members) != 2 || got.Members[0].ErrorCode != 0 || got.Members[0].MemberID != "m" ||
					orEmpty(got.Members[1].InstanceID) != "i" ||
					got.Members[1].ErrorCode != errcode.UnknownMember.Kafka() {
					t.Errorf("got %+v", got)
				}
			}
			if v >= 5 {
				want[0].Reason = "why"
			}
			if got.ErrorCode != 0 {
				t.Errorf("code %d", got.ErrorCode)
			}
			if diff := cmp.Diff(want, loadField(fake, &fake.leaves)); diff != "" {
				t.Errorf("-want +got\n%s", diff)
			}
			fake.set(func() { fake.itemErrs = []error{groups.ErrUnknownMember} })
			if got := c.roundTrip(req).(*kmsg.LeaveGroupResponse); v < 3 {
				wantCode(t, "single member's error", got.ErrorCode, errcode.UnknownMember)
			}
			fake.set(func() { fake.err = groups.ErrNotCoordinator })
			if got := c.roundTrip(req).(*kmsg.LeaveGroupResponse); got.ErrorCode != errcode.NotCoordinator.Kafka() ||
				len(got.Members) != 0 {
				t.Errorf("got %+v", got)
			}
		})
	}
}
