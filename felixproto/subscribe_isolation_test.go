package felixproto

import (
	"encoding/binary"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/felixproto/internal/delivery"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

// One of 50 subscribers stalls. The others must receive every record, and the metrics must match the stalled
// subscriber's losses.
func TestStalledSubscriberDoesNotAffectOthers(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, durable := range []bool{true, false} {
		memnet.Run(t, durabilityName(durable), func(t *testing.T) {
			newFanoutFixture(t, durable).p99WithStalledSubscriber(durable, 0)
		})
	}
}

// BenchmarkIsolation reports the p99 delivery latency of healthy subscribers with and without a stalled subscriber.
// The ratio should stay below 1.5. Run it on an idle machine:
//
//	go test -run xxx -bench Isolation -benchtime 5x ./felixproto
func BenchmarkIsolation(b *testing.B) {
	const interval = 5 * time.Millisecond
	for _, durable := range []bool{true, false} {
		b.Run(durabilityName(durable), func(b *testing.B) {
			c := newFanoutFixture(b, durable)
			var alone, beside []time.Duration
			for b.Loop() {
				alone = append(alone, c.p99(interval))
				beside = append(beside, c.p99WithStalledSubscriber(durable, interval))
			}
			slices.Sort(alone)
			slices.Sort(beside)
			without, with := alone[len(alone)/2].Seconds(), beside[len(beside)/2].Seconds()
			b.ReportMetric(1e3*without, "p99-ms")
			b.ReportMetric(1e3*with, "p99-ms-beside")
			b.ReportMetric(with/without, "ratio")
			b.ReportMetric(0, "ns/op")
		})
	}
}

func durabilityName(durable bool) string {
	if durable {
		return "durable"
	}
	return "ephemeral"
}

const (
	healthySubscribers = 49
	subscribersPerConn = 7
	// stalledQueueCapacity is used only by the stalled subscriber, so it also identifies that subscription.
	stalledQueueCapacity = 8
)

// fanoutFixture is a stream with one publisher and many subscribers that measure delivery latency.
type fanoutFixture struct {
	*testServer
	publisher *testStream
	startTime time.Time
	published int
	latencies chan time.Duration // from scheduled send time to receipt, per event and subscriber
}

func newFanoutFixture(t testing.TB, durable bool) *fanoutFixture {
	t.Helper()
	c := &fanoutFixture{
		testServer: newTestServer(t, testOptions{}), startTime: time.Now(), latencies: make(chan time.Duration, 1<<10),
	}
	c.createStream("demo", 1, durable)
	c.publisher = c.connect().open("admin")
	var readers sync.WaitGroup
	t.Cleanup(readers.Wait)
	for range healthySubscribers / subscribersPerConn {
		conn := c.connect()
		t.Cleanup(func() { _ = conn.q.CloseWithError(0, "") })
		for range subscribersPerConn {
			_, events := conn.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
			readers.Go(func() {
				for {
					b, _, err := events.batch()
					if err != nil || b == nil {
						return // if the test is still running, publish reports the missing samples
					}
					for ev := range b.All() {
						select {
						case c.latencies <- time.Since(c.startTime) - time.Duration(binary.BigEndian.Uint64(ev.Payload)):
						case <-conn.q.Context().Done():
							return
						}
					}
				}
			})
		}
	}
	return c
}

// publish sends n records, one per interval, and returns the latency of every delivery.
func (c *fanoutFixture) publish(n int, interval time.Duration) []time.Duration {
	c.t.Helper()
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		payload := make([]byte, 1<<10)
		start := time.Since(c.startTime)
		for i := range n {
			due := start + time.Duration(i)*interval
			time.Sleep(due - time.Since(c.startTime))
			binary.BigEndian.PutUint64(payload, uint64(due))
			c.publisher.publish(uint64(i), "demo", string(payload))
		}
	}()
	took := make([]time.Duration, 0, n*healthySubscribers)
	timeout := time.After(time.Minute)
	for range n * healthySubscribers {
		select {
		case d := <-c.latencies:
			took = append(took, d)
		case <-timeout:
			c.t.Fatalf("got %d deliveries, want %d records for each of %d subscribers", len(took), n, healthySubscribers)
		}
	}
	<-sent
	for range n {
		if a := c.publisher.ack(); a.Failed {
			c.t.Fatalf("publish: %+v", a)
		}
	}
	c.published += n
	return took
}

func (c *fanoutFixture) p99(interval time.Duration) time.Duration {
	c.t.Helper()
	took := c.publish(400, interval)
	slices.Sort(took)
	return took[len(took)*99/100]
}

// p99WithStalledSubscriber measures p99 latency while an extra subscriber is stalled. It then compares the events
// that this subscriber receives with the metrics.
func (c *fanoutFixture) p99WithStalledSubscriber(durable bool, interval time.Duration) time.Duration {
	t := c.t
	t.Helper()
	enqueued, dropped := c.counts()
	startTime := c.published
	conn := c.connectWithSmallWindows()
	_, events := conn.subscribe("admin", &wire.Subscribe{
		StreamScope: scope("demo"), QueueCapacity: wire.Some(uint32(stalledQueueCapacity)),
	})
	for !c.stalledQueueOverflowed() {
		c.publish(8, 0)
	}
	p99 := c.p99(interval)

	// The stalled subscriber's enqueued and dropped records according to the metrics.
	var given, missed int
	testutil.Eventually(t, "records are dropped", func() bool {
		e, d := c.counts()
		given, missed = e-enqueued-(c.published-startTime)*healthySubscribers, d-dropped
		return missed > 0 && (durable || given+missed == c.published-startTime)
	})
	got := 0
	for durable || got < given {
		b, m, err := events.batch()
		must(t, err)
		if m != nil {
			lag, ok := m.(*wire.SubscriptionLagged)
			if !durable || !ok || lag.ResumeFrom != uint64(startTime+got) {
				t.Errorf("after %d events from offset %d: unexpected %T %+v", got, startTime, m, m)
			}
			break
		}
		got += b.Count()
	}
	if got != given || got+missed > c.published-startTime {
		t.Errorf("of %d records the stalled subscriber got %d; metrics report %d enqueued and %d dropped",
			c.published-startTime, got, given, missed)
	}
	must(t, conn.q.CloseWithError(0, ""))
	testutil.Eventually(t, "the stalled subscription closes", func() bool { return !c.stalledQueueOverflowed() })
	return p99
}

// counts returns the enqueued and dropped record counters.
func (c *fanoutFixture) counts() (enqueued, dropped int) {
	c.t.Helper()
	return int(metricValue(c.t, c.testServer, "felix_sub_queue_enqueued_total")),
		int(metricValue(c.t, c.testServer, "felix_sub_queue_dropped_total"))
}

// stalledQueueOverflowed reports whether the stalled subscriber exists and has exceeded its queue capacity.
func (c *fanoutFixture) stalledQueueOverflowed() bool {
	for _, conn := range c.server.connList() {
		for _, sub := range conn.subscriptionList() {
			status := sub.Status()
			if sub.Capacity == stalledQueueCapacity && (status.State == delivery.CatchingUp || status.Dropped > 0) {
				return true
			}
		}
	}
	return false
}
