package felixproto

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// churnTime is the default duration of TestChurn. The FELIX_CHURN environment variable overrides it.
const churnTime = 3 * time.Second

// churnWorkload runs clients that concurrently publish, subscribe, stall and disconnect.
type churnWorkload struct {
	*testServer
	ctx  context.Context //nolint:containedctx // scoped to one test
	read atomic.Int64    // number of events verified

	mu     sync.Mutex
	random *rand.Rand
}

func (c *churnWorkload) intN(n int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.random.IntN(n)
}

// TestChurn checks that misbehaving clients cause no gaps, duplicates or missing acks for other clients, and leak no
// server resources.
func TestChurn(t *testing.T) {
	testutil.SlowWithRace(t)
	took := churnTime
	if testing.Short() {
		took /= 2
	}
	if s := os.Getenv("FELIX_CHURN"); s != "" {
		var err error
		took, err = time.ParseDuration(s)
		must(t, err)
	}
	r := newTestServer(t, testOptions{server: func(o *Options) {
		o.memoryBytes, o.MaxFrame, o.QueueCapacity, o.EnqueueTimeout = 16<<20, 2<<20, 32, 10*time.Second
		o.MaxConnectionsPerAddress = 0
		o.frameStallWindow = 100 * time.Millisecond
	}, broker: func(o *broker.Options) {
		o.PublishQueueDepth = 1 << 20 // in-memory publishes are acknowledged once queued, so they can outrun the writer
	}})
	r.createStream("durable", 1, true)
	r.createStream("memory", 1, false)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	c := &churnWorkload{testServer: r, ctx: ctx, random: rand.New(rand.NewPCG(testutil.SimSeeds(t, 1, 1)[0], 0))}
	var all sync.WaitGroup
	for i := range 3 {
		all.Go(func() { c.publish("durable", i) })
		all.Go(func() { c.publish("memory", i) })
		all.Go(func() { c.subscribeLoop("durable", true) })
		all.Go(func() { c.subscribeLoop("durable", false) })
		all.Go(func() { c.subscribeLoop("memory", false) })
		all.Go(c.abandonStreams)
	}
	all.Go(c.recreateStreamLoop)
	sleepContext(ctx, took)
	for start := time.Now(); c.read.Load() == 0 && time.Since(start) < time.Minute; { // allow for a slow machine
		sleepContext(ctx, 10*time.Millisecond)
	}
	cancel()
	all.Wait()
	if c.read.Load() == 0 {
		t.Error("nothing was read")
	}
	s := r.server
	testutil.Eventually(t, "connections and hubs are released", func() bool {
		return s.connLimiter.Open() == 0 && len(s.connList()) == 0 && s.delivery.Stats().Hubs == 0
	})
	for _, name := range []string{
		"felix_quic_connections", "felix_sub_connection_subscribers", "felix_sub_queue_bytes",
		"felix_quic_window_bytes", "felix_quic_reading_bytes",
	} {
		testutil.Eventually(t, name+" is zero", func() bool { return metricValue(t, r, name) == 0 })
	}
	testutil.Eventually(t, "all memory is released", func() bool {
		return s.connMemory.Used() == 0 && s.delivery.Stats().ReplayBytes == 0 && s.states.UsedBytes() == 0
	})
	t.Logf("%d events", c.read.Load())
}

// publish sends pipelined records tagged with a publisher ID and sequence number, and checks that the acks arrive in
// order.
func (c *churnWorkload) publish(stream string, publisher int) {
	const pipelineDepth = 16
	conn, err := c.dial()
	if err != nil {
		c.t.Error(err)
		return
	}
	defer func() { _ = conn.q.CloseWithError(0, "") }()
	s := conn.open("admin")
	last, largest := int64(-1), 20_000
	if stream == "memory" {
		largest = 2000 // a larger record could be overwritten while it is partly delivered
	}
	for n := 0; c.ctx.Err() == nil; n += pipelineDepth {
		for i := range pipelineDepth {
			s.publish(uint64(n+i), stream, paddedPayload(0, 0)+fmt.Sprintf(" %d %d ", publisher,
				n+i)+strings.Repeat("x", c.intN(1+c.intN(largest))))
		}
		for i := range pipelineDepth {
			a := s.ack()
			if a.Failed || a.RequestID != uint64(n+i) || a.Offset.Set && int64(a.Offset.Value) <= last {
				c.t.Errorf("ack %d of publisher %d: %+v, previous offset %d", n+i, publisher, a, last)
				return
			}
			if a.Offset.Set {
				last = int64(a.Offset.Value)
			}
		}
	}
}

// subscribeLoop repeatedly connects, opens a few subscriptions, reads from them and disconnects.
func (c *churnWorkload) subscribeLoop(stream string, notifyLag bool) {
	for c.ctx.Err() == nil {
		conn, err := c.dial()
		if err != nil {
			c.t.Error(err)
			return
		}
		var (
			subs    sync.WaitGroup
			readers []func()
		)
		for range 1 + c.intN(4) {
			resp, e := c.subscribe(conn, stream, notifyLag)
			readers = append(readers, func() { c.verifyEvents(conn, resp, e, notifyLag) })
		}
		for _, read := range readers { // start only now, because a reader may close the connection
			subs.Go(read)
		}
		subs.Wait()
		_ = conn.q.CloseWithError(0, "")
	}
}

