package kafkaproto

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
)

func TestDeleteGroups(t *testing.T) {
	h, fake := newGroupHarness(t, func(o *Options) {
		o.Anonymous = &Caller{
			Tenant: testTenant, Permissions: permissionSet{
				"kafka.delete /a": true, "kafka.delete /busy": true, "kafka.read /b": true,
			},
		}
	})
	c := h.dial()
	for v := int16(0); v <= 3; v++ {
		for _, held := range []bool{false, true} {
			fake.set(func() { fake.deleted, fake.paused = nil, held })
			req := withVersion(kmsg.NewPtrDeleteGroupsRequest(), v)
			req.Groups = []string{"a", "busy", "b", "a"}
			id := c.send(req)
			if held {
				testutil.Eventually(t, "both deletions wait", func() bool { return fake.numQueued() == 2 })
				fake.resume()
			}
			resp := c.receive(req, id).(*kmsg.DeleteGroupsResponse)
			got := map[string]int16{}
			for _, g := range resp.Groups {
				got[g.Group] = g.ErrorCode
				if want := v >= 3 && g.ErrorCode != 0; (g.ErrorMessage != nil) != want {
					t.Errorf("version %d: group %s has message %q", v, g.Group, orEmpty(g.ErrorMessage))
				}
			}
			want := map[string]int16{
				"a": 0, "busy": errcode.NonEmptyGroup.Kafka(), "b": errcode.UnauthorizedGroup.Kafka(),
			}
			if diff := cmp.Diff(want, got); diff != "" || len(resp.Groups) != 3 {
				t.Errorf("version %d: -want +got\n%s", v, diff)
			}
			if diff := cmp.Diff([]groups.Key{groupKey("a"), groupKey("busy")}, loadField(fake, &fake.deleted)); diff != "" {
				t.Errorf("version %d: -want +got\n%s", v, diff)
			}
		}
	}
}
