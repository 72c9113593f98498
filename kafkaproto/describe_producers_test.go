package kafkaproto

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestDescribeProducers(t *testing.T) {
	h := newBrokerHarness(t, nil)
	h.createTopics(2, "t", "n.u")
	h.appendRecords("t", 1, &recordbatch.Producer{ID: 7, Epoch: 2}, 100, 200)
	req := kmsg.NewPtrDescribeProducersRequest()
	rt := kmsg.NewDescribeProducersRequestTopic()
	rt.Topic, rt.Partitions = "t", []int32{0, 1, 2}
	req.Topics = append(req.Topics, rt)
	parts := h.roundTrip(req).(*kmsg.DescribeProducersResponse).Topics[0].Partitions
	if len(parts) != 3 || len(parts[0].ActiveProducers) != 0 || len(parts[1].ActiveProducers) != 1 {
		t.Fatalf("unexpected response %+v", parts)
	}
	p := parts[1].ActiveProducers[0]
	if p.ProducerID != 7 || p.ProducerEpoch != 2 || p.LastSequence != 1 || p.LastTimestamp != 200 ||
		p.CurrentTxnStartOffset != -1 || p.CoordinatorEpoch != -1 {
		t.Errorf("producer %+v", p)
	}
	wantCode(t, "no partition", parts[2].ErrorCode, errcode.UnknownShard)
}
