package raw_test

import (
	"context"
	"flag"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
)

// server is the Felix or Kafka server under test. All tests share it because Kafka takes seconds to start.
var server harness.Server

// setupTimeout limits how long a server may take to start.
const setupTimeout = 2 * time.Minute

func TestMain(m *testing.M) {
	flag.Parse()
	os.Exit(run(m))
}

func run(m *testing.M) int {
	ctx, cancel := context.WithTimeout(context.Background(), setupTimeout)
	defer cancel()
	p, err := harness.FromEnv(harness.Options{})
	if err == nil {
		err = p.Start(ctx)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "start server:", err)
		return 1
	}
	server = p
	code := m.Run()
	if err := p.Stop(); err != nil {
		fmt.Fprintln(os.Stderr, "stop server:", err)
		code = 1
	}
	if flag.Lookup("test.run").Value.String() == "" && code == 0 {
		if ids := uncheckedCases(); len(ids) > 0 {
			fmt.Fprintln(os.Stderr, "cases not checked by any test:", ids)
			code = 1
		}
	}
	return code
}

// secureAddr returns the address of the shared server's listener for security mode s.
func secureAddr(t *testing.T, s harness.Security) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), setupTimeout)
	defer cancel()
	addr, err := server.SecureAddr(ctx, s)
	if err != nil {
		t.Fatalf("secure listener: %v", err)
	}
	return addr
}

// startFelix starts a dedicated Felix server that is stopped when the test ends.
func startFelix(t *testing.T, o harness.Options) harness.Server {
	t.Helper()
	p, err := harness.NewFelix(o)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), setupTimeout)
	defer cancel()
	t.Cleanup(func() {
		if err := p.Stop(); err != nil {
			t.Errorf("stop: %v", err)
		}
	})
	if err := p.Start(ctx); err != nil {
		t.Fatal(err)
	}
	return p
}

// restart restarts the shared server with the same data and addresses. If kill is set, it stops the server with
// SIGKILL.
func restart(t *testing.T, kill bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), setupTimeout)
	defer cancel()
	if kill {
		if err := server.Kill(); err != nil {
			t.Fatal(err)
		}
	}
	if err := server.Restart(ctx); err != nil {
		t.Fatal(err)
	}
	awaitLeaders(t, dial(t))
}

// awaitLeaders waits until every partition of every topic is served again.
func awaitLeaders(t *testing.T, c *client) {
	t.Helper()
	await(t, "leaders for all partitions", func() bool {
		req := listOffsetsRequest(7, "", 0, -1)
		req.Topics = nil
		for _, topic := range c.metadata(4).Topics {
			rt := kmsg.NewListOffsetsRequestTopic()
			rt.Topic = *topic.Topic
			for _, p := range topic.Partitions {
				rp := kmsg.NewListOffsetsRequestTopicPartition()
				rp.Partition, rp.Timestamp, rp.CurrentLeaderEpoch = p.Partition, -1, -1
				rt.Partitions = append(rt.Partitions, rp)
			}
			req.Topics = append(req.Topics, rt)
		}
		for _, topic := range do[*kmsg.ListOffsetsResponse](c, req).Topics {
			for _, p := range topic.Partitions {
				if p.ErrorCode != 0 {
					return false
				}
			}
		}
		return true
	})
}
