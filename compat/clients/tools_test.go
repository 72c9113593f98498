package clients

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/clients/report"
	"github.com/felixlog/felix/internal/testutil"
)

// toolTimeout limits one run of a command-line tool.
const toolTimeout = 90 * time.Second

// runTool runs the main class of an Apache Kafka command-line tool and returns its standard output.
func runTool(t *testing.T, input, class string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), toolTimeout)
	defer cancel()
	argv := append(driver.JVMFlags(), "-Xmx256m", "-cp", driver.JavaClasspath(), class, "--bootstrap-server", suite.addr)
	cmd := exec.CommandContext(ctx, "java", append(argv, args...)...)
	cmd.Stdin = strings.NewReader(input)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		t.Fatalf("%s %s: %v\n%s%s", class, strings.Join(args, " "), err, stdout.String(), stderr.String())
	}
	return stdout.String()
}

// wantOutput checks that output contains each of texts.
func wantOutput(t *testing.T, output string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(output, text) {
			t.Errorf("no %q in:\n%s", text, output)
		}
	}
}

// TestJavaTools takes one topic from creation to deletion with the Apache Kafka command-line tools.
func TestJavaTools(t *testing.T) {
	topic := fmt.Sprintf("clients.t%d-tools", nameCounter.Add(1))
	step := func(name string, f func(t *testing.T)) {
		// Each step depends on the previous ones.
		if t.Failed() {
			return
		}
		t.Run(name, func(t *testing.T) {
			t.Cleanup(func() { suite.results.Record("tools", report.Tools, !t.Failed()) })
			f(t)
		})
	}
	const topicCommand = "org.apache.kafka.tools.TopicCommand"
	step("topics-create", func(t *testing.T) {
		out := runTool(t, "", topicCommand, "--create", "--topic", topic, "--partitions", "1", "--replication-factor", "1", "--config", "retention.ms=1000000")
		wantOutput(t, out, "Created topic "+topic)
	})
	step("topics-list", func(t *testing.T) {
		wantOutput(t, "\n"+runTool(t, "", topicCommand, "--list"), "\n"+topic+"\n")
	})
	step("console-producer", func(t *testing.T) {
		runTool(t, "h1:a,h1:b\tk0|v0\nh2:c\tk1|v1\nh2:c\tk2|v2\n", "org.apache.kafka.tools.ConsoleProducer", "--topic", topic,
			"--reader-property", "parse.key=true", "--reader-property", "key.separator=|", "--reader-property", "parse.headers=true",
			"--compression-codec", "gzip")
	})
	step("console-consumer", func(t *testing.T) {
		out := runTool(t, "", "org.apache.kafka.tools.consumer.ConsoleConsumer", "--topic", topic, "--partition", "0", "--offset", "0",
			"--max-messages", "3", "--timeout-ms", "30000", "--formatter-property", "print.key=true", "--formatter-property", "print.headers=true",
			"--formatter-property", "print.offset=true", "--formatter-property", "print.partition=true")
		wantOutput(t, out, "Partition:0\tOffset:0\th1:a,h1:b\tk0\tv0", "Partition:0\tOffset:1\th2:c\tk1\tv1", "Partition:0\tOffset:2\th2:c\tk2\tv2")
	})
	step("console-consumer-offset", func(t *testing.T) {
		out := runTool(t, "", "org.apache.kafka.tools.consumer.ConsoleConsumer", "--topic", topic, "--partition", "0", "--offset", "2", "--max-messages", "1",
			"--timeout-ms", "30000")
		if out != "v2\n" {
			t.Errorf("read %q, want v2", out)
		}
	})
	step("console-consumer-group", func(t *testing.T) {
		group := topic + "-console"
		out := runTool(t, "", "org.apache.kafka.tools.consumer.ConsoleConsumer", "--topic", topic, "--group", group, "--from-beginning", "--max-messages", "3",
			"--timeout-ms", "30000")
		if out != "v0\nv1\nv2\n" {
			t.Errorf("read %q, want v0, v1 and v2", out)
		}
		if got := committedOffsets(t, group, topic, 1); got[0] != 3 {
			t.Errorf("committed offset %d, want 3", got[0])
		}
	})
	step("verifiable-producer", func(t *testing.T) {
		out := runTool(t, "", "org.apache.kafka.tools.VerifiableProducer", "--topic", topic, "--max-messages", "100", "--throughput", "-1", "--acks", "-1")
		wantOutput(t, out, `"name":"startup_complete"`, `"name":"tool_data"`, `"sent":100`, `"acked":100`)
		if n := strings.Count(out, "producer_send_success"); n != 100 {
			t.Errorf("%d successes, want 100", n)
		}
	})
	step("producer-perf-test", func(t *testing.T) {
		out := runTool(t, "", "org.apache.kafka.tools.ProducerPerformance", "--topic", topic, "--num-records", "50000", "--record-size", "100", "--throughput", "-1",
			"--command-property", "acks=all", "--command-property", "compression.type=lz4")
		wantOutput(t, out, "50000 records sent")
	})
	step("get-offsets", func(t *testing.T) {
		wantOutput(t, runTool(t, "", "org.apache.kafka.tools.GetOffsetShell", "--topic", topic), topic+":0:50103\n")
		wantOutput(t, runTool(t, "", "org.apache.kafka.tools.GetOffsetShell", "--topic", topic, "--time", "-2"), topic+":0:0\n")
	})
	step("topics-alter", func(t *testing.T) {
		runTool(t, "", topicCommand, "--alter", "--topic", topic, "--partitions", "3")
	})
	step("configs-alter", func(t *testing.T) {
		out := runTool(t, "", "org.apache.kafka.tools.ConfigCommand", "--alter", "--entity-type", "topics", "--entity-name", topic, "--add-config", "max.message.bytes=200000,cleanup.policy=[compact,delete]")
		wantOutput(t, out, "Completed updating config for topic "+topic)
	})
	step("configs-describe", func(t *testing.T) {
		out := runTool(t, "", "org.apache.kafka.tools.ConfigCommand", "--describe", "--entity-type", "topics", "--entity-name", topic)
		wantOutput(t, out, "max.message.bytes=200000", "cleanup.policy=compact,delete", "retention.ms=1000000")
	})
	step("topics-describe", func(t *testing.T) {
		out := runTool(t, "", topicCommand, "--describe", "--topic", topic)
		wantOutput(t, out, "PartitionCount: 3", "ReplicationFactor: 1", "retention.ms=1000000", "max.message.bytes=200000", "Partition: 2\tLeader: ")
	})
	step("log-dirs", func(t *testing.T) {
		out := runTool(t, "", "org.apache.kafka.tools.LogDirsCommand", "--describe", "--topic-list", topic)
		wantOutput(t, out, `"partition":"`+topic+`-0"`)
	})
	step("topics-delete", func(t *testing.T) {
		runTool(t, "", topicCommand, "--delete", "--topic", topic)
		testutil.EventuallyWithin(t, 10*time.Second, "the deleted topic is no longer listed", func() bool {
			for _, listed := range call(t, client(t, "franz-go"), agent.Request{Op: agent.OpMetadata}).Metadata.Topics {
				if listed.Name == topic {
					return false
				}
			}
			return true
		})
	})
}
