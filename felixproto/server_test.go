package felixproto

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
)

func TestAllOverTCP(t *testing.T) {
	testutil.Slow(t)
	testutil.RerunOverTCP(t, "^(TestCloseWhileConnecting|TestAcquirePublishBytesTimesOut)$") // they use no TCP streams
}

func TestALPNNegotiation(t *testing.T) {
	for _, c := range []struct {
		name    string
		require bool
		change  func(*tls.Config)
		ok      bool
		chosen  string
	}{
		{"other protocol", false, func(c *tls.Config) { c.NextProtos = []string{"h3"} }, false, ""},
		{
			"felix among other protocols", false, func(c *tls.Config) { c.NextProtos = []string{"h3", Protocol} }, true,
			Protocol,
		},
		{"inter-broker protocol", false, func(c *tls.Config) { c.NextProtos = []string{"felix-internal/1"} }, false, ""},
		{"none", false, func(c *tls.Config) { c.NextProtos = nil }, true, ""},
		{"required but not offered", true, func(c *tls.Config) { c.NextProtos = nil }, false, ""},
		{"required and offered", true, nil, true, Protocol},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newTestServer(t, testOptions{server: func(o *Options) { o.RequireALPN = c.require }})
			if c.change == nil {
				c.change = func(*tls.Config) {}
			}
			conn, err := r.dial(c.change)
			if (err == nil) != c.ok {
				t.Fatalf("handshake: %v", err)
			}
			if err != nil {
				if got := metricValue(t, r, "felix_quic_handshake_failures_total"); got == 0 {
					t.Error("handshake failure was not counted")
				}
				return
			}
			if got := conn.q.TLS().NegotiatedProtocol; got != c.chosen {
				t.Errorf("protocol %q, want %q", got, c.chosen)
			}
			conn.open("admin")
		})
	}
	t.Run("garbage datagrams", func(t *testing.T) {
		r := newTestServer(t, testOptions{})
		udp, err := net.DialUDP("udp4", nil, r.addr)
		must(t, err)
		for i := range 200 {
			_, err := udp.Write([]byte(strings.Repeat("\xff\x00garbage", 1+i)))
			must(t, err)
		}
		must(t, udp.Close())
		r.connect().open("admin")
	})
}

func TestConnectionLimits(t *testing.T) {
	for _, c := range []struct {
		name, reason string
		conf         func(*Options)
	}{
		{"total", "limit", func(o *Options) { o.MaxConnections = 2 }},
		{"per IP", "per_ip_limit", func(o *Options) { o.MaxConnectionsPerAddress = 2 }},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newTestServer(t, testOptions{server: c.conf})
			first := r.connect()
			second := r.connect()
			first.open("admin")
			second.open("admin")
			_, err := r.dial()
			var refused *quic.TransportError
			var rejected *transport.RejectError
			if (!errors.As(err, &refused) || refused.ErrorCode != quic.ConnectionRefused) &&
				(!errors.As(err, &rejected) || rejected.Code != transport.RejectRefused) {
				t.Fatalf("third connection: %v", err)
			}
			if metricValue(t, r, "felix_quic_connections_refused_total", c.reason) == 0 {
				t.Errorf("rejection was not counted with reason %s", c.reason)
			}
			second.open("admin")
			must(t, first.q.CloseWithError(0, ""))
			testutil.Eventually(t, "a new connection is accepted", func() bool {
				_, err := r.dial()
				return err == nil
			})
		})
	}
}

func TestSilentConnectionIsEvictedAtTheLimit(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		r := newTestServer(t, testOptions{server: func(o *Options) { o.MaxConnections = 2 }})
		working := r.connect()
		working.open("admin")
		silent := r.connect()
		time.Sleep(time.Second)
		r.connect().open("admin") // over QUIC, after a Retry
		synctest.Wait()
		if silent.q.Context().Err() == nil || working.q.Context().Err() != nil {
			t.Error("the wrong connection was closed")
		}
		if n := metricValue(t, r, "felix_quic_connections_refused_total", "evicted_at_limit"); n != 1 {
			t.Errorf("%v evictions were counted", n)
		}
	})
}

func TestSourceOfAnEvictedHandshakeIsRefusedUntilItEnds(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s := newTestServer(t, testOptions{server: func(o *Options) { o.MaxConnections = 1 }}).server
		admit := func(ctx context.Context, last byte) error {
			time.Sleep(time.Second)
			_, err := s.admit(ctx, &net.UDPAddr{IP: net.IPv4(192, 0, 2, last)})
			return err
		}
		stalled, timeOut := context.WithCancel(t.Context())
		must(t, admit(stalled, 1))
		must(t, admit(t.Context(), 2))
		if admit(t.Context(), 1) == nil {
			t.Error("the address started another handshake")
		}
		timeOut()
		must(t, admit(t.Context(), 1))
	})
}

