package kafkaproto

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestAlterPartitionReassignments(t *testing.T) {
	h := newBrokerHarness(t, nil)
	h.createTopics(1, "a")
	alter := func(topic string, partition int32, replicas []int32) string {
		req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
		req.Version = 1
		rt := kmsg.NewAlterPartitionAssignmentsRequestTopic()
		rt.Topic, rt.Partitions = topic, []kmsg.AlterPartitionAssignmentsRequestTopicPartition{
			{Partition: partition, Replicas: replicas},
		}
		req.Topics = append(req.Topics, rt)
		resp := h.roundTrip(req).(*kmsg.AlterPartitionAssignmentsResponse)
		p := resp.Topics[0].Partitions[0]
		return fmt.Sprint(resp.ErrorCode, p.Partition, p.ErrorCode, p.ErrorMessage != nil)
	}
	for _, tc := range []struct {
		name, topic string
		partition   int32
		replicas    []int32
		want        string
	}{
		{"unchanged", "a", 0, []int32{h.self}, "0 0 0 false"},
		{"cancel", "a", 0, nil, "0 0 85 true"},
		{"none", "a", 0, []int32{}, "0 0 39 true"},
		{"unknown_broker", "a", 0, []int32{h.self + 1}, "0 0 39 true"},
		{"negative_broker", "a", 0, []int32{-1}, "0 0 39 true"},
		{"duplicate", "a", 0, []int32{h.self, h.self}, "0 0 39 true"},
		{"no_partition", "a", 1, []int32{h.self}, "0 1 3 true"},
		{"no_topic", "none", 0, []int32{h.self}, "0 0 3 true"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got := alter(tc.topic, tc.partition, tc.replicas); got != tc.want {
				t.Errorf("got %s, want %s", got, tc.want)
			}
		})
	}
	list := kmsg.NewPtrListPartitionReassignmentsRequest()
	for _, topics := range [][]string{nil, {"a", "none"}} {
		for _, topic := range topics {
			list.Topics = append(list.Topics, kmsg.ListPartitionReassignmentsRequestTopic{
				Topic: topic, Partitions: []int32{0},
			})
		}
		if resp := h.roundTrip(list).(*kmsg.ListPartitionReassignmentsResponse); resp.ErrorCode != 0 ||
			len(resp.Topics) != 0 {
			t.Errorf("list %v: %+v", topics, resp)
		}
	}
}
