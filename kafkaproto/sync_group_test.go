package kafkaproto

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
)

func TestSyncGroup(t *testing.T) {
	h, fake := newGroupHarness(t, nil)
	c := h.dial()
	fake.set(func() {
		fake.sync = groups.SyncResult{ProtocolType: "consumer", Protocol: "range", Assignment: []byte("mine")}
	})
	for v := int16(0); v <= 5; v++ {
		t.Run(fmt.Sprint(v), func(t *testing.T) {
			fake.set(func() { fake.syncs, fake.err = nil, nil })
			req := withVersion(kmsg.NewPtrSyncGroupRequest(), v)
			req.Group, req.MemberID, req.Generation, req.InstanceID = "a", "m", 3, new("i")
			req.ProtocolType, req.Protocol = new("consumer"), new("range")
			req.GroupAssignment = []kmsg.SyncGroupRequestGroupAssignment{{MemberID: "m", MemberAssignment: []byte("x")}}
			got := c.roundTrip(req).(*kmsg.SyncGroupResponse)
			if got.ErrorCode != 0 || string(got.MemberAssignment) != "mine" ||
				v >= 5 && (orEmpty(got.Protocol) != "range" || orEmpty(got.ProtocolType) != "consumer") {
				t.Errorf("got %+v", got)
			}
			want := groups.SyncRequest{
				Key: groupKey("a"), MemberID: "m", Generation: 3,
				Assignments: []groups.Assignment{{MemberID: "m", Bytes: []byte("x")}},
			}
			if v >= 3 {
				want.InstanceID = "i"
			}
			if v >= 5 {
				want.ProtocolType, want.Protocol = "consumer", "range"
			}
			if diff := cmp.Diff([]groups.SyncRequest{want}, loadField(fake, &fake.syncs)); diff != "" {
				t.Errorf("-want +got\n%s", diff)
			}
			fake.set(func() { fake.err = groups.ErrRebalanceInProgress })
			got = c.roundTrip(req).(*kmsg.SyncGroupResponse)
			wantCode(t, "rejected", got.ErrorCode, errcode.RebalanceInProgress)
		})
	}
	for _, req := range []*kmsg.SyncGroupRequest{{Protocol: new("range")}, {ProtocolType: new("consumer")}} {
		req.Version, req.Group = 5, "a"
		wantCode(t, "version 5 without its protocol", c.roundTrip(req).(*kmsg.SyncGroupResponse).ErrorCode,
			errcode.InconsistentGroupProtocol)
	}
}
