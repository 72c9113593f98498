package kafkaproto

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestListConfigResources(t *testing.T) {
	h := newBrokerHarness(t, nil)
	h.createTopics(1, "a", "ns.b")
	list := func(version int16, types ...int8) string {
		req := kmsg.NewPtrListConfigResourcesRequest()
		req.Version, req.ResourceTypes = version, types
		resp := h.roundTrip(req).(*kmsg.ListConfigResourcesResponse)
		got := fmt.Sprint(resp.ErrorCode)
		for _, r := range resp.ConfigResources {
			got += fmt.Sprintf(" %d:%s", r.Type, r.Name)
		}
		return got
	}
	for _, tc := range []struct{ got, want string }{
		{list(0), "0"},
		{list(1), fmt.Sprintf("0 2:a 2:ns.b 4:%d", h.self)},
		{list(1, 2), "0 2:a 2:ns.b"},
		{list(1, 4, 16, 32, 8), fmt.Sprintf("0 4:%d", h.self)},
		{list(1, 2, 3), "35"},
	} {
		if tc.got != tc.want {
			t.Errorf("got %s, want %s", tc.got, tc.want)
		}
	}
	other := newBrokerHarness(t, withPermissions("stream.subscribe ns/b"))
	other.b.Admin().CreateTopics(t.Context(), &Caller{Tenant: "default"}, nil, false)
	h.client = other.client
	if got := list(1, 2); got != "31" {
		t.Errorf("got %s", got)
	}
}
