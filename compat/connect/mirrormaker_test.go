package connect

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/harness"
)

const (
	mirroredPartitions  = 2
	recordsPerPartition = 20 // in each call of produce
)

// migration is a cluster that MirrorMaker copies to another one.
type migration struct {
	configs        map[string]map[string]*string // by topic
	topics         []string
	group          string
	source, target *kadm.Client
	mirror         *harness.Process
}

// TestMirrorMaker migrates records, topic configs and group offsets from Kafka with the guide's configuration, and
// checks that the group resumes at its first unread record.
func TestMirrorMaker(t *testing.T) {
	t.Setenv("JDK_JAVA_OPTIONS", "-XX:TieredStopAtLevel=1") // the broker is too short-lived to gain from C2
	dir := t.TempDir()
	kafka, err := harness.NewKafka(harness.Options{Dir: filepath.Join(dir, "source")})
	must(t, err)
	must(t, kafka.Start(t.Context()))
	t.Cleanup(func() { must(t, kafka.Kill()) })
	server := startServer(t, dir)
	producer := newClient(t, kafka.Addr())
	orders := unique("orders")
	m := &migration{
		configs: map[string]map[string]*string{
			orders:                   {"retention.ms": new("86400000")},
			"default." + orders:      {"retention.ms": new("-1"), "max.message.bytes": new("2000000")},
			"Shop.eu_west." + orders: {"cleanup.policy": new("compact,delete")},
			"_" + orders + ".":       {"compression.type": new("zstd")},
		},
		group:  unique("billing"),
		source: kadm.NewClient(producer),
		target: kadm.NewClient(newClient(t, server.Addr())),
	}
	m.createTopics(t)

	// Aborted records must not be copied. They also make the offsets differ between the clusters.
	aborter := newClient(t, kafka.Addr(), kgo.TransactionalID("aborter"), kgo.TransactionTimeout(waitTimeout))
	must(t, aborter.BeginTransaction())
	m.produce(t, aborter, "aborted")
	must(t, aborter.EndTransaction(t.Context(), kgo.TryAbort))
	history := m.produce(t, producer, "history")
	m.commit(t, history)

	m.startMirror(t, dir, kafka.Addr(), server.Addr())
	m.awaitOffsets(t, recordsPerPartition)
	m.awaitConfigs(t)
	reader := newClient(t, server.Addr(), kgo.ConsumeTopics(m.topics...))
	expectRecords(t, reader, history)

	// Changes made while MirrorMaker runs are copied too.
	m.setConfig(t, orders, "retention.ms", "172800000")
	live := m.produce(t, producer, "live")
	m.commit(t, live)
	expectRecords(t, reader, live)
	m.awaitOffsets(t, 2*recordsPerPartition)
	m.awaitConfigs(t)

	unread := m.produce(t, producer, "unread")
	expectRecords(t, reader, unread)
	must(t, errors.Join(m.mirror.Kill(), kafka.Kill()))
	member := newClient(t, server.Addr(), kgo.ConsumeTopics(m.topics...), kgo.ConsumerGroup(m.group))
	expectRecords(t, member, unread)
	expectRecords(t, member, m.produce(t, newClient(t, server.Addr()), "migrated"))
}

// TestMirrorMakerGoesBackToKafka follows "Copy from Felix to Kafka" in the guide, with topic configs which Kafka
// does not know.
func TestMirrorMakerGoesBackToKafka(t *testing.T) {
	t.Setenv("JDK_JAVA_OPTIONS", "-XX:TieredStopAtLevel=1")
	dir := t.TempDir()
	kafka, err := harness.NewKafka(harness.Options{Dir: filepath.Join(dir, "target")})
	must(t, err)
	must(t, kafka.Start(t.Context()))
	t.Cleanup(func() { must(t, kafka.Kill()) })
	server := startServer(t, dir)
	producer := newClient(t, server.Addr())
	orders := unique("orders")
	m := &migration{
		configs: map[string]map[string]*string{
			orders:           {"cleanup.policy": new("compact")},
			"shop." + orders: {"retention.ms": new("-1")},
		},
		group:  unique("billing"),
		source: kadm.NewClient(producer),
		target: kadm.NewClient(newClient(t, kafka.Addr())),
	}
	m.createTopics(t)
	// This changes nothing if the server under test is Kafka, which rejects the config.
	level := []kadm.AlterConfig{{Name: "felix.consistency", Value: new("quorum")}}
	altered, err := m.source.AlterTopicConfigs(t.Context(), level, m.topics...)
	must(t, err)
	if server.Kind() != harness.Kafka {
		must(t, errors.Join(altered[0].Err, altered[1].Err))
	}
	history := m.produce(t, producer, "history")
	m.commit(t, history)

	m.startMirror(t, dir, server.Addr(), kafka.Addr())
	m.awaitConfigs(t)
	m.awaitOffsets(t, recordsPerPartition)
	reader := newClient(t, kafka.Addr(), kgo.ConsumeTopics(m.topics...))
	expectRecords(t, reader, history)
	unread := m.produce(t, producer, "unread")
	expectRecords(t, reader, unread)

	must(t, m.mirror.Kill())
	expectRecords(t, newClient(t, kafka.Addr(), kgo.ConsumeTopics(m.topics...), kgo.ConsumerGroup(m.group)), unread)
}

