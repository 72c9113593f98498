package kafkaproto

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
)

func TestJoinGroupConvertsRequest(t *testing.T) {
	h, fake := newGroupHarness(t, nil)
	c := h.dial()
	for v := int16(0); v <= 9; v++ {
		t.Run(fmt.Sprint(v), func(t *testing.T) {
			fake.set(func() { fake.joins = nil })
			req := withVersion(kmsg.NewPtrJoinGroupRequest(), v)
			req.Group, req.MemberID, req.InstanceID = "a", "m", new("i")
			req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = 10_000, 20_000
			req.ProtocolType, req.Reason = "consumer", new("why")
			req.Protocols = []kmsg.JoinGroupRequestProtocol{
				{Name: "range", Metadata: []byte("x")}, {Name: "sticky"}, {Name: "range", Metadata: []byte("y")},
			}
			c.roundTrip(req)
			want := groups.JoinRequest{
				Key: groupKey("a"), MemberID: "m", ClientID: "test", ClientHost: "/127.0.0.1",
				SessionTimeout: 10 * time.Second, RebalanceTimeout: 20 * time.Second, ProtocolType: "consumer",
				Protocols: []groups.Protocol{
					{Name: "range", Metadata: []byte("x")}, {Name: "sticky", Metadata: []byte{}},
				},
				RequireMemberID: v >= 4, CanSkipAssignment: v >= 9,
			}
			if v < 1 {
				want.RebalanceTimeout = 10 * time.Second
			}
			if v >= 5 {
				want.InstanceID = "i"
			}
			if v >= 8 {
				want.Reason = "why"
			}
			if diff := cmp.Diff([]groups.JoinRequest{want}, loadField(fake, &fake.joins)); diff != "" {
				t.Errorf("-want +got\n%s", diff)
			}
		})
	}
}

func TestJoinGroupConvertsResponse(t *testing.T) {
	h, fake := newGroupHarness(t, nil)
	c := h.dial()
	for v := int16(0); v <= 9; v++ {
		t.Run(fmt.Sprint(v), func(t *testing.T) {
			fake.set(func() {
				fake.err = nil
				fake.join = groups.JoinResult{
					Generation: 3, ProtocolType: "consumer", Protocol: "range", Leader: "m", MemberID: "m",
					SkipAssignment: true,
					Members: []groups.JoinedMember{
						{MemberID: "m", InstanceID: "i", Metadata: []byte("x")}, {MemberID: "n"},
					},
				}
			})
			req := withVersion(kmsg.NewPtrJoinGroupRequest(), v)
			req.Group, req.MemberID = "a", "old"
			got := c.roundTrip(req).(*kmsg.JoinGroupResponse)
			if got.ErrorCode != 0 || got.Generation != 3 || orEmpty(got.Protocol) != "range" || got.LeaderID != "m" ||
				got.MemberID != "m" || len(got.Members) != 2 {
				t.Fatalf("got %+v", got)
			}
			if string(got.Members[0].ProtocolMetadata) != "x" || v >= 5 && orEmpty(got.Members[0].InstanceID) != "i" ||
				got.Members[1].InstanceID != nil {
				t.Errorf("members %+v", got.Members)
			}
			if v >= 7 && orEmpty(got.ProtocolType) != "consumer" || got.SkipAssignment != (v >= 9) {
				t.Errorf("got %+v", got)
			}
			fake.set(func() { fake.err = groups.ErrUnknownMember })
			got = c.roundTrip(req).(*kmsg.JoinGroupResponse)
			wantCode(t, "rejected", got.ErrorCode, errcode.UnknownMember)
			if got.Generation != -1 || got.MemberID != "old" || got.LeaderID != "" || len(got.Members) != 0 ||
				(got.Protocol == nil) != (v >= 7) {
				t.Errorf("error response: %+v", got)
			}
		})
	}
}
