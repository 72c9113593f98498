package client_test

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/server/servertest"
)

// testTimeout bounds whatever a test waits for; it passes only when something hangs.
const testTimeout = 90 * time.Second

func TestMain(m *testing.M) {
	// The HTTP client of the tests keeps idle connections for a while.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("net/http.(*persistConn).readLoop"), goleak.IgnoreAnyFunction("net/http.(*persistConn).writeLoop"))
}

// server is an in-process node in development mode.
type server struct {
	*servertest.Server
	t testing.TB
}

func startServer(t testing.TB) *server {
	t.Helper()
	return &server{Server: servertest.Start(t), t: t}
}

const streamsPath = "/v1/tenants/default/namespaces/default/streams"

// connect makes a client that the test closes at its end.
func (s *server) connect(change ...func(*client.Config)) *client.Client {
	s.t.Helper()
	cfg := s.ClientConfig()
	for _, f := range change {
		f(&cfg)
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), testTimeout)
	defer cancel()
	c, err := client.Connect(ctx, cfg)
	must(s.t, err)
	s.t.Cleanup(func() { must(s.t, c.Close()) })
	return c
}

// create makes a stream.
func (s *server) create(name string, shards int, durable bool) client.Stream {
	s.t.Helper()
	s.CallAPI(http.MethodPost, streamsPath, map[string]any{"stream": name, "shards": shards, "durable": durable, "kind": "Stream"})
	return client.Stream{Name: name}
}

// remove deletes a stream.
func (s *server) remove(name string) {
	s.t.Helper()
	s.CallAPI(http.MethodDelete, streamsPath+"/"+name, nil)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// limited is the test's context with a bound.
func limited(t testing.TB) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	return ctx
}

func named(i int) string { return fmt.Sprintf("record %d", i) }

// take reads n events and returns their values.
func take(t testing.TB, s *client.Subscription, n int) []string {
	t.Helper()
	ctx := limited(t)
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
