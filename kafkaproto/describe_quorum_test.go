package kafkaproto

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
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
		got := send(topics...).Topics
		if len(got) != len(topics) {
			t.Fatalf("%v: %+v", topics, got)
		}
		for i, m := range got {
			if m.Topic != topics[i] || m.Partitions[0].ErrorCode != 3 {
				t.Errorf("%v: %+v", topics, m)
			}
		}
	}
}

func TestDescribeQuorumListsControllersThatAreNotBrokers(t *testing.T) {
	describe := func(leader ids.NodeID) kmsg.DescribeQuorumResponseTopicPartition {
		h := newBrokerHarness(t, func(o *Options) {
			o.Quorum = func(context.Context) (Quorum, error) {
				return Quorum{Leader: leader, Voters: []ids.NodeID{"c3", "c1", "c2"}}, nil
			}
		})
		req := &kmsg.DescribeQuorumRequest{Version: 2, Topics: []kmsg.DescribeQuorumRequestTopic{
			{Topic: metadataTopic, Partitions: make([]kmsg.DescribeQuorumRequestTopicPartition, 1)},
		}}
		return h.roundTrip(req).(*kmsg.DescribeQuorumResponse).Topics[0].Partitions[0]
	}
	p := describe("c2")
	if p.ErrorCode != 0 || len(p.CurrentVoters) != 3 || len(p.Observers) != 1 || p.LeaderID != firstControllerID+1 ||
		p.CurrentVoters[1].ReplicaID != p.LeaderID || p.CurrentVoters[1].LogEndOffset != p.HighWatermark {
		t.Errorf("got %+v", p)
	}
	wantCode(t, "without a leader", describe("").ErrorCode, errcode.NoLeader)
}
