package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/log/recordbatch"
)

const waitTimeout = 90 * time.Second

func TestMain(m *testing.M) {
	if p := os.Getenv("PEER"); p != "" && p != string(harness.Felix) {
		fmt.Fprintln(os.Stderr, "mirror: skipped because PEER is not felix")
		return
	}
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func eventually(t *testing.T, check func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	for err := check(); err != nil; err = check() {
		if harness.Sleep(ctx, 200*time.Millisecond) != nil {
			t.Fatal(err)
		}
	}
}

// peer is one end of a mirror.
type peer struct {
	t      *testing.T
	addr   string
	client *kgo.Client
	admin  *kadm.Client
}

func newPeer(t *testing.T, addr string) *peer {
	p := &peer{t: t, addr: addr}
	p.client = p.dial()
	p.admin = kadm.NewClient(p.client)
	return p
}

func (p *peer) dial(opts ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(strings.Split(p.addr, ",")...), kgo.MetadataMinAge(50 * time.Millisecond),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.UnknownTopicRetries(-1), kgo.FetchMaxWait(time.Second),
	}, opts...)...)
	must(p.t, err)
	p.t.Cleanup(c.Close)
	return c
}

func startKafka(t *testing.T) (*peer, harness.Server) { return startProxiedKafka(t, "") }

// startProxiedKafka starts a broker whose cleaner runs at once. See harness.Options.KafkaProxy.
func startProxiedKafka(t *testing.T, proxyAddr string) (*peer, harness.Server) {
	return startKafkaWith(t, harness.Options{KafkaProxy: proxyAddr, KafkaProperties: map[string]string{
		"log.cleaner.backoff.ms": "100", "log.retention.hours": "1000", "log.retention.ms": "3600000000",
	}})
}

func startKafkaWith(t *testing.T, o harness.Options) (*peer, harness.Server) {
	t.Setenv("JDK_JAVA_OPTIONS", "-XX:TieredStopAtLevel=1") // the broker is too short-lived to gain from C2
	o.Dir = t.TempDir()
	kafka, err := harness.NewKafka(o)
	must(t, err)
	must(t, kafka.Start(t.Context()))
	t.Cleanup(func() { must(t, kafka.Kill()) })
	return newPeer(t, kafka.Addr()), kafka
}

func (p *peer) createTopic(name string, configs ...string) {
	p.t.Helper()
	values := map[string]*string{}
	for _, c := range configs {
		name, value, _ := strings.Cut(c, "=")
		values[name] = &value
	}
	_, err := p.admin.CreateTopic(p.t.Context(), 1, 1, values, name)
	must(p.t, err)
}

// trim deletes the records of partition 0 below start.
func (p *peer) trim(topic string, start int64) {
	p.t.Helper()
	res, err := p.admin.DeleteRecords(p.t.Context(), kadm.Offsets{topic: {0: {Topic: topic, At: start}}})
	must(p.t, errors.Join(err, res.Error()))
}

// produce writes one batch to partition 0. Each value is also its record's key.
func produce(t *testing.T, c *kgo.Client, topic string, values ...string) {
	t.Helper()
	var records []*kgo.Record
	for _, v := range values {
		records = append(records, &kgo.Record{Topic: topic, Key: []byte(v), Value: []byte(strings.Repeat(v, 50))})
	}
	must(t, c.ProduceSync(t.Context(), records...).FirstErr())
}

