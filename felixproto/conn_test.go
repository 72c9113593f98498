package felixproto

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

// Exactly one of two concurrent requests for an ID succeeds, and the server never assigns an ID that is in use.
func TestSubscriptionIDsAreUnique(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	c := r.connect()
	c.open("admin")
	conn := r.server.connList()[0]
	namespace := metadata.Scope{Tenant: "t1", Namespace: "default"}
	const n = 50
	for id := range uint64(n) {
		a := &principalUsage{memory: r.server.connMemory}
		got := make(chan error, 2)
		for range 2 {
			go func() {
				_, err := conn.reserveSubscription(a, namespace, wire.Some(1000+id))
				got <- err
			}()
		}
		if one, two := <-got, <-got; (one == nil) == (two == nil) {
			t.Fatalf("id %d: %v and %v", id, one, two)
		}
	}
	next := r.server.subscriptionIDs.Load() + 1
	_, err := conn.reserveSubscription(&principalUsage{memory: r.server.connMemory}, namespace, wire.Some(next))
	must(t, err)
	other := &principalUsage{memory: r.server.connMemory}
	if id, err := conn.reserveSubscription(other, namespace, wire.Opt[uint64]{}); err != nil || id == next {
		t.Errorf("the server chose %d, which is in use: %v", id, err)
	}
}

func TestShutdownLingersOnlyAfterRecentStream(t *testing.T) {
	for age, want := range map[time.Duration]time.Duration{
		closeLinger - time.Millisecond: closeLinger, closeLinger: 0,
	} {
		memnet.Run(t, age.String(), func(t *testing.T) {
			r := newTestServer(t, testOptions{})
			s := r.connect().open("admin")
			must(t, s.q.Close())
			s.expectEnd()
			time.Sleep(age)
			start := time.Now()
			if !r.server.connList()[0].shutdown(t.Context()) {
				t.Error("shutdown reported pending responses")
			}
			testutil.ExpectElapsed(t, start, want)
		})
	}
}

func TestSilentQUICClientTimesOut(t *testing.T) {
	testutil.RequireQUIC(t) // package transport tests the timeout of TCP
	memnet.Test(t, func(t *testing.T) {
		r := newTestServer(t, testOptions{server: func(o *Options) { o.Limits = DefaultLimits() }})
		r.connect().open("admin")
		c, timeout := r.server.connList()[0], r.server.opts.IdleTimeout
		time.Sleep(2 * timeout) // keep-alives preserve the connection
		memnet.Of(t).DropPackets(func(string, int) bool { return true })
		start := time.Now()
		<-c.q.Context().Done()
		// The timer started with the client's last keep-alive, and restarted with the server's first unacknowledged one.
		if got := time.Since(start); got < timeout-time.Second || got > timeout+r.server.opts.KeepAlive {
			t.Errorf("closed after %v, want about %v", got, timeout)
		}
		if err := context.Cause(c.q.Context()); !errors.As(err, new(*transport.IdleTimeoutError)) {
			t.Errorf("closed with %v", err)
		}
	})
}

// At an identity's byte limit, an ack-on-accept publish is rejected, an ack-on-commit publish waits and a
// fire-and-forget publish is dropped.
func TestInFlightByteLimit(t *testing.T) {
	const size = 10_000
	setup := func(t *testing.T) (r *testServer, onCommit, plain *testStream) {
		r = newTestServer(t, testOptions{sync: log.SyncOnCommit, pauseSync: true, server: func(o *Options) {
			o.AckOnCommit, o.connBytes = false, 3*size
		}})
		r.createStream("demo", 1, true)
		c := r.connect()
		onCommit, plain = c.openAs("t1", "admin", defaultFlags, defaultFeatures|wire.FeatureAckOnCommit), c.open("admin")
		for i := range 2 {
			onCommit.publish(uint64(i), "demo", paddedPayload(i, size))
		}
		testutil.Eventually(t, "both publishes are in flight",
			func() bool { st := r.publishingStream(); return st != nil && st.inFlightCount() == 2 })
		return r, onCommit, plain
	}
	full := func(t *testing.T, a wire.PublishAck) {
		t.Helper()
		if a.Code != wire.CodeOverloaded || a.Retry != wire.RetryAfter || a.Reason != wire.ReasonPublishQueueFull ||
			a.RetryAfterMillis == 0 {
			t.Errorf("got %+v, want publish_queue_full", a)
		}
	}
	memnet.Run(t, "rejected", func(t *testing.T) {
		r, onCommit, plain := setup(t)
		plain.publish(10, "demo", paddedPayload(10, size))
		full(t, plain.ack())
		plain.publishAs(&wire.BinaryPublish{Stream: []byte("demo")}, paddedPayload(11, size))
		plain.send(&wire.Topology{})
		expect[*wire.TopologyView](plain)
		start := time.Now()
		onCommit.publish(2, "demo", paddedPayload(2, size)) // times out waiting for capacity
		time.Sleep(r.server.opts.EnqueueTimeout - time.Millisecond)
		testutil.Eventually(t, "both rejections are counted",
			func() bool { return metricValue(t, r, "felix_tenant_publish_queue_full_total", "t1", "refused") == 2 })
		testutil.ExpectElapsed(t, start, r.server.opts.EnqueueTimeout)
		if shed := metricValue(t, r, "felix_tenant_publish_queue_full_total", "t1", "shed"); shed != 1 {
			t.Errorf("%v publishes were shed", shed)
		}
		if dropped := metricValue(t, r, "felix_broker_ingress_dropped_total"); dropped != 1 {
			t.Errorf("counted %v dropped fire-and-forget publishes, want 1", dropped)
		}
		r.syncer.Start()
		for range 2 {
			if a := onCommit.ack(); a.Failed {
				t.Errorf("got %+v", a)
			}
		}
		full(t, onCommit.ack())
		onCommit.publish(3, "demo", paddedPayload(2, size))
		if a := onCommit.ack(); a.Failed || a.Offset != wire.Some(uint64(2)) {
			t.Errorf("retry: %+v", a)
		}
	})
	memnet.Run(t, "waits", func(t *testing.T) {
		r, onCommit, _ := setup(t)
		onCommit.publish(2, "demo", paddedPayload(2, size))
		time.Sleep(r.server.opts.EnqueueTimeout - 50*time.Millisecond)
		r.syncer.Start()
		for i := range 3 {
			if a := onCommit.ack(); a.Failed || a.Offset != wire.Some(uint64(i)) {
				t.Errorf("ack %d: %+v", i, a)
			}
		}
	})
}

