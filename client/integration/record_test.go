package integration

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
)

var wholeRecords = []client.Record{
	{},
	{Key: []byte{}, Value: []byte{}},
	{Key: []byte("\xff\x00")},
	{Key: []byte("k"), Value: []byte("v"), Headers: []client.Header{
		{Key: "null"},
		{Key: "empty", Value: []byte{}},
		{Key: "", Value: []byte("unnamed")},
		{Key: "repeated", Value: []byte("2")},
		{Key: "repeated", Value: []byte("1")},
	}},
	{Headers: []client.Header{{Key: "other", Value: []byte("\xfe")}}},
}

func (s *testServer) dialKafka(topic string, opts ...kgo.Opt) *kgo.Client {
	kafka, err := kgo.NewClient(append(opts, kgo.SeedBrokers(s.Addrs().Kafka), kgo.DefaultProduceTopic(topic))...)
	must(s.t, err)
	s.t.Cleanup(kafka.Close)
	return kafka
}

func TestRecordsAreIdenticalForEveryWriterAndReader(t *testing.T) {
	s, ctx := startServer(t), testContext(t)
	c, stream := s.connect(), s.CreateStream("whole", 1)
	kafka := s.dialKafka("whole", kgo.ConsumeTopics("whole"))
	live, err := c.Subscribe(ctx, stream, client.SubscribeOptions{})
	must(t, err)
	timed, err := c.Subscribe(ctx, stream, client.SubscribeOptions{Timestamps: true})
	must(t, err)
	p, err := c.NewPublisher(stream, client.PublisherOptions{})
	must(t, err)
	var batch []*kgo.Record
	for _, r := range wholeRecords {
		must(t, p.PublishAsync(ctx, r, nil))
		k := &kgo.Record{Key: r.Key, Value: r.Value}
		for _, h := range r.Headers {
			k.Headers = append(k.Headers, kgo.RecordHeader(h))
		}
		batch = append(batch, k)
	}
	must(t, p.Close(ctx))
	must(t, kafka.ProduceSync(ctx, batch...).FirstErr())

	want, got := slices.Repeat(wholeRecords, 2), map[string][]client.Record{"range": nil, "queue": nil}
	add := func(reader string, key, value []byte, headers []client.Header) {
		got[reader] = append(got[reader], client.Record{Key: key, Value: value, Headers: headers})
	}
	replay, err := c.Subscribe(ctx, stream, client.SubscribeOptions{Start: client.Earliest()})
	must(t, err)
	for name, sub := range map[string]*client.Subscription{"live": live, "timed": timed, "replay": replay} {
		for range want {
			e, err := sub.Next(ctx)
			must(t, err)
			add(name, e.Key, e.Value, e.Headers)
		}
	}
	for r, err := range c.Records(ctx, stream, 0, client.ReadOptions{MaxRecords: 4}) {
		must(t, err)
		add("range", r.Key, r.Value, r.Headers)
	}
	jobs, err := c.Queue(stream, "g").Poll(ctx, 0, client.PollOptions{MaxJobs: 100})
	must(t, err)
	for _, j := range jobs {
		add("queue", j.Key, j.Value, j.Headers)
	}
	for len(got["kafka"]) < len(want) {
		for _, r := range kafka.PollFetches(ctx).Records() {
			var headers []client.Header
			for _, h := range r.Headers {
				headers = append(headers, client.Header(h))
			}
			add("kafka", r.Key, r.Value, headers)
		}
		must(t, ctx.Err())
	}
	for reader, records := range got {
		if !reflect.DeepEqual(records, want) {
			t.Errorf("%s: got %#v", reader, records)
		}
	}
}

func TestEveryReaderReportsAnOversizedRecordAndContinues(t *testing.T) {
	s, ctx := startServer(t), testContext(t)
	c, stream := s.connect(), client.Stream{Name: "large"}
	kafka := s.dialKafka("large", kgo.ProducerBatchMaxBytes(20e6), kgo.ProducerBatchCompression(kgo.NoCompression()))
	_, err := kadm.NewClient(kafka).CreateTopic(ctx, 1, 1, map[string]*string{"max.message.bytes": new("20000000")}, "large")
	must(t, err)
	live, err := c.Subscribe(ctx, stream, client.SubscribeOptions{})
	must(t, err)
	large := make([]byte, 17e6)
	must(t, kafka.ProduceSync(ctx, kgo.StringRecord("a"), kgo.SliceRecord(large[:13e6]), kgo.StringRecord("c"),
		&kgo.Record{Headers: []kgo.RecordHeader{{Value: large}}}).FirstErr())
	describe := func(value []byte, err error) string {
		if e, ok := errors.AsType[*client.RecordTooLargeError](err); ok {
			return fmt.Sprint(e.Offset)
		}
		must(t, err)
		return string(value)
	}
	const want = "a1c3"
	replay, err := c.Subscribe(ctx, stream, client.SubscribeOptions{Start: client.Earliest()})
	must(t, err)
	for _, sub := range []*client.Subscription{live, replay} {
		for i := range want {
			e, err := sub.Next(ctx)
			if got := describe(e.Value, err); got != want[i:i+1] || sub.Positions()[0] != int64(i+1) {
				t.Errorf("event %d: got %q, then position %v", i, got, sub.Positions())
			}
		}
	}
	got := ""
	for r, err := range c.Records(ctx, stream, 0, client.ReadOptions{}) {
		got += describe(r.Value, err)
	}
	if got != want {
		t.Errorf("a range read got %q", got)
	}
	q := c.Queue(stream, "g")
	jobs, err := q.Poll(ctx, 0, client.PollOptions{MaxJobs: 10})
	must(t, err)
	dead, err := q.DeadLetters(ctx, 0)
	if len(jobs) != 2 || len(dead) != 2 || dead[0].Offset != 1 || dead[1].Offset != 3 {
		t.Errorf("got %d jobs and the dead letters %v, %v", len(jobs), dead, err)
	}
}

func TestRecordAboveALimitIsNotEnqueued(t *testing.T) {
	p, err := startServer(t).connect().NewPublisher(testStream, client.PublisherOptions{})
	must(t, err)
	large := make([]byte, 12_000_001)
	for i, r := range []client.Record{
		{Key: large[:1<<16]},
		{Value: large},
		{Headers: make([]client.Header, 1025)},
		{Headers: []client.Header{{Key: "h", Value: large[:1<<20]}}},
	} {
		if err := p.PublishAsync(t.Context(), r, nil); !errors.Is(err, client.ErrTooLarge) {
			t.Errorf("record %d: got %v", i, err)
		}
	}
}
