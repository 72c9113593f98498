package native

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Settings for TestIdleSubscription. The short idle timeout elapses 30 times a minute. It is below the client's 5 s
// keep-alive interval, so only the server's keep-alives hold the connection open.
const (
	idleTimeout   = "FELIX_MAX_IDLE_TIMEOUT_MS=2000"
	idleKeepAlive = "FELIX_KEEPALIVE_MS=500"
	idleStream    = "idle"
)

// idleSubscription is a subscription without traffic. TestMain opens it so that it idles while other tests run.
type idleSubscription struct {
	server *server
	agent  *agent
	since  time.Time
}

// startIdleSubscription opens a subscription with a dedicated server and agent.
func startIdleSubscription(ctx context.Context) (w *idleSubscription, err error) {
	w = &idleSubscription{}
	if w.server, err = startServer(ctx, idleTimeout, idleKeepAlive); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, w.close())
		}
	}()
	cl, err := kgo.NewClient(kgo.SeedBrokers(w.server.Addr()))
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	if _, err := kadm.NewClient(cl).CreateTopic(ctx, 1, 1, nil, idleStream); err != nil {
		return nil, err
	}
	if w.agent, err = startAgent("sync"); err != nil {
		return nil, err
	}
	connect := w.server.connectRequest("c")
	connect["op"] = "connect"
	subscribe := request{"op": "subscribe", "client": "c", "subscription": "s", "stream": idleStream}
	for _, req := range []request{connect, subscribe} {
		if _, err := w.agent.tryCall(ctx, req); err != nil {
			return nil, fmt.Errorf("idle: %w", err)
		}
	}
	w.since = time.Now()
	return w, nil
}

func (w *idleSubscription) close() error {
	var err error
	if w.agent != nil {
		err = w.agent.close()
	}
	return errors.Join(err, w.server.Stop())
}

// A subscription must still deliver on its original connection after many idle timeouts. t.Parallel defers this test
// until the others have finished.
func TestIdleSubscription(t *testing.T) {
	t.Parallel()
	idle := time.Minute
	if os.Getenv("CI") != "" {
		idle = 15 * time.Second
	}
	if text := os.Getenv("NATIVE_IDLE"); text != "" {
		d, err := time.ParseDuration(text)
		if err != nil {
			t.Fatal(err)
		}
		idle = d
	}
	w := suite.idle
	timer := time.NewTimer(time.Until(w.since.Add(idle)))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-t.Context().Done():
		t.Fatal("cancelled during the idle period")
	}
	if n := w.server.metric(t, "felix_quic_connections_total"); n != 1 {
		t.Errorf("%v connections, want 1", n)
	}
	w.server.produce(t, idleStream, 0, []byte("still there"))
	got := w.agent.call(t, "next", request{"subscription": "s", "count": 1, "timeout": 5}).Events
	wantEvents(t, got, 0, []byte("still there"))
	if n := w.server.metric(t, "felix_quic_connections_total"); n != 1 {
		t.Errorf("%v connections after the event, want 1", n)
	}
}
