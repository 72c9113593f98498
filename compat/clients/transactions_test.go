package clients

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/clients/report"
	"github.com/felixlog/felix/internal/testutil"
)

// awaitTransaction waits until the markers of a transactional ID are written.
func awaitTransaction(t *testing.T, id string) {
	adm := kadm.NewClient(dial(t))
	testutil.EventuallyWithin(t, agent.DefaultTimeout, "the transaction completes", func() bool {
		d, err := adm.DescribeTransactions(t.Context(), id)
		return err == nil && strings.HasPrefix(d[id].State, "Complete")
	})
}

func countRecords(t *testing.T, c *driver.Client, topic, isolation string) int {
	return len(call(t, c, agent.Request{
		Op: agent.OpConsume, Topic: topic, Assign: []int32{0, 1}, From: agent.FromBeginning,
		Config: map[string]string{"isolation.level": isolation},
	}).Records)
}

func TestTransactions(t *testing.T) {
	for _, name := range []string{
		"java", "librdkafka 1", "librdkafka 2", "confluent-kafka", "kafka-python", "aiokafka", "sarama", "kafkajs",
	} {
		forClient(t, "transactions", client(t, name), func(t *testing.T, c *driver.Client) {
			topic := newTopic(t, 3, nil)
			call(t, c, agent.Request{Op: agent.OpTransact, Topic: topic, Group: &agent.Group{ID: topic}})
			awaitTransaction(t, topic)
			got := fmt.Sprintf("%d of %d records, offsets %v", countRecords(t, c, topic, "read_committed"),
				countRecords(t, client(t, "java"), topic, "read_uncommitted"), committedOffsets(t, topic, topic, 3))
			if want := "4 of 6 records, offsets [1 -1 3]"; got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		})
	}
}

// franz-go commits offsets in a transaction only as a group member. After the abort, it reads its input again.
func TestTransactionSession(t *testing.T) {
	forClient(t, "transactions", client(t, "franz-go"), func(t *testing.T, c *driver.Client) {
		in, out := newTopic(t, 1, nil), newTopic(t, 2, nil)
		call(t, c, agent.Request{Op: agent.OpProduce, Topic: in, Records: make([]agent.Record, 2)})
		s, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(suite.addr), kgo.TransactionalID(in), kgo.ConsumerGroup(in),
			kgo.ConsumeTopics(in), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(100*time.Millisecond))
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		ctx, cancel := context.WithTimeout(t.Context(), agent.DefaultTimeout)
		defer cancel()
		for _, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort, kgo.TryCommit} {
			err := errors.Join(s.PollRecords(ctx, 1).Err(), s.Begin(), s.ProduceSync(ctx, &kgo.Record{Topic: out}).FirstErr())
			if committed, endErr := s.End(ctx, end); err != nil || endErr != nil || committed != bool(end) {
				t.Fatal(committed, err, endErr)
			}
		}
		awaitTransaction(t, in)
		n, offsets := countRecords(t, client(t, "java"), out, "read_committed"), committedOffsets(t, in, in, 1)
		if n != 2 || offsets[0] != 2 {
			t.Errorf("got %d records and offsets %v, want 2 and [2]", n, offsets)
		}
	})
}

func TestTransactionsTool(t *testing.T) {
	t.Cleanup(func() { suite.results.Record("transactions", report.Tools, !t.Failed()) })
	topic := newTopic(t, 1, nil)
	cl := dial(t, kgo.TransactionalID(topic), kgo.TransactionTimeout(10*time.Minute))
	record := &kgo.Record{Topic: topic}
	if err := errors.Join(cl.BeginTransaction(), cl.ProduceSync(t.Context(), record).FirstErr()); err != nil {
		t.Fatal(err)
	}
	tool := func(args ...string) string {
		return runTool(t, "", "org.apache.kafka.tools.TransactionsCommand", args...)
	}
	wantOutput(t, tool("list"), topic, "Ongoing")
	wantOutput(t, tool("describe", "--transactional-id", topic), "Ongoing", "600000", topic+"-0")
	wantOutput(t, tool("describe-producers", "--topic", topic, "--partition", "0"), fmt.Sprint("\n", record.ProducerID))
	tool("abort", "--topic", topic, "--partition", "0", "--start-offset", fmt.Sprint(record.Offset))
	testutil.Eventually(t, "the last stable offset advances", func() bool {
		offsets, err := kadm.NewClient(cl).ListCommittedOffsets(t.Context(), topic)
		return err == nil && offsets[topic][0].Offset > record.Offset
	})
}
