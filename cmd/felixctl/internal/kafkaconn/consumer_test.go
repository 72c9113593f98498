package kafkaconn

import (
	"bufio"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/internal/network/memnet"
)

// newTestConsumer returns a "consume --exit" consumer of the offsets [at, end) in a fake partition that holds two
// records.
func newTestConsumer(t *testing.T, at, end int64) *consumer {
	t.Helper()
	fake, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "orders"),
		kfake.ListenFn(func(protocol, addr string) (net.Listener, error) {
			return memnet.Of(t).Listen(t.Context(), protocol, addr)
		}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(fake.Close)
	a := &cli.App{
		Proc: cli.Process{Out: io.Discard, Err: io.Discard}, Settings: cli.Settings{
			Brokers: fake.ListenAddrs()[0], Timeout: 5 * time.Second,
		},
	}
	r := &consumer{
		app: a, topic: "orders", monitor: recordio.NewConnMonitor(a),
		flags: &recordio.Printer{
			Exit: true, Out: bufio.NewWriter(io.Discard),
			Format: func(dst []byte, _ *recordio.Record) []byte { return dst },
		},
		ends: map[int32]int64{0: end}, next: map[int32]int64{0: at}, awaited: map[int32]bool{},
	}
	seed, err := Connect(memnet.Context(t), a, kgo.DefaultProduceTopic("orders"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(seed.Close)
	if err := seed.ProduceSync(t.Context(), kgo.StringRecord("a"), kgo.StringRecord("b")).FirstErr(); err != nil {
		t.Fatal(err)
	}
	r.client, err = Connect(memnet.Context(t), a, kgo.FetchMaxWait(recordio.PollInterval(r.app.Timeout)),
		kgo.WithHooks(r.monitor),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"orders": {0: kgo.NewOffset().At(at)}}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.client.Close)
	details, err := LookupTopics(t.Context(), r.client, []string{"orders"})
	if err != nil {
		t.Fatal(err)
	}
	r.lookups, r.detail = seed, details["orders"]
	return r
}

func TestConsumerDoesNotTakeEmptyFetchesForTheEnd(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		r := newTestConsumer(t, 2, 2)
		r.next[0] = 1 // the client gets only empty responses, although this record is unread
		err := r.Run(memnet.Context(t))
		if cli.ExitStatusOf(err) != cli.ExitUnreachable || !strings.Contains(err.Error(), "partition 0 at offset 1 of 2") {
			t.Errorf("got %v, want a timeout", err)
		}
	})
}

func TestConsumerFinishesAPartitionThatAnotherMemberHasRead(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		r := newTestConsumer(t, 2, 2)
		r.next[0] = 0
		r.member.resumed.Store(int32(0), int64(2))
		if err := r.Run(memnet.Context(t)); err != nil {
			t.Error(err)
		}
	})
}

func TestConsumerReportsTruncation(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		err := newTestConsumer(t, 0, 5).Run(memnet.Context(t))
		if err == nil || !strings.Contains(err.Error(), "truncated to offset 2 from 5") ||
			cli.ExitStatusOf(err) != cli.ExitFailure {
			t.Errorf("got %v, want a data loss error", err)
		}
	})
}