// Very short timeouts must not cause a lost wakeup. The race needs real time, in which a timer can fire at any point.
func TestAcquirePublishBytesTimesOut(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	r := newTestServer(t, testOptions{server: func(o *Options) { o.connBytes = 10 }})
	r.connect().open("admin")
	c, a := r.server.connList()[0], &principalUsage{publishBytes: 10}
	for i := range 3000 {
		if c.acquirePublishBytes(a, 1, time.Duration(i%50)*time.Microsecond) {
			t.Fatal("acquired bytes beyond the limit")
		}
	}
}

// All subscriptions up to the default limit receive events. One more is rejected without affecting them.
func TestMaxSubscriptionsOnOneConnection(t *testing.T) {
	testutil.Slow(t)
	testutil.RequireQUIC(t) // TCP would need too many descriptors
	const n = 4096
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	conf := &tls.Config{RootCAs: r.roots, ServerName: "localhost", NextProtos: []string{Protocol}}
	// The test reads the subscriptions one by one, so the connection window must hold the events of all of them.
	c, err := r.dialWith(conf, 512<<10, 8<<20, n+10)
	must(t, err)
	s := c.open("admin")
	all := make([]*eventReader, n)
	for i := range all {
		m := &wire.Subscribe{StreamScope: scope("demo")}
		s.send(m)
		all[i] = c.eventStream(expect[*wire.Subscribed](s).SubscriptionID)
	}
	s.send(&wire.Subscribe{StreamScope: scope("demo")})
	if e := expect[*wire.Error](s); e.Code != "limit_exceeded" || e.Retry != "fatal" {
		t.Errorf("subscription over the limit: %+v", e)
	}
	publishRecords(r.connect(), "demo", 0, 2, 100)
	for i, e := range all {
		if got := e.payloads(2); got[0] != paddedPayload(0, 100) || got[1] != paddedPayload(1, 100) {
			t.Fatalf("subscription %d got %q", i, got)
		}
	}
}

func TestUnauthenticatedStreamsWait(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		r := newTestServer(t, testOptions{server: func(o *Options) { o.preAuthStreams = 2 }})
		c := r.connect()
		var held []*testStream
		for range 2 {
			s := c.openUnauthenticated()
			s.write([]byte("FLX"))
			held = append(held, s)
		}
		testutil.Eventually(t, "two streams are read", func() bool {
			conns := r.server.connList()
			return len(conns) == 1 && len(conns[0].preAuthSlots) == 2
		})
		third := c.openUnauthenticated()
		a := &wire.Auth{TenantID: "t1", Token: "admin", ClientFlags: wire.Some(defaultFlags)}
		third.send(a)
		_ = third.q.SetReadDeadline(time.Now().Add(r.server.opts.AuthTimeout / 2))
		if _, err := third.q.Read(make([]byte, 1)); err == nil {
			t.Fatal("a third unauthenticated stream was read")
		}
		start := time.Now()
		held[0].q.CancelWrite(0)
		expect[*wire.AuthOK](third)
		testutil.ExpectElapsed(t, start, 0)
	})
}

func TestSubscriptionLimits(t *testing.T) {
	r := newTestServer(t, testOptions{server: func(o *Options) { o.MaxIdentitySubscriptions = 1 }})
	r.createStream("demo", 1, true)
	c := r.connect()
	try := func(token string) error {
		s := c.open(token)
		s.send(&wire.Subscribe{StreamScope: scope("demo")})
		switch m := s.message().(type) {
		case *wire.Subscribed:
			return nil
		case *wire.Error:
			if m.Code != "limit_exceeded" || m.Retry != "fatal" {
				t.Errorf("got %+v", m)
			}
			return errors.New(m.Message)
		default:
			return fmt.Errorf("%T", m)
		}
	}
	must(t, try("admin"))
	if err := try("admin"); err == nil {
		t.Error("subscription over the per-identity limit was accepted")
	}
	for _, token := range []string{"reader", "reader2", "reader3"} {
		must(t, try(token))
	}
	if err := try("reader4"); err == nil || !strings.Contains(err.Error(), "across identities") {
		t.Errorf("subscription over the per-connection limit: %v", err)
	}
}