func (m *migration) createTopics(t *testing.T) {
	t.Helper()
	for topic, configs := range m.configs {
		_, err := m.source.CreateTopic(t.Context(), mirroredPartitions, 1, configs, topic)
		must(t, err)
		m.topics = append(m.topics, topic)
	}
}

// startMirror starts MirrorMaker with the properties in its guide.
func (m *migration) startMirror(t *testing.T, dir, sourceAddr, targetAddr string) {
	t.Helper()
	guide, err := os.ReadFile(filepath.Join(harness.ModuleDir(), "..", "docs", "guides", "mirrormaker.md"))
	must(t, err)
	_, config, _ := strings.Cut(string(guide), "```properties\n")
	config, _, ok := strings.Cut(config, "```")
	if !ok {
		t.Fatal("the guide has no properties block")
	}
	config = strings.NewReplacer("kafka.example.com:9092", sourceAddr, "felix.example.com:9092", targetAddr).
		Replace(config)
	config += "plugin.discovery=service_load\nfelix.plugin.discovery=service_load\n" // skip slow class path scans
	file := filepath.Join(dir, "mm2.properties")
	must(t, os.WriteFile(file, []byte(config), 0o600))
	m.mirror, err = harness.StartProcess(filepath.Join(dir, "mirrormaker.log"),
		javaCommand(applicationClasspath(t), "org.apache.kafka.connect.mirror.MirrorMaker", file)...)
	must(t, err)
	killOnCleanup(t, m.mirror)
}

// produce writes records with distinct keys to every partition.
func (m *migration) produce(t *testing.T, cl *kgo.Client, phase string) (records []*kgo.Record) {
	t.Helper()
	for _, topic := range m.topics {
		for i := range int32(mirroredPartitions * recordsPerPartition) {
			records = append(records, &kgo.Record{
				Topic: topic, Partition: i % mirroredPartitions, Timestamp: time.Now().Add(-time.Hour),
				Key: fmt.Appendf(nil, "%s-%d", phase, i), Value: []byte(topic),
				Headers: []kgo.RecordHeader{{Key: "phase", Value: []byte(phase)}},
			})
		}
	}
	must(t, cl.ProduceSync(t.Context(), records...).FirstErr())
	return records
}

// commit marks records as consumed by the group on the source.
func (m *migration) commit(t *testing.T, records []*kgo.Record) {
	t.Helper()
	var offsets kadm.Offsets
	for _, r := range records {
		offsets.AddOffset(r.Topic, r.Partition, r.Offset+1, -1)
	}
	must(t, m.source.CommitAllOffsets(t.Context(), m.group, offsets))
}

// setConfig changes a topic config on the source.
func (m *migration) setConfig(t *testing.T, topic, name, value string) {
	t.Helper()
	res, err := m.source.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: name, Value: &value}}, topic)
	must(t, err)
	must(t, res[0].Err)
	m.configs[topic][name] = &value
}

// awaitOffsets waits until the group's offset in every partition of the target is want.
func (m *migration) awaitOffsets(t *testing.T, want int64) {
	t.Helper()
	await(t, m.mirror, func() error {
		offsets, err := m.target.FetchOffsets(t.Context(), m.group)
		if err != nil {
			return err
		}
		for _, topic := range m.topics {
			for partition := range int32(mirroredPartitions) {
				if got, _ := offsets.Lookup(topic, partition); got.At != want {
					return fmt.Errorf("%s/%d: committed offset %d, want %d", topic, partition, got.At, want)
				}
			}
		}
		return nil
	})
}

// awaitConfigs waits until the target has the source's topic configs.
func (m *migration) awaitConfigs(t *testing.T) {
	t.Helper()
	await(t, m.mirror, func() error {
		for topic, want := range m.configs {
			res, err := m.target.DescribeTopicConfigs(t.Context(), topic)
			if err != nil {
				return err
			}
			got := map[string]string{}
			for _, c := range res[0].Configs {
				got[c.Key] = c.MaybeValue()
			}
			for name, value := range want {
				if got[name] != *value {
					return fmt.Errorf("%s: %s is %q, want %q", topic, name, got[name], *value)
				}
			}
		}
		return nil
	})
}

// expectRecords checks that cl's next records equal want, apart from their offsets, and are in partition order.
func expectRecords(t *testing.T, cl *kgo.Client, want []*kgo.Record) {
	t.Helper()
	got := byPartition(consume(t, cl, len(want)))
	if !maps.EqualFunc(got, byPartition(want), slices.Equal) {
		t.Fatalf("got records %q\nwant %q", got, byPartition(want))
	}
}

func byPartition(records []*kgo.Record) map[string][]string {
	out := map[string][]string{}
	for _, r := range records {
		partition := fmt.Sprintf("%s/%d", r.Topic, r.Partition)
		out[partition] = append(out[partition],
			fmt.Sprintf("%s=%s %s %d", r.Key, r.Value, r.Headers, r.Timestamp.UnixMilli()))
	}
	return out
}
