package integration

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

// testTimeout limits every wait in a test. It expires only if something hangs.
const testTimeout = 90 * time.Second

// The documented defaults of the client's timeouts.
const (
	idleTimeout     = 6 * time.Second
	dialTimeout     = 5 * time.Second
	requestTimeout  = 30 * time.Second
	ackTimeout      = 30 * time.Second
	deliveryTimeout = 2 * time.Minute
	// nextAddressDelay is the time after which Connect also tries the next address.
	nextAddressDelay = 500 * time.Millisecond
)

// Internal constants of the client that tests on fake time wait for.
const (
	routeTTL            = 5 * time.Minute
	ackNoneRouteTTL     = 20 * time.Second
	cacheRedialInterval = 30 * time.Second
	fallbackDelay       = 250 * time.Millisecond
	firstExtension      = time.Second
	notFoundGrace       = 500 * time.Millisecond
	probeInterval       = time.Second
	shardCheckInterval  = 5 * time.Second
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m)
}

func TestAllOverTCP(t *testing.T) {
	testutil.Slow(t)
	testutil.RerunOverTCP(t, "^(Fuzz|Example|TestAutoTransport)")
}

func testTransport() client.Transport {
	if testutil.OverTCP() {
		return client.TransportTCP
	}
	return client.TransportQUIC
}

// testServer is a real in-process node.
type testServer struct {
	*servertest.Server
	t testing.TB
}

func startServer(t testing.TB) *testServer {
	t.Helper()
	return &testServer{Server: servertest.Start(t), t: t}
}

const streamsPath = "/v1/tenants/default/namespaces/default/streams"

// connect returns a client that is closed when the test ends.
func (s *testServer) connect(change ...func(*client.Config)) *client.Client {
	s.t.Helper()
	cfg := s.ClientConfig()
	cfg.Transport = testTransport()
	for _, f := range change {
		f(&cfg)
	}
	ctx, cancel := context.WithTimeout(memnet.Context(s.t), testTimeout)
	defer cancel()
	c, err := client.Connect(ctx, cfg)
	must(s.t, err)
	s.t.Cleanup(func() { must(s.t, c.Close()) })
	return c
}

// createStream creates a durable or ephemeral stream.
func (s *testServer) createStream(name string, shards int, durable bool) client.Stream {
	s.t.Helper()
	s.CallAPI(http.MethodPost, streamsPath, map[string]any{
		"stream": name, "shards": shards, "durable": durable,
		"kind": "Stream",
	})
	return client.Stream{Name: name}
}

func (s *testServer) deleteStream(name string) {
	s.t.Helper()
	s.CallAPI(http.MethodDelete, streamsPath+"/"+name, nil)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testContext returns the test's context with its network and a timeout.
func testContext(t testing.TB) context.Context {
	t.Helper()
	timeout := testTimeout
	if memnet.Of(t) != nil {
		timeout = 20 * time.Minute // fake time must reach the client's own timeouts first
	}
	ctx, cancel := context.WithTimeout(memnet.Context(t), timeout)
	t.Cleanup(cancel)
	return ctx
}

// expectRetryAfter is like testutil.ExpectElapsed for a call that succeeds after a timeout and a short random backoff.
func expectRetryAfter(t *testing.T, start time.Time, timeout time.Duration) {
	t.Helper()
	if got := time.Since(start); got < timeout || got > timeout+time.Second {
		t.Errorf("succeeded after %v, want %v and a backoff", got, timeout)
	}
}

func recordValue(i int) string { return fmt.Sprintf("record %d", i) }

// readValues reads n events and returns their values.
func readValues(t testing.TB, s *client.Subscription, n int) []string {
	t.Helper()
	ctx := testContext(t)
	var out []string
	for len(out) < n {
		e, err := s.Next(ctx)
		if err != nil {
			t.Fatalf("after %d of %d events: %v", len(out), n, err)
		}
		out = append(out, string(e.Value))
	}
	return out
}
