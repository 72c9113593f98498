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

	"github.com/quic-go/quic-go"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/cluster"
)

// churnTime is for how long TestChurn goes on; FELIX_CHURN has another.
const churnTime = 3 * time.Second

// churn are clients that come and go, stall and break off while others publish.
type churnWorkload struct {
	*testServer
	ctx  context.Context //nolint:containedctx // of one test
	read atomic.Int64    // events that were checked
}

// TestChurn: whatever clients do to theirs, every other stream keeps its order without a gap or a repeat, every publish has its answer, and
// once all are gone the server holds nothing for them.
func TestChurn(t *testing.T) {
	took := churnTime
	if s := os.Getenv("FELIX_CHURN"); s != "" {
		var err error
		took, err = time.ParseDuration(s)
		must(t, err)
	}
	r := newTestServer(t, testOptions{server: func(o *Options) {
		o.MemoryBudget, o.MaxFrame, o.QueueCapacity, o.RoomWait = 16<<20, 2<<20, 32, 10*time.Second
		o.MaxConnectionsPerAddress = -1
	}})
	r.server.frameMemory.interval = 20 * time.Millisecond
	r.createStream("durable", 1, true)
	r.createStream("memory", 1, false)
	ctx, cancel := context.WithTimeout(t.Context(), took)
	defer cancel()
	c := &churnWorkload{testServer: r, ctx: ctx}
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
	all.Wait()
	if c.read.Load() == 0 {
		t.Error("nothing was read")
	}
	s := r.server
	eventually(t, func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.hubs.mu.Lock()
		defer s.hubs.mu.Unlock()
		return s.admitted == 0 && len(s.conns) == 0 && len(s.byAddress) == 0 && len(s.hubs.byShard) == 0
	})
	for _, name := range []string{
		"felix_quic_connections", "felix_sub_connection_subscribers", "felix_sub_queue_bytes", "felix_quic_window_bytes", "felix_quic_reading_bytes",
	} {
		eventually(t, func() bool { return metricValue(t, r, name) == 0 })
	}
	for name, of := range s.delivery.tenants {
		if n := of.used.Load(); n != 0 {
			t.Errorf("%d bytes of queues are counted for %s", n, name)
		}
	}
	t.Logf("%d events", c.read.Load())
}

// publish sends records that say who sent them and where they come in the order, a few at a time, and wants every answer in order.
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
		largest = 2000 // a larger one may be gone when its reader goes on in the middle of it
	}
	for n := 0; c.ctx.Err() == nil; n += pipelineDepth {
		for i := range pipelineDepth {
			s.publish(uint64(n+i), stream, paddedPayload(0, 0)+fmt.Sprintf(" %d %d ", publisher, n+i)+strings.Repeat("x", rand.IntN(1+rand.IntN(largest))))
		}
		for i := range pipelineDepth {
			a := s.ack()
			if a.Failed || a.RequestID != uint64(n+i) || a.Offset.Set && int64(a.Offset.Value) <= last {
				c.t.Errorf("answer to %d of %d: %+v behind %d", n+i, publisher, a, last)
				return
			}
			if a.Offset.Set {
				last = int64(a.Offset.Value)
			}
		}
	}
}

// come subscribes again and again, for a while each, on connections that break off in different ways.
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
		for range 1 + rand.IntN(4) {
			resp, e := c.subscribe(conn, stream, notifyLag)
			readers = append(readers, func() { c.verifyEvents(conn, resp, e, notifyLag) })
		}
		for _, read := range readers { // not before all are open: one may break the connection off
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
	m := &wire.Subscribe{StreamScope: wire.StreamScope{TenantID: "t1", Namespace: "default", Stream: stream}}
	if rand.IntN(2) == 0 {
		m.Start.Kind = wire.StartEarliest
	}
	s.send(m)
	_ = s.q.Close()
	resp := expect[*wire.Subscribed](s)
	return resp, conn.eventStream(resp.SubscriptionID)
}

// follow reads events for a while, and leaves in one way or another.
func (c *churnWorkload) verifyEvents(conn *testConn, resp *wire.Subscribed, e *eventReader, notifyLag bool) {
	next := int64(-1)
	if resp.StartOffset.Set {
		next = int64(resp.StartOffset.Value)
	}
	seen := map[string]int{}
	for range rand.IntN(300) {
		if c.ctx.Err() != nil {
			break
		}
		b, last, err := e.batch()
		if err != nil {
			if gone := (*quic.ApplicationError)(nil); !errors.As(err, &gone) {
				c.t.Errorf("a subscription ended: %v", err)
			}
			return
		}
		if lag, ok := last.(*wire.SubscriptionLagged); ok {
			if !notifyLag || int64(lag.ResumeFrom) != next {
				c.t.Errorf("%+v behind %d", lag, next)
			}
			if _, _, err := e.batch(); !errors.Is(err, io.EOF) {
				c.t.Errorf("after the notice: %v", err)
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
				c.t.Errorf("record %d of %s behind %d: %v", n, publisher[1], before, err)
				return
			}
			seen[publisher[1]] = n
			c.read.Add(1)
		}
		if rand.IntN(100) == 0 {
			sleepContext(c.ctx, time.Duration(rand.IntN(400))*time.Millisecond)
		}
	}
	switch rand.IntN(3) {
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

// abandon leaves streams behind in every state.
func (c *churnWorkload) abandonStreams() {
	for c.ctx.Err() == nil {
		conn, err := c.dial()
		if err != nil {
			c.t.Error(err)
			return
		}
		for range 20 {
			s := conn.open("admin")
			at := wire.StreamScope{TenantID: "t1", Namespace: "default", Stream: "durable"}
			switch rand.IntN(6) {
			case 0: // a large frame, as far as the windows go
				_ = s.q.SetWriteDeadline(time.Now().Add(20 * time.Millisecond))
				_, _ = s.q.Write(wire.AppendHeader(nil, wire.Header{Flags: wire.FlagPublishBatch, Length: 2 << 20}))
				_, _ = s.q.Write(make([]byte, rand.IntN(1<<20)))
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
			switch rand.IntN(4) {
			case 0:
				s.q.CancelRead(0)
			case 1:
				s.q.CancelWrite(0)
			case 2:
				_ = s.q.Close()
			}
		}
		sleepContext(c.ctx, time.Duration(rand.IntN(100))*time.Millisecond)
		_ = conn.q.CloseWithError(0, "")
	}
}

// replace deletes a stream that others use, and makes it anew.
func (c *churnWorkload) recreateStreamLoop() {
	conn, err := c.dial()
	if err != nil {
		c.t.Error(err)
		return
	}
	defer func() { _ = conn.q.CloseWithError(0, "") }()
	for c.ctx.Err() == nil {
		topic := c.createStream("other", 1, rand.IntN(2) == 0, func(*cluster.Topic) {})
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
