package kafkaproto

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestDescribeQuorum(t *testing.T) {
	h := newBrokerHarness(t, nil)
	send := func(topics ...string) *kmsg.DescribeQuorumResponse {
		req := kmsg.NewPtrDescribeQuorumRequest()
		req.Version = 2
		for _, topic := range topics {
			req.Topics = append(req.Topics, kmsg.DescribeQuorumRequestTopic{
				Topic: topic, Partitions: make([]kmsg.DescribeQuorumRequestTopicPartition, 1),
			})
		}
		return h.roundTrip(req).(*kmsg.DescribeQuorumResponse)
	}
	resp := send("__cluster_metadata")
	p := resp.Topics[0].Partitions[0]
	if resp.ErrorCode != 0 || p.ErrorCode != 0 || p.LeaderID != h.self || p.LeaderEpoch < 0 || p.HighWatermark <= 0 ||
		len(p.CurrentVoters) != 1 || p.CurrentVoters[0].LogEndOffset != p.HighWatermark || len(p.Observers) != 0 ||
		len(resp.Nodes) != 1 {
		t.Errorf("got %+v", resp)
	}
	for _, topics := range [][]string{{"a"}, {"__cluster_metadata", "a"}} {
		for _, m := range send(topics...).Topics {
			if m.Partitions[0].ErrorCode != 3 {
				t.Errorf("%v: %+v", topics, m)
			}
		}
	}
}
