package kafkaproto

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestSCRAMIsUnsupported(t *testing.T) {
	h := newBrokerHarness(t, nil)
	describe := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
	if resp := h.roundTrip(describe).(*kmsg.DescribeUserSCRAMCredentialsResponse); resp.ErrorCode != 0 ||
		len(resp.Results) != 0 {
		t.Errorf("all: %+v", resp)
	}
	for _, name := range []string{"a", "b", "a"} {
		describe.Users = append(describe.Users, kmsg.DescribeUserSCRAMCredentialsRequestUser{Name: name})
	}
	got := ""
	for _, r := range h.roundTrip(describe).(*kmsg.DescribeUserSCRAMCredentialsResponse).Results {
		got += fmt.Sprint(r.User, ":", r.ErrorCode, " ")
	}
	if got != "a:92 b:91 " {
		t.Errorf("by name: %s", got)
	}
	alter := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
	alter.Deletions = []kmsg.AlterUserSCRAMCredentialsRequestDeletion{
		{Name: "a", Mechanism: 1}, {Name: "c", Mechanism: 1},
	}
	alter.Upsertions = []kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
		{Name: "b", Mechanism: 1}, {Name: "c", Mechanism: 2},
	}
	got = ""
	for _, r := range h.roundTrip(alter).(*kmsg.AlterUserSCRAMCredentialsResponse).Results {
		got += fmt.Sprint(r.User, ":", r.ErrorCode, " ")
	}
	if got != "a:91 c:92 b:33 " {
		t.Errorf("alter: %s", got)
	}
}
