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
