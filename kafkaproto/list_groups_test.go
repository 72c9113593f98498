package kafkaproto

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
)

func TestListGroups(t *testing.T) {
	h, fake := newGroupHarness(t, func(o *Options) {
		o.Anonymous = &Caller{
			Tenant: testTenant, Permissions: permissionSet{
				"kafka.read /a": true, "kafka.read /b": true, "kafka.alter_configs /c": true,
				"kafka.read /other": true,
			},
		}
	})
	c := h.dial()
	fake.set(func() {
		fake.lists[testTenant] = []groups.Listing{
			{Group: "a", ProtocolType: "consumer", State: "Stable", Type: "classic"},
			{Group: "b", ProtocolType: "connect", State: "Empty", Type: "classic"},
			{Group: "c", State: "Stable", Type: "classic"},
		}
	})
	fake.set(func() { fake.lists["t2"] = []groups.Listing{{Group: "other"}} })
	cases := []struct {
		name          string
		states, types []string
		want          string
	}{
		{"all", nil, nil, "a b"},
		{"state", []string{"stable"}, nil, "a"},
		{"states", []string{" EMPTY ", "Stable"}, nil, "a b"},
		{"state_unknown", []string{"Sleeping"}, nil, ""},
		{"type", nil, []string{"Classic"}, "a b"},
		{"other_type", nil, []string{"consumer", "share"}, ""},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			for v := int16(0); v <= 5; v++ {
				if tc.states != nil && v < 4 || tc.types != nil && v < 5 {
					continue
				}
				req := withVersion(kmsg.NewPtrListGroupsRequest(), v)
				req.StatesFilter, req.TypesFilter = tc.states, tc.types
				resp := c.roundTrip(req).(*kmsg.ListGroupsResponse)
				got := ""
				for i, g := range resp.Groups {
					if i > 0 {
						got += " "
					}
					got += g.Group
					if v >= 4 && g.GroupState == "" || v >= 5 && g.GroupType != "classic" || g.ProtocolType == "" {
						t.Errorf("version %d: %+v", v, g)
					}
				}
				if got != tc.want || resp.ErrorCode != 0 {
					t.Errorf("version %d: got %q and code %d, want %q", v, got, resp.ErrorCode, tc.want)
				}
			}
		})
	}
	fake.set(func() { fake.listErr = groups.ErrLoading })
	resp := c.roundTrip(withVersion(kmsg.NewPtrListGroupsRequest(), 5)).(*kmsg.ListGroupsResponse)
	if wantCode(t, "loading", resp.ErrorCode, errcode.CoordinatorLoading); len(resp.Groups) != 2 {
		t.Errorf("while loading: %+v", resp.Groups)
	}
}

func TestListGroupsOmitsANameThatCannotBeEncoded(t *testing.T) {
	h, fake := newGroupHarness(t, nil)
	fake.set(func() { fake.lists[testTenant] = []groups.Listing{{Group: string(make([]byte, 1<<15))}, {Group: "a"}} })
	resp := h.dial().roundTrip(&kmsg.ListGroupsRequest{Version: 5}).(*kmsg.ListGroupsResponse)
	if len(resp.Groups) != 1 || resp.Groups[0].Group != "a" {
		t.Errorf("got %d groups, want only a", len(resp.Groups))
	}
}
