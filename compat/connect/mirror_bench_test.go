package connect

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/compat/harness"
)

const (
	benchTopic, benchPartitions = "history", 6
	benchRecordBytes            = 1000
	// The first gigabyte warms up the JVM, and is not measured.
	warmupRecords, measuredRecords = 1_000_000, 5_000_000
	liveTopic, liveRate            = "live", 10_000
)

// tunedMirrorMaker gives MirrorMaker large batches and one task for each core. It copies only records.
const tunedMirrorMaker = `clusters=kafka,felix
kafka->felix.enabled=true
kafka->felix.topics=history,live
replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy
tasks.max=2
felix.producer.batch.size=524288
felix.producer.linger.ms=5
kafka.consumer.max.poll.records=5000
kafka.consumer.receive.buffer.bytes=-1
felix.producer.send.buffer.bytes=-1
offset-syncs.topic.location=target
emit.heartbeats.enabled=false
emit.checkpoints.enabled=false
sync.topic.acls.enabled=false
sync.topic.configs.enabled=false
replication.factor=1
checkpoints.topic.replication.factor=1
heartbeats.topic.replication.factor=1
offset-syncs.topic.replication.factor=1
config.storage.replication.factor=1
offset.storage.replication.factor=1
status.storage.replication.factor=1
plugin.discovery=service_load
felix.plugin.discovery=service_load
`

// copyResult holds the measurements of one way to copy.
type copyResult struct {
	took, cpu time.Duration // for measuredRecords; the CPU time excludes the source
	p99       time.Duration // from the call to produce on the source until a consumer of the copy has the record
}

// BenchmarkMirrorAgainstMirrorMaker copies 5 GB from Kafka to one Felix node in both ways. Run it with -benchtime 1x.
func BenchmarkMirrorAgainstMirrorMaker(b *testing.B) {
	ctx := b.Context()
	kafka, err := harness.NewKafka(harness.Options{Dir: b.TempDir()})
	must(b, err)
	must(b, kafka.Start(ctx))
	b.Cleanup(func() { must(b, kafka.Kill()) })
	producer := newClient(b, kafka.Addr(), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProducerBatchMaxBytes(64<<10), kgo.ProducerLinger(time.Millisecond))
	_, err = kadm.NewClient(producer).CreateTopics(ctx, benchPartitions, 1, nil, benchTopic, liveTopic)
	must(b, err)
	value := make([]byte, benchRecordBytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	for i := range int32(warmupRecords + measuredRecords) {
		producer.Produce(ctx, &kgo.Record{Topic: benchTopic, Partition: i % benchPartitions, Value: value}, nil)
	}
	must(b, producer.Flush(ctx))

	maker := measureCopy(b, producer, func(felix *harness.Cluster) *harness.Process {
		file := filepath.Join(b.TempDir(), "mm2.properties")
		must(b, os.WriteFile(file, []byte(tunedMirrorMaker+
			"kafka.bootstrap.servers="+kafka.Addr()+"\nfelix.bootstrap.servers="+felix.Bootstrap()+"\n"), 0o600))
		p, err := harness.StartProcess(file+".log", "java", "-Xmx1g", "-XX:+UseParallelGC", "-cp", applicationClasspath(b),
			"org.apache.kafka.connect.mirror.MirrorMaker", file)
		must(b, err)
		return p
	})
	mirror := measureCopy(b, producer, func(felix *harness.Cluster) *harness.Process {
		must(b, felix.CallAPI(ctx, http.MethodPost, "/v1/mirrors", apitypes.MirrorRequest{
			Name: "m", MirrorSettings: apitypes.MirrorSettings{Addresses: &[]string{kafka.Addr()}},
		}, nil))
		return nil
	})
	b.Logf("mirror: %v; MirrorMaker: %v (time, CPU time, lag at p99)",
		[]time.Duration{mirror.took, mirror.cpu, mirror.p99}, []time.Duration{maker.took, maker.cpu, maker.p99})
	b.ReportMetric(maker.took.Seconds()/mirror.took.Seconds(), "rate-ratio")
	b.ReportMetric(mirror.cpu.Seconds()/maker.cpu.Seconds(), "cpu-ratio")
	b.ReportMetric(mirror.p99.Seconds()*1000, "p99-lag-ms")
}

// measureCopy starts a node, and calls start to begin copying. start returns the process that copies, if any.
func measureCopy(b *testing.B, producer *kgo.Client, start func(*harness.Cluster) *harness.Process) (r copyResult) {
	ctx, cancel := context.WithTimeout(b.Context(), 10*time.Minute)
	defer cancel()
	felix, err := harness.StartCluster(ctx, harness.Felix, harness.ClusterOptions{Nodes: 1})
	must(b, err)
	defer func() { must(b, felix.Stop()) }()
	pids := []int{felix.Nodes[0].PID()}
	if p := start(felix); p != nil {
		defer func() { must(b, p.Kill()) }()
		pids = append(pids, p.PID())
	}
	admin := kadm.NewClient(newClient(b, felix.Bootstrap()))
	reach := func(records int64) (copied int64, _ time.Time, cpu time.Duration) {
		for copied < records {
			must(b, harness.Sleep(ctx, 50*time.Millisecond))
			ends, _ := admin.ListEndOffsets(ctx, benchTopic) // the topic may not exist yet
			copied = 0
			ends.Each(func(o kadm.ListedOffset) { copied += max(o.Offset, 0) })
		}
		cpu, err := harness.CPUTime(pids...)
		must(b, err)
		return copied, time.Now(), cpu
	}
	first, began, cpuBefore := reach(warmupRecords)
	last, ended, cpuAfter := reach(warmupRecords + measuredRecords)
	scale := measuredRecords / float64(last-first)
	r.took, r.cpu = time.Duration(scale*float64(ended.Sub(began))), time.Duration(scale*float64(cpuAfter-cpuBefore))
	r.p99 = measureLag(ctx, b, producer, newClient(b, felix.Bootstrap(), kgo.ConsumeTopics(liveTopic)))
	return r
}

// measureLag writes liveRate records a second for 25 s, and returns the 99th percentile of the last 15 s.
func measureLag(ctx context.Context, b *testing.B, producer, consumer *kgo.Client) time.Duration {
	const warmup, measured = 10 * liveRate, 15 * liveRate
	start := time.Now()
	dueAt := func(i int) time.Time { return start.Add(time.Duration(i) * time.Second / liveRate) }
	var producing sync.WaitGroup
	defer producing.Wait()
	producing.Go(func() {
		for i := range warmup + measured {
			time.Sleep(time.Until(dueAt(i)))
			value := make([]byte, benchRecordBytes)
			binary.BigEndian.PutUint64(value, uint64(dueAt(i).UnixNano()))
			producer.Produce(ctx, &kgo.Record{Topic: liveTopic, Partition: int32(i % benchPartitions), Value: value}, nil)
		}
	})
	var lags []time.Duration
	for len(lags) < measured {
		fetches := consumer.PollFetches(ctx)
		must(b, errors.Join(ctx.Err(), fetches.Err()))
		fetches.EachRecord(func(r *kgo.Record) {
			if due := time.Unix(0, int64(binary.BigEndian.Uint64(r.Value))); !due.Before(dueAt(warmup)) {
				lags = append(lags, time.Since(due))
			}
		})
	}
	slices.Sort(lags)
	return lags[len(lags)*99/100]
}
