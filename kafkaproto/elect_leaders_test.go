package kafkaproto

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func TestElectLeaders(t *testing.T) {
	elect := func(c *client, kind int8, topics ...string) string {
		req := kmsg.NewPtrElectLeadersRequest()
		req.Version, req.ElectionType = 2, kind
		for _, topic := range topics {
			req.Topics = append(req.Topics, kmsg.ElectLeadersRequestTopic{Topic: topic, Partitions: []int32{0, 9}})
		}
		resp := c.roundTrip(req).(*kmsg.ElectLeadersResponse)
		got := fmt.Sprint(resp.ErrorCode)
		for _, m := range resp.Topics {
			got += " " + m.Topic
			for _, p := range m.Partitions {
				got += fmt.Sprintf(" %d:%d", p.Partition, p.ErrorCode)
			}
		}
		return got
	}
	h := newHarness(t, nil)
	h.backend.addTopic("default", "a", 2)
	moved := h.backend.addRemoteTopic("moved") // led by its preferred replica
	lost := *moved
	lost.Name, lost.Partitions = "lost", []metadata.Partition{
		{Leader: ids.NoBroker, Epoch: 3, Replicas: []ids.BrokerID{1}},
	}
	h.backend.putTopic(&lost, 0)
	c := h.dial()
	for _, tc := range []struct{ got, want string }{
		{elect(c, 0, "a", "none"), "0 a 0:84 9:3 none 0:3 9:3"},
		{elect(c, 1, "a"), "0 a 0:84 9:3"},
		{elect(c, 0), "0 a lost 0:80 moved"},
		{elect(c, 1), "0 a lost 0:83 moved"},
		{elect(c, 7, "a"), "42"},
	} {
		if tc.got != tc.want {
			t.Errorf("got %s, want %s", tc.got, tc.want)
		}
	}
	forbidden := newBrokerHarness(t, withPermissions("stream.publish default/a"))
	forbidden.createTopics(1, "a")
	if got := elect(forbidden.client, 0, "a"); got != "31 a 0:31 9:31" {
		t.Errorf("without permission: %s", got)
	}
}
