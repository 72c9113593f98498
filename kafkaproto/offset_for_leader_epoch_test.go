package kafkaproto

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestOffsetForLeaderEpoch(t *testing.T) {
	h := newBrokerHarness(t, nil)
	h.createTopics(1, "t")
	h.appendRecords("t", 0, nil, 1, 2, 3)
	if res, err := h.meta.Propose(t.Context(), metadata.RegisterNode{
		ID: "n", KafkaHost: "127.0.0.1", KafkaPort: 9092,
	}); err != nil || res.Err != nil {
		t.Fatal(err, res.Err)
	}
	testutil.Eventually(t, "the term of the new leader epoch", func() bool {
		s, err := h.b.Shard(h.findTopic("t"), 0)
		return err == nil && s.Term().FirstEpoch() == 1
	})
	h.appendRecords("t", 0, nil, 4, 5)
	for _, c := range []struct {
		name               string
		partition          int32
		current, requested int32
		epoch              int32
		end                int64
		kind               errcode.Kind
	}{
		{"current", 0, 1, 1, 1, 5, errcode.OK},
		{"older", 0, 1, 0, 0, 3, errcode.OK},
		{"newer", 0, -1, 2, -1, -1, errcode.OK},
		{"fenced", 0, 0, 0, -1, -1, errcode.FencedEpoch},
		{"unknown", 0, 2, 1, -1, -1, errcode.UnknownEpoch},
		{"no_partition", 1, -1, 0, -1, -1, errcode.UnknownShard},
	} {
		for v := int16(2); v <= 4; v++ {
			req := withVersion(kmsg.NewPtrOffsetForLeaderEpochRequest(), v)
			rt := kmsg.NewOffsetForLeaderEpochRequestTopic()
			rt.Topic = "t"
			rp := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
			rp.Partition, rp.CurrentLeaderEpoch, rp.LeaderEpoch = c.partition, c.current, c.requested
			rt.Partitions = append(rt.Partitions, rp)
			req.Topics = append(req.Topics, rt)
			p := h.roundTrip(req).(*kmsg.OffsetForLeaderEpochResponse).Topics[0].Partitions[0]
			wantCode(t, c.name, p.ErrorCode, c.kind)
			if p.LeaderEpoch != c.epoch || p.EndOffset != c.end || p.Partition != c.partition {
				t.Errorf("%s: epoch %d ends at %d, want %d, %d", c.name, p.LeaderEpoch, p.EndOffset, c.epoch, c.end)
			}
		}
	}
}
