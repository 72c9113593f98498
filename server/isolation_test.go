package server

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/replica"
)

// appendInternal appends a batch without the checks of a front end.
func appendInternal(t *testing.T, term *replica.Term, build func() ([]byte, error)) {
	t.Helper()
	batch, err := build()
	h, parseErr := recordbatch.ParseHeader(batch)
	_, appendErr := term.Append(log.AppendInput{Batch: batch, Header: h, Origin: log.OriginCoordinator})
	noError(t, err, parseErr, appendErr)
	term.Commit(true)
}

// startJobs starts a node whose stream "jobs" has the record "first".
func startJobs(t *testing.T) (context.Context, *fixtureNode, *replica.Term) {
	t.Helper()
	n := startFixtureNode(t, t.TempDir())
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	noError(t, n.client.ProduceSync(ctx, &kgo.Record{Topic: "jobs", Value: []byte("first")}).FirstErr())
	term, err := n.broker.Term(n.broker.Image().Topic("default", "default", "jobs").Shard(0))
	noError(t, err)
	return ctx, n, term
}

// consumeJobs returns a function that reads the next committed records through Kafka and compares their values.
func (n *fixtureNode) consumeJobs(ctx context.Context, t *testing.T, from int64) func(want ...string) {
	t.Helper()
	c, err := kgo.NewClient(kgo.SeedBrokers(n.Addrs().Kafka), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"jobs": {0: kgo.NoResetOffset().At(from)}}))
	noError(t, err)
	t.Cleanup(c.Close)
	return func(want ...string) {
		t.Helper()
		var got []string
		for len(got) < len(want) {
			fetches := c.PollFetches(ctx)
			noError(t, fetches.Err())
			fetches.EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
		}
		if !slices.Equal(got, want) {
			t.Fatalf("consumed %q, want %q", got, want)
		}
	}
}

func TestReadersSeeOnlyCommittedTransactions(t *testing.T) {
	ctx, n, term := startJobs(t)
	for id, value := range []string{"aborted", "committed"} {
		b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{
			Transactional: true, Producer: &recordbatch.Producer{ID: int64(1e9 + id)},
		})
		b.Append(time.Now().UnixMilli(), nil, []byte(value))
		appendInternal(t, term, b.Build)
	}
	c, err := client.Connect(ctx, client.Config{
		Addrs: []string{n.Addrs().Native}, CAFile: n.data.path("dev/ca.pem"), Tenant: "default",
		Token: client.TokenFile(n.data.path("dev/token")),
	})
	noError(t, err)
	defer c.Close()
	stream, consume := client.Stream{Name: "jobs"}, n.consumeJobs(ctx, t, 0)
	sub, err := c.Subscribe(ctx, stream, client.SubscribeOptions{Offsets: map[uint32]int64{0: 0}})
	noError(t, err)
	defer sub.Close()
	// next checks that value is the only new record for each kind of reader.
	next := func(value string, from, skipped int64) {
		t.Helper()
		consume(value)
		events, err := sub.NextBatch(ctx)
		if err != nil || len(events) != 1 || string(events[0].Value) != value || events[0].SkippedBefore != skipped {
			t.Errorf("subscription: got %+v, %v", events, err)
		}
		jobs, err := c.Queue(stream, "g").Poll(ctx, 0, client.PollOptions{MaxJobs: 10, Visibility: time.Hour})
		if err != nil || len(jobs) != 1 || string(jobs[0].Value) != value {
			t.Errorf("queue: got %+v, %v", jobs, err)
		}
		if page, err := c.Read(ctx, stream, 0, client.ReadOptions{From: from}); err != nil || len(page.Records) != 1 {
			t.Errorf("range read: got %+v, %v", page, err)
		}
	}
	next("first", 0, 0)
	for id, commit := range []bool{false, true} {
		_, err := term.Append(log.AppendInput{End: &log.EndTransaction{ProducerID: int64(1e9 + id), Commit: commit}})
		noError(t, err)
		term.Commit(true)
	}
	next("committed", 1, 1)
}

func TestConsumerContinuesAfterRetentionDeletesAGenerationStart(t *testing.T) {
	ctx, n, term := startJobs(t)
	appendInternal(t, term, recordbatch.GenerationStart)
	testutil.Eventually(t, "retention empties the log", func() bool {
		noError(t, term.ReadLog(func(l *log.Log, _ func() ids.Offset) error {
			l.Grant(log.Permit{Start: 2})
			_, err := l.Maintain(ctx)
			return err
		}))
		return term.Bounds().Start == 2
	})
	for level := range int8(2) {
		req := kmsg.NewPtrFetchRequest()
		req.IsolationLevel, req.MinBytes, req.MaxWaitMillis = level, 1, 30_000
		part := kmsg.NewFetchRequestTopicPartition()
		part.FetchOffset, part.PartitionMaxBytes = 1, 1<<20
		req.Topics = []kmsg.FetchRequestTopic{{
			Topic: "jobs", TopicID: n.broker.Image().Topic("default", "default", "jobs").ID,
			Partitions: []kmsg.FetchRequestTopicPartition{part},
		}}
		resp, err := req.RequestWith(ctx, n.client.SeedBrokers()[0])
		noError(t, err)
		h, err := recordbatch.ParseHeader(resp.Topics[0].Partitions[0].RecordBatches)
		if err != nil || h.RecordCount != 0 || h.NextOffset() != 2 {
			t.Fatalf("got %+v, %v; want an empty batch that moves the consumer to the end", h, err)
		}
	}
	noError(t, n.client.ProduceSync(ctx, &kgo.Record{Topic: "jobs", Value: []byte("second")}).FirstErr())
	n.consumeJobs(ctx, t, 1)("second")
}
