package kafkaproto

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestACLsAreDisabledForAnonymousClients(t *testing.T) {
	h := newBrokerHarness(t, nil)
	describe := kmsg.NewPtrDescribeACLsRequest()
	describe.Version = 3
	if resp := h.roundTrip(describe).(*kmsg.DescribeACLsResponse); resp.ErrorCode != 54 || resp.ErrorMessage == nil {
		t.Errorf("describe: %+v", resp)
	}
	create := kmsg.NewPtrCreateACLsRequest()
	create.Version, create.Creations = 3, make([]kmsg.CreateACLsRequestCreation, 2)
	if resp := h.roundTrip(create).(*kmsg.CreateACLsResponse); len(resp.Results) != 2 ||
		resp.Results[1].ErrorCode != 54 {
		t.Errorf("create: %+v", resp)
	}
	remove := kmsg.NewPtrDeleteACLsRequest()
	remove.Version, remove.Filters = 3, make([]kmsg.DeleteACLsRequestFilter, 2)
	if resp := h.roundTrip(remove).(*kmsg.DeleteACLsResponse); len(resp.Results) != 2 ||
		resp.Results[1].ErrorCode != 54 {
		t.Errorf("delete: %+v", resp)
	}
}

// Version 0 has no pattern type, so the handlers rely on the decoder's default.
func TestACLVersion0MeansLiteralNames(t *testing.T) {
	describe := &kmsg.DescribeACLsRequest{}
	create := &kmsg.CreateACLsRequest{Creations: make([]kmsg.CreateACLsRequestCreation, 1)}
	remove := &kmsg.DeleteACLsRequest{Filters: make([]kmsg.DeleteACLsRequestFilter, 1)}
	for _, req := range []kmsg.Request{describe, create, remove} {
		if err := req.ReadFrom(req.AppendTo(nil)); err != nil {
			t.Fatal(err)
		}
	}
	if describe.ResourcePatternType != literal || create.Creations[0].ResourcePatternType != literal ||
		remove.Filters[0].ResourcePatternType != literal {
		t.Errorf("got %+v, %+v and %+v", describe, create, remove)
	}
}