// Close finishes a response that is being written and rejects a request that is waiting for memory.
func TestCloseDuringLargeResponses(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		const n, size = 4, 1 << 20
		r := newTestServer(t, testOptions{})
		r.createStream("demo", 1, true)
		c := r.connect()
		publishRecords(c, "demo", 0, n, size)
		read := &wire.StreamRead{StreamScope: scope("demo"), RequestID: 1}
		taking, waiting := c.open("admin"), c.open("admin")
		taking.send(read)
		testutil.Eventually(t, "a response is pending", func() bool { return r.pendingResponseBytes() > 0 })
		r.exhaustFrameMemory()
		waiting.send(read)
		testutil.Eventually(t, "a request waits for memory", func() bool {
			return r.server.frameMemory.Waiting() > 0
		})
		closed := make(chan error, 1)
		go func() { closed <- r.server.Close(t.Context()) }()
		if e := expect[*wire.Error](waiting); e.Code != "draining" {
			t.Errorf("waiting request got %+v, want draining", e)
		}
		if page := expect[*wire.StreamRecords](taking); page.NextOffset == 0 || uint64(len(page.Records)) != page.NextOffset {
			t.Errorf("got %d records and next offset %d", len(page.Records), page.NextOffset)
		}
		must(t, c.q.CloseWithError(0, ""))
		must(t, <-closed)
	})
}

func TestCloseAcksAcceptedPublishes(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		r := newTestServer(t, testOptions{sync: log.SyncOnCommit})
		r.createStream("demo", 1, true)
		c := r.connect()
		s := c.open("admin")
		const n = 200
		for i := range n {
			s.publish(uint64(i), "demo", "x")
		}
		s.ack()
		closed := make(chan error, 1)
		go func() { closed <- r.server.Close(t.Context()) }()
		acked := 1
		for {
			_, payload, err := s.frame()
			if err != nil {
				break
			}
			if payload[0] == 0 {
				acked++
			}
		}
		must(t, c.q.CloseWithError(0, ""))
		must(t, <-closed)
		topic := r.meta.Image().Topic("t1", "default", "demo")
		shard, err := r.broker.Shard(topic, 0)
		must(t, err)
		if written := int(shard.Bounds().End); written != acked {
			t.Errorf("%d records written, %d acknowledged", written, acked)
		}
	})
}

// A response written just before Close must arrive even though its stream has already ended.
func TestCloseDeliversRecentResponses(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		const n = 32
		r := newTestServer(t, testOptions{})
		var all []*testStream
		for range n {
			s := r.connect().open("admin")
			s.send(&wire.Topology{})
			must(t, s.q.Close())
			all = append(all, s)
		}
		testutil.Eventually(t, "all streams end", func() bool {
			for _, c := range r.server.connList() {
				c.mu.Lock()
				open := len(c.openStreams)
				c.mu.Unlock()
				if open > 0 {
					return false
				}
			}
			return true
		})
		closed := make(chan error, 1)
		go func() { closed <- r.server.Close(t.Context()) }()
		for _, s := range all {
			expect[*wire.TopologyView](s)
			must(t, s.c.q.CloseWithError(0, ""))
		}
		must(t, <-closed)
	})
}

func TestNoGoroutineStartsAfterClose(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	r.connect().subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
	must(t, r.server.Close(t.Context()))
	if r.server.tasks.start(func() { t.Error("a goroutine ran after Close") }) {
		t.Error("a goroutine was accepted after Close")
	}
}

// Concurrent handshakes must not deadlock Close.
func TestCloseWhileConnecting(t *testing.T) {
	for range 10 {
		r := newTestServer(t, testOptions{})
		stop := make(chan struct{})
		var dialling sync.WaitGroup
		for range 8 {
			udp, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
			must(t, err)
			dialling.Go(func() {
				defer func() { _ = udp.Close() }()
				tr := &quic.Transport{Conn: udp}
				defer func() { _ = tr.Close() }()
				for {
					select {
					case <-stop:
						return
					default:
					}
					ctx, cancel := context.WithTimeout(context.Background(), 5*time.Millisecond)
					_, _ = tr.Dial(ctx, r.addr,
						&tls.Config{RootCAs: r.roots, ServerName: "localhost", NextProtos: []string{Protocol}}, nil)
					cancel()
				}
			})
		}
		testutil.Eventually(t, "a connection is admitted", func() bool {
			return r.server.connLimiter.Open() > 0
		})
		must(t, r.server.Close(t.Context()))
		close(stop)
		dialling.Wait()
	}
}

func TestFullConnectionShareIsRetriable(t *testing.T) {
	if f := new(Server).failureOf(connectionShareError(connlimit.ErrShareFull)); f.Retry != "retry_after" {
		t.Errorf("got %+v", f)
	}
}