// batches describes the log of a partition. It omits gaps, leader epochs and the parts of a marker that are local.
func (p *peer) batches(topic string, partition int32) (list []string, _ error) {
	ctx := p.t.Context()
	m, err := p.admin.Metadata(ctx, topic)
	starts, startErr := p.admin.ListStartOffsets(ctx, topic)
	ends, endErr := p.admin.ListEndOffsets(ctx, topic)
	detail, exists := m.Topics[topic].Partitions[partition]
	if err := errors.Join(err, startErr, endErr, starts.Error(), ends.Error()); err != nil || !exists {
		return nil, fmt.Errorf("partition %d of %s is missing: %w", partition, topic, err)
	}
	next, end := starts[topic][partition].Offset, ends[topic][partition].Offset
	list = append(list, fmt.Sprintf("offsets %d to %d", next, end))
	for next < end {
		req, want := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
		want.Partition, want.FetchOffset, want.PartitionMaxBytes = partition, next, 8<<20
		req.Topics = []kmsg.FetchRequestTopic{
			{Topic: topic, TopicID: m.Topics[topic].ID, Partitions: []kmsg.FetchRequestTopicPartition{want}},
		}
		resp, err := req.RequestWith(ctx, p.client.Broker(int(detail.Leader)))
		if err != nil {
			return nil, err
		}
		result := resp.Topics[0].Partitions[0]
		if len(result.RecordBatches) == 0 {
			return nil, fmt.Errorf("no batch at offset %d: %w", next, kerr.ErrorForCode(result.ErrorCode))
		}
		for h, data, rest, err := recordbatch.Next(result.RecordBatches); err == nil; h, data, rest, err = recordbatch.Next(rest) {
			next, h.LeaderEpoch = h.NextOffset(), 0
			if it := recordbatch.Records(h, data[recordbatch.HeaderSize:]); h.IsControl() && it.Next() {
				key := fmt.Sprintf("%x", it.Record.Key)
				list = append(list, fmt.Sprint("marker ", h.BaseOffset, h.ProducerID, h.ProducerEpoch, h.MaxTimestamp, "/", key))
			} else if h.RecordCount > 0 || h.HasProducer() && !h.IsControl() {
				list = append(list, fmt.Sprintf("%+v", h)) // includes the checksum
			}
		}
	}
	return list, nil
}

// read returns the first n records of partition 0 that a read_committed consumer gets, as OFFSET=KEY.
func (p *peer) read(topic string, n int) (records []string) {
	c := p.dial(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	ctx, cancel := context.WithTimeout(p.t.Context(), waitTimeout)
	defer cancel()
	for len(records) < n && ctx.Err() == nil {
		c.PollFetches(ctx).EachRecord(func(r *kgo.Record) { records = append(records, fmt.Sprintf("%d=%s", r.Offset, r.Key)) })
	}
	return records
}

// target is a Felix cluster.
type target struct {
	*peer
	cluster *harness.Cluster
}

func startTarget(t *testing.T, nodes int) *target {
	return startTargetWith(t, harness.ClusterOptions{Nodes: nodes})
}

func startTargetWith(t *testing.T, o harness.ClusterOptions) *target {
	o.Dir = t.TempDir()
	c, err := harness.StartCluster(t.Context(), harness.Felix, o)
	must(t, err)
	t.Cleanup(func() { must(t, c.Stop()) })
	return &target{newPeer(t, c.Bootstrap()), c}
}

// try runs felixctl, and returns its output.
func (f *target) try(line string) (string, error) {
	felix, err := harness.FelixBinary()
	must(f.t, err)
	args := append(strings.Fields(line), "--config", f.cluster.DevFile("felixctl.toml"))
	out, err := exec.CommandContext(f.t.Context(), filepath.Join(filepath.Dir(felix), "felixctl"), args...).CombinedOutput()
	return string(out), err
}

// ctl runs felixctl, which must succeed and print each of parts.
func (f *target) ctl(line string, parts ...string) string {
	f.t.Helper()
	out, err := f.try(line)
	if err != nil {
		f.t.Fatalf("felixctl %s: %v\n%s", line, err, out)
	}
	for _, part := range parts {
		if !strings.Contains(out, part) {
			f.t.Errorf("felixctl %s does not print %q:\n%s", line, part, out)
		}
	}
	return out
}

// awaitCopy waits until both ends have the same batches.
func (f *target) awaitCopy(source *peer, topic string, partition int32) {
	f.t.Helper()
	eventually(f.t, func() error {
		want, wantErr := source.batches(topic, partition)
		got, err := f.batches(topic, partition)
		if a, b := strings.Join(got, "\n"), strings.Join(want, "\n"); a != b {
			return errors.Join(err, fmt.Errorf("%s has\n%s\nbut the source has\n%s", topic, a, b))
		}
		return errors.Join(wantErr, err)
	})
}

func (f *target) awaitState(topic, state, reason string) {
	f.t.Helper()
	eventually(f.t, func() error {
		var m apitypes.Mirror
		out := f.ctl("mirror describe m -o json")
		must(f.t, json.Unmarshal([]byte(out), &m))
		for _, got := range m.Topics {
			if got.Topic == topic && got.State == state && strings.Contains(got.Error, reason) {
				return nil
			}
		}
		return fmt.Errorf("%s is not %s (%s): %s", topic, state, reason, out)
	})
}
