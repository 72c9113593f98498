package felixproto

import (
	"crypto/tls"
	"encoding/binary"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/felixlog/felix/felixproto/wire"
)

// TestIsolation: with one of 50 subscribers stalled the others get everything. The stalled one is told where to resume if the stream is
// durable, and nothing otherwise; the counters say what it was given and what it missed.
func TestStalledSubscriberDoesNotAffectOthers(t *testing.T) {
	for _, durable := range []bool{true, false} {
		t.Run(durabilityName(durable), func(t *testing.T) { newFanoutFixture(t, durable).p99WithStalledSubscriber(durable, 0) })
	}
}

// BenchmarkIsolation publishes at a fixed rate to 50 subscribers and reports the latency of those that read: beside one that stalls their p99
// may be 1.5 times of what it is without. Run it alone:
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
	healthySubscribers = 49 // and one that stalls
	subscribersPerConn = 7  // subscribers of a connection
	// stalledQueue is the queue's capacity of the one that stalls, and of no other.
	stalledQueueCapacity = 8
)

// crowd is a stream, its publisher and subscribers that read.
type fanoutFixture struct {
	*testServer
	publisher *testStream
	startTime time.Time
	published int
	latencies chan time.Duration // of each event to each reader, from when it was to be sent
}

func newFanoutFixture(t testing.TB, durable bool) *fanoutFixture {
	t.Helper()
	c := &fanoutFixture{testServer: newTestServer(t, testOptions{}), startTime: time.Now(), latencies: make(chan time.Duration, 1<<10)}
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
						return // the test has ended, or misses its samples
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

// publish sends n records at a distance, and returns how long each took to each reader.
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
			c.t.Fatalf("%d events of %d to %d readers came", len(took), n, healthySubscribers)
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

// besideStalled is p99 with one more subscriber, which reads nothing meanwhile, and holds what that one gets against the counters.
func (c *fanoutFixture) p99WithStalledSubscriber(durable bool, interval time.Duration) time.Duration {
	t := c.t
	t.Helper()
	enqueued, dropped := c.counts()
	startTime := c.published
	conn := c.connectWithSmallWindows()
	_, events := conn.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo"), QueueCapacity: wire.Some(uint32(stalledQueueCapacity))})
	for !c.stalledQueueOverflowed() {
		c.publish(8, 0)
	}
	p99 := c.p99(interval)

	// given and missed are what the counters say of the stalled one.
	var given, missed int
	eventually(t, func() bool {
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
				t.Errorf("after %d events from %d on came %T %+v", got, startTime, m, m)
			}
			break
		}
		got += b.Count()
	}
	if got != given || got+missed > c.published-startTime {
		t.Errorf("of %d records the stalled one got %d; the counters say %d given and %d missed", c.published-startTime, got, given, missed)
	}
	must(t, conn.q.CloseWithError(0, ""))
	eventually(t, func() bool { return !c.stalledQueueOverflowed() })
	return p99
}

// counts are the records that were put into queues, and those that were dropped.
func (c *fanoutFixture) counts() (enqueued, dropped int) {
	c.t.Helper()
	return int(metricValue(c.t, c.testServer, "felix_sub_queue_enqueued_total")), int(metricValue(c.t, c.testServer, "felix_sub_queue_dropped_total"))
}

// full reports whether the queue of the one that stalls has no room.
func (c *fanoutFixture) stalledQueueOverflowed() bool {
	for _, conn := range c.server.connList() {
		for _, sub := range conn.subscriptionList() {
			sub.mu.Lock()
			full := sub.capacity == stalledQueueCapacity && (sub.behind || sub.lagged)
			sub.mu.Unlock()
			if full {
				return true
			}
		}
	}
	return false
}

// narrow is a connection that takes little before its subscriber must read.
func (r *testServer) connectWithSmallWindows() *testConn {
	r.t.Helper()
	conf := &tls.Config{RootCAs: r.roots, ServerName: "localhost", NextProtos: []string{Protocol}}
	q, err := quic.DialAddr(r.t.Context(), r.addr.String(), conf, &quic.Config{
		HandshakeIdleTimeout: time.Minute, MaxIdleTimeout: time.Minute, KeepAlivePeriod: time.Second,
		InitialStreamReceiveWindow: 16 << 10, MaxStreamReceiveWindow: 16 << 10,
		InitialConnectionReceiveWindow: 64 << 10, MaxConnectionReceiveWindow: 64 << 10,
	})
	must(r.t, err)
	return &testConn{t: r.t, q: q, events: map[uint64]*eventReader{}}
}
