package kafkacmd

import (
	"bufio"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
)

// newTestConsumer returns a "consume --exit" consumer of the offsets [at, end) in a fake partition that holds two
// records.
func newTestConsumer(t *testing.T, at, end int64) *consumer {
	t.Helper()
	fake, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "orders"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(fake.Close)
	a := &app{
		&cli.App{
			Proc: cli.Process{Out: io.Discard, Err: io.Discard}, Settings: cli.Settings{
				Brokers: fake.ListenAddrs()[0], Timeout: 5 * time.Second,
			},
		},
	}
	r := &consumer{
		app: a, topic: "orders", monitor: recordio.NewConnMonitor(a.App),
		flags: &recordio.Printer{
			Exit: true, Out: bufio.NewWriter(io.Discard),
			Format: func(dst []byte, _ *recordio.Record) []byte { return dst },
		},
		ends: map[int32]int64{0: end}, next: map[int32]int64{0: at}, leaders: map[int32]int32{},
	}
	seed, err := a.connect(t.Context(), kgo.DefaultProduceTopic("orders"))
	if err != nil {
		t.Fatal(err)
	}
	defer seed.Close()
	if err := seed.ProduceSync(t.Context(), kgo.StringRecord("a"), kgo.StringRecord("b")).FirstErr(); err != nil {
		t.Fatal(err)
	}
	r.client, err = a.connect(t.Context(), kgo.FetchMaxWait(recordio.PollInterval(r.app.Timeout)),
		kgo.WithHooks(r.monitor),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"orders": {0: kgo.NewOffset().At(at)}}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.client.Close)
	details, err := lookupTopics(t.Context(), r.client, []string{"orders"})
	if err != nil {
		t.Fatal(err)
	}
	r.leaders[0] = details["orders"].Partitions[0].Leader
	return r
}

func TestConsumerStopsAtCompactedTail(t *testing.T) {
	r := newTestConsumer(t, 2, 2)
	r.next[0] = 1 // as if the record at 1 had been compacted away
	if err := r.Run(t.Context()); err != nil || r.flags.Read != 0 || len(r.ends) != 0 {
		t.Errorf("got %v, %d records, unfinished %v", err, r.flags.Read, r.ends)
	}
}

func TestConsumerReportsTruncation(t *testing.T) {
	err := newTestConsumer(t, 0, 5).Run(t.Context())
	if err == nil || !strings.Contains(err.Error(), "truncated to offset 2 from 5") ||
		cli.ExitStatusOf(err) != cli.ExitFailure {
		t.Errorf("got %v, want a data loss error", err)
	}
}

// The former leader keeps responding to fetches for other partitions, which must not count as the end of this one.
func TestConsumerDoesNotStopEarlyAfterALeaderChange(t *testing.T) {
	r := newTestConsumer(t, 0, 2)
	r.client.PollFetches(t.Context()) // load the metadata, but leave the records unread
	for range 2 {
		r.monitor.OnBrokerRead(kgo.BrokerMetadata{NodeID: r.leaders[0]}, 1, 0, 0, 0, nil)
		r.monitor.OnBrokerRead(kgo.BrokerMetadata{NodeID: 7}, 1, 0, 0, 0, nil)
	}
	r.leaders[0], r.lastRecordTime, r.app.Timeout = 7, time.Now(), time.Minute
	if err := r.checkIdle(t.Context()); err != nil || r.done() {
		t.Errorf("with unread records: done %v, error %v", r.done(), err)
	}
	r.next[0] = 2
	if err := r.Run(t.Context()); err != nil || !r.done() {
		t.Errorf("at the end: done %v, error %v", r.done(), err)
	}
}
