package raw_test

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/raw"
)

var _ = register(
	Case{
		ID: "cluster.reassign-cancel", Want: "on the original broker: true",
		What: "kafka-reassign-partitions.sh: --generate, --execute with a low --throttle, --verify and --cancel",
	},
	Case{
		ID: "cluster.reassign-verify", Want: "on the new broker: true; end offset 8",
		What: "kafka-reassign-partitions.sh: --execute with a high --throttle, then --verify",
	},
	Case{
		ID: "cluster.elect-tool", What: "kafka-leader-election.sh after the preferred replica has changed",
		Want: "succeeded: true; the first replica leads: true",
	},
)

func writeTempFile(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "input.json")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// reassignTool runs kafka-reassign-partitions and returns its output after want.
func (c *testCluster) reassignTool(via int32, want string, args ...string) string {
	c.t.Helper()
	out, ok := javaToolAt(c.t, c.nodes[via].Addr(), "org.apache.kafka.tools.reassign.ReassignPartitionsCommand", args...)
	_, rest, found := strings.Cut(out, want)
	if !ok || !found {
		c.t.Fatalf("%v: want %q in\n%s", args, want, out)
	}
	return rest
}

func TestClusterReassignmentTools(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	brokers := slices.Sorted(maps.Keys(c.nodes))
	from, to := brokers[0], brokers[1]
	topic := c.newTopic("1", from)
	for range 8 {
		c.produce(topic, raw.NewBatch(now(), raw.Values(strings.Repeat("x", 900_000))...).
			Idempotent(c.any().producerID(), 0, 0).Encode())
	}
	proposed := c.reassignTool(from, "Proposed partition reassignment configuration", "--generate",
		"--broker-list", fmt.Sprint(to),
		"--topics-to-move-json-file", writeTempFile(t, fmt.Sprintf(`{"version":1,"topics":[{"topic":%q}]}`, topic)))
	plan := "--reassignment-json-file=" + writeTempFile(t, proposed)
	isOn := func(b int32) bool { return slices.Equal(c.partition(topic).Replicas, []int32{b}) }

	c.reassignTool(from, "Successfully started", "--execute", "--throttle", "1000", plan)
	c.reassignTool(from, "is still in progress", "--verify", plan)
	c.reassignTool(from, "Successfully cancelled", "--cancel", plan)
	c.expectEventually("cluster.reassign-cancel", func() string { return fmt.Sprint("on the original broker: ", isOn(from)) })

	c.reassignTool(from, "Successfully started", "--execute", "--throttle", "100000000", plan)
	c.expectEventually("cluster.reassign-verify", func() string {
		return fmt.Sprintf("on the new broker: %v; end offset %d", isOn(to), c.listOffset(topic, -1))
	})
	c.reassignTool(from, "is completed", "--verify", plan)

	c.reassign(topic, from, to)
	c.expectEventually("cluster.elect-tool", func() string {
		_, ok := javaToolAt(t, c.nodes[to].Addr(), "org.apache.kafka.tools.LeaderElectionCommand",
			"--election-type", "preferred", "--topic", topic, "--partition", "0")
		return fmt.Sprintf("succeeded: %v; the first replica leads: %v", ok, c.partition(topic).Leader == from)
	})
}
