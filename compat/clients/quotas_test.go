package clients

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/clients/report"
)

// throttleCounter is a franz-go hook that counts throttled responses.
type throttleCounter struct{ atomic.Int64 }

func (n *throttleCounter) OnBrokerThrottle(kgo.BrokerMetadata, time.Duration, bool) { n.Add(1) }

// countThrottles produces 2 MB as clientID, stopping early if throttled, and returns the number of throttled
// responses. The volume must be this large because Kafka averages the rate over ten seconds.
func countThrottles(t *testing.T, topic, clientID string) int64 {
	t.Helper()
	var throttles throttleCounter
	cl := dial(t, kgo.ClientID(clientID), kgo.DefaultProduceTopic(topic), kgo.ProducerLinger(0), kgo.WithHooks(&throttles),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for sent := 0; sent < 20 && throttles.Load() == 0; sent++ {
		if err := cl.ProduceSync(ctx, &kgo.Record{Value: make([]byte, 100_000)}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	return throttles.Load()
}

// TestQuotaTools sets, describes and deletes client quotas with kafka-configs, and checks that they survive a
// restart.
func TestQuotaTools(t *testing.T) {
	const configCommand = "org.apache.kafka.tools.ConfigCommand"
	topic := newTopic(t, 1, nil)
	slow, free := topic+"-slow", topic+"-free"
	step := func(name string, f func(t *testing.T)) {
		t.Run(name, func(t *testing.T) {
			t.Cleanup(func() { suite.results.Record("quotas", report.Tools, !t.Failed()) })
			f(t)
		})
	}
	describe := func(t *testing.T, args ...string) string {
		t.Helper()
		return runTool(t, "", configCommand, append([]string{"--describe"}, args...)...)
	}
	shown := func(t *testing.T) {
		t.Helper()
		wantOutput(t, describe(t, "--entity-type", "clients", "--entity-name", slow), slow, "producer_byte_rate=100000.0")
		wantOutput(t, describe(t, "--entity-type", "users", "--entity-name", slow, "--entity-type", "clients", "--entity-default"),
			slow, "the default client-id", "consumer_byte_rate=2.0E7", "producer_byte_rate=1.0E7")
	}
	step("alter", func(t *testing.T) {
		wantOutput(t, runTool(t, "", configCommand, "--alter", "--entity-type", "clients", "--entity-name", slow, "--add-config", "producer_byte_rate=100000"),
			"Completed updating config for client "+slow)
		wantOutput(t, runTool(t, "", configCommand, "--alter", "--entity-type", "users", "--entity-name", slow, "--entity-type", "clients", "--entity-default",
			"--add-config", "consumer_byte_rate=20000000,producer_byte_rate=10000000"), "Completed updating config")
	})
	step("describe", shown)
	step("enforced", func(t *testing.T) {
		if countThrottles(t, topic, slow) == 0 {
			t.Error("producing 2 MB with a quota of 100 kB/s was not throttled")
		}
		if n := countThrottles(t, topic, free); n != 0 {
			t.Errorf("a client without a quota was throttled %d times", n)
		}
	})
	step("restart", func(t *testing.T) {
		if suite.server.PID() == 0 {
			t.Log("cannot restart an external server")
			return
		}
		ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
		defer cancel()
		if err := suite.server.Restart(ctx); err != nil {
			t.Fatal(err)
		}
		shown(t)
		if countThrottles(t, topic, slow) == 0 {
			t.Error("the client was not throttled after the restart")
		}
	})
	step("delete", func(t *testing.T) {
		runTool(t, "", configCommand, "--alter", "--entity-type", "clients", "--entity-name", slow, "--delete-config", "producer_byte_rate")
		runTool(t, "", configCommand, "--alter", "--entity-type", "users", "--entity-name", slow, "--entity-type", "clients", "--entity-default",
			"--delete-config", "consumer_byte_rate,producer_byte_rate")
		if out := describe(t, "--entity-type", "clients"); strings.Contains(out, slow) {
			t.Errorf("the removed quota is shown: %s", out)
		}
		if n := countThrottles(t, topic, slow); n != 0 {
			t.Errorf("the client was throttled %d times after its quota was deleted", n)
		}
	})
}