func (c *churnWorkload) subscribe(conn *testConn, stream string, notifyLag bool) (*wire.Subscribed, *eventReader) {
	features := defaultFeatures
	if !notifyLag {
		features &^= wire.FeatureSubscriptionLagged
	}
	s := conn.openAs("t1", "admin", defaultFlags, features)
	m := &wire.Subscribe{StreamScope: scope(stream)}
	if c.intN(2) == 0 {
		m.Start.Kind = wire.StartEarliest
	}
	s.send(m)
	_ = s.q.Close()
	resp := expect[*wire.Subscribed](s)
	return resp, conn.eventStream(resp.SubscriptionID)
}

// verifyEvents checks the order of a random number of events. It then randomly cancels the stream, disconnects or
// just stops reading.
func (c *churnWorkload) verifyEvents(conn *testConn, resp *wire.Subscribed, e *eventReader, notifyLag bool) {
	next := int64(-1)
	if resp.StartOffset.Set {
		next = int64(resp.StartOffset.Value)
	}
	seen := map[string]int{}
	for range c.intN(300) {
		if c.ctx.Err() != nil {
			break
		}
		b, last, err := e.batch()
		if err != nil {
			if gone := (*transport.CloseError)(nil); !errors.As(err, &gone) {
				c.t.Errorf("a subscription ended: %v", err)
			}
			return
		}
		if lag, ok := last.(*wire.SubscriptionLagged); ok {
			if !notifyLag || int64(lag.ResumeFrom) != next {
				c.t.Errorf("unexpected lag notice %+v at offset %d", lag, next)
			}
			// Another reader may have closed the connection.
			if _, _, err := e.batch(); !errors.Is(err, io.EOF) && !errors.As(err, new(*transport.CloseError)) {
				c.t.Errorf("read after the lag notice: %v, want EOF", err)
			}
			return
		}
		for ev := range b.All() {
			if resp.StartOffset.Set {
				if o := int64(ev.Offset); o < next || notifyLag && o != next {
					c.t.Errorf("event %d, want %d", o, next)
					return
				}
				next = int64(ev.Offset) + 1
			}
			publisher := strings.Fields(string(ev.Payload))
			n, err := strconv.Atoi(publisher[2])
			if before, ok := seen[publisher[1]]; err != nil || ok && (n <= before || notifyLag && n != before+1) {
				c.t.Errorf("record %d of publisher %s follows record %d: %v", n, publisher[1], before, err)
				return
			}
			seen[publisher[1]] = n
			c.read.Add(1)
		}
		if c.intN(100) == 0 {
			sleepContext(c.ctx, time.Duration(c.intN(400))*time.Millisecond)
		}
	}
	switch c.intN(3) {
	case 0:
		e.q.CancelRead(0)
	case 1:
		_ = conn.q.CloseWithError(1, "gone")
	}
}

func sleepContext(ctx context.Context, d time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	<-ctx.Done()
}

// abandonStreams repeatedly starts random requests and abandons their streams.
func (c *churnWorkload) abandonStreams() {
	for c.ctx.Err() == nil {
		conn, err := c.dial()
		if err != nil {
			c.t.Error(err)
			return
		}
		for range 20 {
			s := conn.open("admin")
			at := scope("durable")
			switch c.intN(6) {
			case 0: // an incomplete large frame
				_ = s.q.SetWriteDeadline(time.Now().Add(20 * time.Millisecond))
				_, _ = s.q.Write(wire.AppendHeader(nil, wire.Header{Flags: wire.FlagPublishBatch, Length: 2 << 20}))
				_, _ = s.q.Write(make([]byte, c.intN(1<<20)))
			case 1:
				s.send(&wire.StreamRead{StreamScope: at, RequestID: 1})
			case 2:
				s.send(&wire.Subscribe{StreamScope: at, Start: wire.Start{Kind: wire.StartEarliest}})
			case 3:
				s.send(&wire.StateGet{StreamScope: at, EntityKey: []byte("e"), Key: "k", RequestID: 1})
			case 4:
				for i := range 50 {
					s.publish(uint64(i), "other", "x")
				}
			}
			switch c.intN(4) {
			case 0:
				s.q.CancelRead(0)
			case 1:
				s.q.CancelWrite(0)
			case 2:
				_ = s.q.Close()
			}
		}
		sleepContext(c.ctx, time.Duration(c.intN(100))*time.Millisecond)
		_ = conn.q.CloseWithError(0, "")
	}
}

// recreateStreamLoop repeatedly creates and deletes a stream that other clients are using.
func (c *churnWorkload) recreateStreamLoop() {
	conn, err := c.dial()
	if err != nil {
		c.t.Error(err)
		return
	}
	defer func() { _ = conn.q.CloseWithError(0, "") }()
	for c.ctx.Err() == nil {
		topic := c.createStream("other", 1, c.intN(2) == 0, func(*metadata.Topic) {})
		_, e := conn.subscribe("admin", &wire.Subscribe{StreamScope: scope("other")})
		s := conn.open("admin")
		for i := range 20 {
			s.publish(uint64(i), "other", "y")
		}
		c.deleteStream(topic)
		for range 20 {
			s.ack()
		}
		for err = nil; err == nil; {
			_, _, err = e.batch()
		}
		if errors.Is(err, io.EOF) || errors.Is(err, os.ErrDeadlineExceeded) {
			c.t.Errorf("the subscription of a deleted stream ended with %v", err)
		}
	}
}
