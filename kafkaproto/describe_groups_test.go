package kafkaproto

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
)

func TestDescribeGroups(t *testing.T) {
	h, fake := newGroupHarness(t, func(o *Options) {
		o.Anonymous = &Caller{
			Tenant: testTenant, Permissions: permissionSet{
				"kafka.read /a": true, "kafka.delete /a": true, "kafka.read /gone": true,
			},
		}
	})
	c := h.dial()
	fake.set(func() {
		fake.describe[groupKey("a")] = groups.Description{
			State: "Stable", ProtocolType: "consumer", Protocol: "range",
			Members: []groups.MemberDescription{{
				MemberID: "m", InstanceID: "i", ClientID: "c", ClientHost: "/1.2.3.4", Metadata: []byte("x"),
				Assignment: []byte("y"),
			}, {MemberID: "n"}},
		}
	})
	for v := int16(0); v <= 6; v++ {
		t.Run(fmt.Sprint(v), func(t *testing.T) {
			req := withVersion(kmsg.NewPtrDescribeGroupsRequest(), v)
			req.Groups, req.IncludeAuthorizedOperations = []string{"a", "gone", "denied", "a"}, true
			resp := c.roundTrip(req).(*kmsg.DescribeGroupsResponse)
			if len(resp.Groups) != 3 {
				t.Fatalf("got %+v", resp.Groups)
			}
			a, gone, denied := resp.Groups[0], resp.Groups[1], resp.Groups[2]
			if a.ErrorCode != 0 || a.State != "Stable" || a.ProtocolType != "consumer" || a.Protocol != "range" ||
				len(a.Members) != 2 {
				t.Errorf("got %+v", a)
			}
			m := a.Members[0]
			if m.MemberID != "m" || m.ClientID != "c" || m.ClientHost != "/1.2.3.4" ||
				string(m.ProtocolMetadata) != "x" || string(m.MemberAssignment) != "y" ||
				v >= 4 && orEmpty(m.InstanceID) != "i" || a.Members[1].InstanceID != nil {
				t.Errorf("members %+v", a.Members)
			}
			if want := int32(opRead | opDescribe | opDelete); v >= 3 && a.AuthorizedOperations != want {
				t.Errorf("operations %x, want %x", a.AuthorizedOperations, want)
			}
			if gone.State != "Dead" || (gone.ErrorCode != 0) != (v >= 6) || (gone.ErrorMessage != nil) != (v >= 6) {
				t.Errorf("unknown group: %+v", gone)
			}
			wantCode(t, "denied", denied.ErrorCode, errcode.UnauthorizedGroup)
			if v >= 3 && denied.AuthorizedOperations != noOperations {
				t.Errorf("got operations %x for an unauthorized group", denied.AuthorizedOperations)
			}
			req.IncludeAuthorizedOperations = false
			if got := c.roundTrip(req).(*kmsg.DescribeGroupsResponse).Groups[0].AuthorizedOperations; v >= 3 &&
				got != noOperations {
				t.Errorf("got operations %x without requesting them", got)
			}
		})
	}
	fake.set(func() { fake.err = groups.ErrLoading })
	req := withVersion(kmsg.NewPtrDescribeGroupsRequest(), 6)
	req.Groups = []string{"a"}
	wantCode(t, "loading", c.roundTrip(req).(*kmsg.DescribeGroupsResponse).Groups[0].ErrorCode,
		errcode.CoordinatorLoading)
}
