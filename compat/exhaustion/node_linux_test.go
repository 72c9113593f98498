package exhaustion

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/log/recordbatch"
)

const (
	timeout    = time.Minute
	valueBytes = 32 << 10
)

// node is a server with a client that remembers every acknowledged record.
type node struct {
	harness.Server
	t      *testing.T
	client *kgo.Client
	admin  *kadm.Client
	ids    map[string]kadm.TopicID
	sent   int
	acked  map[string]map[position]string // record keys by topic
}

type position struct {
	partition int32
	offset    int64
}

func skipUnlessFelix(t *testing.T) {
	t.Helper()
	if peer := os.Getenv("PEER"); peer != "" && peer != string(harness.Felix) {
		t.Skip("requires a local Felix server")
	}
}

// startNode starts a server. If mountOptions is not empty, its data directory is a tmpfs with those options.
func startNode(t *testing.T, mountOptions string, o harness.Options) *node {
	t.Helper()
	skipUnlessFelix(t)
	t.Parallel()
	o.Dir = t.TempDir()
	server, err := harness.NewFelix(o)
	n := &node{Server: server, t: t, ids: map[string]kadm.TopicID{}, acked: map[string]map[position]string{}}
	n.must(err)
	if mountOptions != "" {
		err := syscall.Mount("felix-test", n.DataDir(), "tmpfs", 0, mountOptions)
		if errors.Is(err, os.ErrPermission) {
			t.Skip("requires permission to mount a tmpfs")
		}
		n.must(err)
		t.Cleanup(func() { n.must(syscall.Unmount(n.DataDir(), syscall.MNT_DETACH)) })
	}
	t.Cleanup(func() {
		if err := n.Stop(); err != nil || t.Failed() {
			log := n.log()
			t.Errorf("stop: %v; the server log ends with:\n%s", err, log[max(0, len(log)-3000):])
		}
	})
	n.restart()
	return n
}

// restart stops the server if it is running, starts it and connects a new client.
func (n *node) restart() {
	n.t.Helper()
	n.must(n.Restart(n.t.Context()))
	client, err := kgo.NewClient(kgo.SeedBrokers(n.Addr()), kgo.RequestRetries(0), kgo.ConnIdleTimeout(5*timeout))
	n.must(err)
	n.t.Cleanup(client.Close)
	n.client, n.admin = client, kadm.NewClient(client)
}

func (n *node) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// retry calls f until it succeeds.
func (n *node) retry(f func() error) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), timeout)
	defer cancel()
	for err := f(); err != nil; err = f() {
		if harness.Sleep(ctx, 20*time.Millisecond) != nil {
			n.t.Fatalf("still failing after %v: %v", timeout, err)
		}
	}
}

// log returns the server's diagnostic output.
func (n *node) log() []byte {
	b, err := os.ReadFile(n.LogPath())
	n.must(err)
	return b
}

// create creates a topic. configs holds pairs of names and values.
func (n *node) create(topic string, partitions int32, configs ...string) error {
	values := map[string]*string{}
	for i := 0; i < len(configs); i += 2 {
		values[configs[i]] = &configs[i+1]
	}
	res, err := n.admin.CreateTopic(n.t.Context(), partitions, 1, values, topic)
	n.ids[topic], n.acked[topic] = res.ID, map[position]string{}
	return err
}

// alter sets one topic config.
func (n *node) alter(topic, name, value string) {
	n.t.Helper()
	res, err := n.admin.AlterTopicConfigs(n.t.Context(), []kadm.AlterConfig{{Name: name, Value: &value}}, topic)
	n.must(err)
	n.must(res[0].Err)
}

// produce sends one record without retrying. Keys repeat, so that compaction has records to remove.
func (n *node) produce(topic string, partition int32) error {
	n.sent++
	key := fmt.Sprint(n.sent % 7)
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
	b.Append(time.Now().UnixMilli(), []byte(key), bytes.Repeat([]byte(key), valueBytes))
	batch, err := b.Build()
	n.must(err)
	req := kmsg.ProduceRequest{Acks: -1, TimeoutMillis: 60_000, Topics: []kmsg.ProduceRequestTopic{{
		Topic: topic, TopicID: n.ids[topic],
		Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: batch}},
	}}}
	res, err := req.RequestWith(n.t.Context(), n.client.SeedBrokers()[0])
	if err != nil {
		return err
	}
	p := res.Topics[0].Partitions[0]
	if p.ErrorCode == 0 {
		n.acked[topic][position{partition, p.BaseOffset}] = key
	}
	return kerr.ErrorForCode(p.ErrorCode)
}

// fill produces to the partitions in turn until it gets a storage error.
func (n *node) fill(topic string, partitions int32) {
	n.t.Helper()
	for i := range int32(10_000) {
		err := n.produce(topic, i%partitions)
		if errors.Is(err, kerr.KafkaStorageError) {
			return
		}
		n.must(err)
	}
	n.t.Fatal("no storage error")
}

// fillExternally fills the data volume with one file, as another program might, and returns the file's path.
func (n *node) fillExternally() string {
	n.t.Helper()
	name := filepath.Join(n.DataDir(), "other")
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	n.must(err)
	for block := make([]byte, 1<<20); err == nil; {
		_, err = f.Write(block)
	}
	n.must(f.Close())
	return name
}

// verify checks that the topic has the acknowledged records, with no others between them.
func (n *node) verify(topic string) {
	n.t.Helper()
	consumer, err := kgo.NewClient(kgo.SeedBrokers(n.Addr()), kgo.ConsumeTopics(topic),
		kgo.FetchMaxWait(50*time.Millisecond))
	n.must(err)
	defer consumer.Close()
	ctx, cancel := context.WithTimeout(n.t.Context(), timeout)
	defer cancel()
	for left := len(n.acked[topic]); left > 0; {
		fetches := consumer.PollFetches(ctx)
		n.must(fetches.Err())
		for _, r := range fetches.Records() {
			key := n.acked[topic][position{r.Partition, r.Offset}]
			if !bytes.Equal(r.Value, bytes.Repeat([]byte(key), valueBytes)) {
				n.t.Fatalf("%s/%d: offset %d is not the acknowledged record", topic, r.Partition, r.Offset)
			}
			left--
		}
	}
}

// commit commits a consumer group offset for partition 0 of topic.
func (n *node) commit(topic string, offset int64) error {
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, offset, -1)
	return n.admin.CommitAllOffsets(n.t.Context(), "group", offsets)
}

func (n *node) verifyCommit(topic string, want int64) {
	n.t.Helper()
	n.retry(func() error {
		offsets, err := n.admin.FetchOffsets(n.t.Context(), "group")
		if got := offsets[topic][0].At; err == nil && got != want {
			n.t.Fatalf("committed offset is %d, want %d", got, want)
		}
		return err
	})
}
