package clients

import (
	"fmt"
	"testing"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/harness"
)

// TestShareGroupTools runs kafka-share-groups and kafka-console-share-consumer.
func TestShareGroupTools(t *testing.T) {
	topic := newTopic(t, 1, nil)
	group := topic + "-group"
	produce := func(n int) {
		records := make([]agent.Record, n)
		for i := range records {
			records[i].Value = fmt.Appendf(nil, "job-%d", i)
		}
		call(t, client(t, "franz-go"), agent.Request{Op: agent.OpProduce, Topic: topic, Records: records})
	}
	tool := func(args ...string) string {
		return runTool(t, "", "org.apache.kafka.tools.consumer.group.ShareGroupCommand", args...)
	}
	produce(10)
	wantRow(t, tool("--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--execute"),
		group, topic, "0", "0")
	wantOutput(t, runTool(t, "", "org.apache.kafka.tools.consumer.ConsoleShareConsumer",
		"--group", group, "--topic", topic, "--max-messages", "10"), "job-0\n", "job-9\n")
	produce(3)
	wantRow(t, tool("--list", "--state"), group, "Empty")
	row := []string{group, topic, "0", "10", "3"} // partition, start offset and lag
	if suite.server.Kind() == harness.Kafka {
		row = []string{group, topic, "0", "3"} // Kafka 4.4 may still report the earlier start offset
	}
	wantRow(t, tool("--describe", "--group", group), row...)
	wantRow(t, tool("--delete-offsets", "--group", group, "--topic", topic), topic, "Successful")
	wantOutput(t, tool("--delete", "--group", group), "was successful")
}
