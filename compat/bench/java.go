package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

var perfTestColumns = []string{"MB/s", "core-s/GB", report.ClientShare, "seconds"}

// These match the record count and the records per second in the summaries of Kafka's tools. The consumer's rate
// excludes the time to join its group.
var (
	producerSummary = regexp.MustCompile(`(\d+) records sent, ([0-9.]+) records/sec.*99\.9th`)
	consumerSummary = regexp.MustCompile(`(?m), (\d+), [0-9.]+, -?\d+, \d+, [0-9.]+, ([0-9.]+)$`)
)

// producerPerformance cross-checks the produce benchmark with Kafka's own tool.
func (b *bench) producerPerformance(ctx context.Context) {
	s := b.newScenario("produce", "perf-test", "Kafka's ProducerPerformance sends 1 KiB records in 64 KiB batches "+
		"to 4 partitions, with idempotent acks=all and 5 ms linger. Each trial includes the warm-up of the tool's JVM."+
		noSyncText, perfTestColumns...)
	if s == nil {
		return
	}
	c := b.produceComparison(rawProduceSpec(0))
	c.reuseWarmUp, c.maxTrials = true, 3
	c.setUp = func(ctx context.Context, v variant) (trial, error) {
		srv, err := b.sharedServer(ctx, v)
		if err != nil {
			return nil, err
		}
		// With --record-size, the tool would spend most of its time generating random values.
		spec, payload := rawProduceSpec(0), filepath.Join(b.work, "payload")
		err = errors.Join(os.WriteFile(payload, fmt.Appendf(nil, "%01024d", 0), 0o600),
			b.newTopics(ctx, srv, &spec, topicConfigs(v, segmentBytes)))
		return func(ctx context.Context, window time.Duration) (report.Figures, error) {
			const recordsPerSecond = 400_000
			return runPerfTest(ctx, srv, producerSummary, "ProducerPerformance", "--topic", spec.Topic,
				"--num-records", strconv.Itoa(int(recordsPerSecond*window.Seconds())), "--payload-file", payload,
				"--throughput", "-1", "--command-property", "acks=all", "linger.ms=5", "batch.size=65536")
		}, err
	}
	b.compare(ctx, s, c)
	s.Compare("felix", "kafka", throughputTargets(0, 0)...)
}

// consumerPerformance cross-checks the consume benchmark with Kafka's own tool.
func (b *bench) consumerPerformance(ctx context.Context, all datasets) {
	s := b.newScenario("consume", "perf-test", "Kafka's ConsumerPerformance reads the data of `consume/plaintext` once. "+
		"Each trial includes the warm-up of the tool's JVM.", perfTestColumns...)
	if s == nil {
		return
	}
	c := b.consumeComparison(all, func(ctx context.Context, d *dataset, _ time.Duration) (report.Figures, error) {
		return runPerfTest(ctx, d.srv, consumerSummary, "ConsumerPerformance", "--topic", d.spec.Topic,
			"--num-records", strconv.FormatInt(d.records, 10), "--group", b.newTopicName(), "--timeout", "60000")
	})
	c.reuseWarmUp, c.maxTrials = true, 3
	b.compare(ctx, s, c)
	s.Compare("felix", "kafka", throughputTargets(0, 0)...)
}

// runPerfTest runs one of Kafka's tools with 1 KiB records.
func runPerfTest(
	ctx context.Context, srv *server.Server, summary *regexp.Regexp, tool string, args ...string,
) (report.Figures, error) {
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "java", "-Xmx512m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
		"-cp", filepath.Join(harness.KafkaJars(), "*"), "org.apache.kafka.tools."+tool, "--bootstrap-server", srv.Addr)
	cmd.Args = append(cmd.Args, args...)
	before, beforeErr := harness.CPUTime(srv.PID())
	out, runErr := cmd.CombinedOutput()
	after, afterErr := harness.CPUTime(srv.PID())
	m := summary.FindSubmatch(out)
	if err := errors.Join(beforeErr, runErr, afterErr); err != nil || m == nil {
		return nil, fmt.Errorf("%s: %w: %s", tool, orNoResult(err), out[max(0, len(out)-1000):])
	}
	records, recordsErr := strconv.ParseFloat(string(m[1]), 64)
	rate, rateErr := strconv.ParseFloat(string(m[2]), 64)
	serverCPU := (after - before).Seconds()
	clientCPU := (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds()
	return report.Figures{
		"MB/s": rate * 1024 / 1e6, "core-s/GB": serverCPU / (records * 1024 / 1e9), "seconds": records / rate,
		report.ClientShare: 100 * clientCPU / (clientCPU + serverCPU),
	}, errors.Join(recordsErr, rateErr)
}
