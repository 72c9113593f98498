package server_test

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/server/servertest"
)

func TestBatchMayExpandToTheTopicLimitAndStaysReadable(t *testing.T) {
	check := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	s := servertest.Start(t, servertest.WithSetting("max_batch_decoded_bytes", "1MiB"),
		servertest.WithSetting("kafka.max_request_bytes", "4MiB"))
	stream, ctx, now := s.CreateStream("large", 1), t.Context(), time.Now().UnixMilli()
	kafka, err := kgo.NewClient(kgo.SeedBrokers(s.Addrs().Kafka))
	check(err)
	defer kafka.Close()
	admin := kadm.NewClient(kafka)
	topics, err := admin.ListTopics(ctx, "large")
	check(err)
	for _, step := range []struct {
		topicLimit string
		size       int
		rejection  string
	}{
		{"3000000", 2e6, ""},
		{"3000000", 3e6, "3000000 bytes: raise the topic's max.message.bytes"},
		{"2000000000", 5e6, "kafka.max_request_bytes"},
		{"100000", 2e6, "1048576 bytes"},
	} {
		change := []kadm.AlterConfig{{Name: "max.message.bytes", Value: &step.topicLimit}}
		_, err := admin.AlterTopicConfigs(ctx, change, "large")
		check(err)
		b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{Codec: recordbatch.CodecGzip})
		b.Append(now, nil, make([]byte, step.size))
		b.Append(now+1, nil, []byte("last"))
		batch, err := b.Build()
		check(err)
		req := kmsg.ProduceRequest{Acks: -1, Topics: []kmsg.ProduceRequestTopic{{
			Topic: "large", TopicID: topics["large"].ID, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}},
		}}}
		resp, err := req.RequestWith(ctx, kafka)
		check(err)
		if p := resp.Topics[0].Partitions[0]; step.rejection == "" {
			check(kerr.ErrorForCode(p.ErrorCode))
		} else if p.ErrorCode != kerr.MessageTooLarge.Code || !strings.Contains(*p.ErrorMessage, step.rejection) {
			t.Errorf("%+v: got %+v", step, p)
		}
	}

	offsets, err := admin.ListOffsetsAfterMilli(ctx, now+1, "large")
	check(err)
	if got := offsets["large"][0]; got.Offset != 1 {
		t.Errorf("time lookup: got %+v, want offset 1", got)
	}
	native, err := client.Connect(ctx, s.ClientConfig())
	check(err)
	defer func() { _ = native.Close() }()
	page, err := native.Read(ctx, stream, 0, client.ReadOptions{})
	check(err)
	if len(page.Records) == 0 || len(page.Records[0].Value) != 2e6 {
		t.Errorf("the native read returned %d records without the large one", len(page.Records))
	}
}
