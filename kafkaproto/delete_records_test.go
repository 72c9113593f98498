package kafkaproto

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func TestDeleteRecords(t *testing.T) {
	h := newBrokerHarness(t, nil)
	h.createTopics(2, "t", "compacted")
	h.b.Admin().AlterTopicConfigs(t.Context(), &Caller{Tenant: "default"}, []broker.ConfigChanges{{
		Topic:   broker.TopicName{Namespace: "default", Stream: "compacted"},
		Changes: []kafkaconfig.ConfigChange{{Name: "cleanup.policy", Value: "compact"}},
	}}, false)
	h.appendRecords("t", 0, nil, 1, 2, 3, 4)
	send := func(topic string, partition int32, offset int64) kmsg.DeleteRecordsResponseTopicPartition {
		t.Helper()
		req := withVersion(kmsg.NewPtrDeleteRecordsRequest(), 2)
		rt := kmsg.NewDeleteRecordsRequestTopic()
		rt.Topic = topic
		rp := kmsg.NewDeleteRecordsRequestTopicPartition()
		rp.Partition, rp.Offset = partition, offset
		rt.Partitions = append(rt.Partitions, rp)
		req.Topics = append(req.Topics, rt)
		return h.roundTrip(req).(*kmsg.DeleteRecordsResponse).Topics[0].Partitions[0]
	}
	for _, c := range []struct {
		name      string
		topic     string
		partition int32
		offset    int64
		low       int64
		kind      errcode.Kind
	}{
		{"to_2", "t", 0, 2, 2, errcode.OK},
		{"lower_changes_nothing", "t", 0, 1, 2, errcode.OK},
		{"beyond", "t", 0, 5, -1, errcode.OffsetOutOfRange},
		{"negative", "t", 0, -2, -1, errcode.OffsetOutOfRange},
		{"high_watermark", "t", 0, -1, 4, errcode.OK},
		{"empty", "t", 1, -1, 0, errcode.OK},
		{"no_partition", "t", 2, 0, -1, errcode.UnknownShard},
		{"no_topic", "none", 0, 0, -1, errcode.UnknownShard},
		{"compacted", "compacted", 0, 0, -1, errcode.PolicyViolation},
	} {
		p := send(c.topic, c.partition, c.offset)
		wantCode(t, c.name, p.ErrorCode, c.kind)
		if p.LowWatermark != c.low || p.Partition != c.partition {
			t.Errorf("%s: low watermark %d, want %d", c.name, p.LowWatermark, c.low)
		}
	}
}
