package server

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/felixlog/felix/log/recordbatch"
)

func TestSecondBatchCannotOvertakeRejectedFirstBatch(t *testing.T) {
	n := startTestNode(t, t.TempDir())
	c := newKafkaClient(t, n.Addrs().Kafka, kgo.MaxVersions(kversion.V3_0_0()), kgo.ConnIdleTimeout(10*testTimeout))
	for topic, size := range map[string]int{"small": 1, "large": 200 << 10} {
		send := func(producer int64, sequence int32, want int16) {
			t.Helper()
			b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{
				Producer: &recordbatch.Producer{ID: producer, BaseSequence: sequence},
			})
			b.Append(time.Now().UnixMilli(), nil, make([]byte, size))
			batch, err := b.Build()
			if err != nil {
				t.Fatal(err)
			}
			req := kmsg.ProduceRequest{Acks: -1, Topics: []kmsg.ProduceRequestTopic{
				{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}},
			}}
			resp, err := req.RequestWith(t.Context(), c.SeedBrokers()[0])
			if err != nil {
				t.Fatal(err)
			}
			if got := resp.Topics[0].Partitions[0].ErrorCode; got != want {
				t.Errorf("%s: producer %d, sequence %d: error %d, want %d", topic, producer, sequence, got, want)
			}
		}
		send(700, 0, kerr.UnknownTopicOrPartition.Code)
		produce(t, newKafkaClient(t, n.Addrs().Kafka), topic, 1) // creates the topic
		send(700, 1, kerr.OutOfOrderSequenceNumber.Code)
		send(701, 5, 0) // other unknown producers may start at any sequence
		send(700, 0, 0)
		send(700, 1, 0)
	}
}
