package testcluster

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

const (
	// RecordBytes makes ten records fill a segment of the smallest size.
	RecordBytes = 100_000
	// RecordsPerSegment is the number of such records in a segment.
	RecordsPerSegment = 10
)

// The special timestamps of ListOffsets.
const (
	AtEnd = -1 - iota
	AtStart
	AtMaxTimestamp
	AtLocalStart
	AtLastUploaded
	AtNextUpload
)

// Tiered is one or three nodes that share an object store. It runs under memnet.Test.
type Tiered struct {
	T       *testing.T
	Store   *storetest.Memory
	Cluster *servertest.Cluster
	Kafka   *kgo.Client
	Admin   *kadm.Client
}

// StartTiered starts the nodes and connects a client that does not compress.
func StartTiered(t *testing.T, nodes int, options ...servertest.Option) *Tiered {
	c := &Tiered{T: t, Store: storetest.NewMemory()}
	if nodes == 1 {
		c.Cluster = Start(t, 1, options...)
		c.Cluster.Nodes[0].SetTierStore(c.Store)
		c.Cluster.Nodes[0].Restart()
	} else {
		c.Cluster = servertest.NewCluster(t, nodes, options...)
		for _, n := range c.Cluster.Nodes {
			n.SetTierStore(c.Store)
		}
		c.Cluster.Start()
	}
	c.Kafka = c.Dial(kgo.ProducerBatchCompression(kgo.NoCompression()))
	c.Admin = kadm.NewClient(c.Kafka)
	return c
}

// Dial returns a new client of all nodes.
func (c *Tiered) Dial(opts ...kgo.Opt) *kgo.Client {
	return DialKafka(c.T, c.Cluster.KafkaAddrs(), opts...)
}

// Create creates a tiered topic with small segments, which keeps only the active one locally. Each config is
// name=value.
func (c *Tiered) Create(topic string, partitions int32, configs ...string) {
	c.T.Helper()
	all := map[string]*string{
		"remote.storage.enable": new("true"), "segment.bytes": new("1048576"), "local.retention.bytes": new("1"),
		"retention.ms": new("-1"),
	}
	for _, config := range configs {
		name, value, _ := strings.Cut(config, "=")
		all[name] = &value
	}
	testutil.Within(c.T, 10*time.Second, func() error { // the nodes may not agree on their store yet
		_, err := c.Admin.CreateTopic(c.T.Context(), partitions, -1, all, topic)
		return err
	})
}

// Alter sets configs of a topic, each as name=value.
func (c *Tiered) Alter(topic string, configs ...string) {
	c.T.Helper()
	var changes []kadm.AlterConfig
	for _, config := range configs {
		name, value, _ := strings.Cut(config, "=")
		changes = append(changes, kadm.AlterConfig{Name: name, Value: &value})
	}
	results, err := c.Admin.AlterTopicConfigs(c.T.Context(), changes, topic)
	testutil.Must(c.T, err)
	if r := results[0]; r.Err != nil {
		c.T.Fatal(r.Err, r.ErrMessage)
	}
}

// Value returns a large value that begins with n.
func Value(n int64) []byte {
	value := make([]byte, RecordBytes)
	copy(value, strconv.FormatInt(n, 10)+" ")
	return value
}

// ValueNumber returns the number that was passed to Value.
func ValueNumber(value []byte) int64 {
	text, _, _ := strings.Cut(string(value[:min(len(value), 20)]), " ")
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}

// Produce writes the records with the offsets [from, end) to partition 0, one per batch.
func (c *Tiered) Produce(topic string, from, end int64) {
	c.T.Helper()
	for n := from; n < end; n++ {
		r, err := c.Kafka.ProduceSync(c.T.Context(), &kgo.Record{Topic: topic, Value: Value(n)}).First()
		if err != nil || r.Offset != n {
			c.T.Fatalf("record %d got offset %d, %v", n, r.Offset, err)
		}
	}
}

// ListOffset sends ListOffsets for partition 0.
func (c *Tiered) ListOffset(topic string, timestamp int64) (kmsg.ListOffsetsResponseTopicPartition, error) {
	req, p := kmsg.NewPtrListOffsetsRequest(), kmsg.NewListOffsetsRequestTopicPartition()
	p.Timestamp = timestamp
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}}}
	resp, err := req.RequestWith(c.T.Context(), c.Kafka)
	if err != nil {
		return kmsg.ListOffsetsResponseTopicPartition{}, err
	}
	result := resp.Topics[0].Partitions[0]
	return result, kerr.ErrorForCode(result.ErrorCode)
}

// AwaitOffset waits until ListOffset returns want.
func (c *Tiered) AwaitOffset(topic string, timestamp, want int64) {
	c.T.Helper()
	testutil.Within(c.T, 2*time.Minute, func() error {
		if got, err := c.ListOffset(topic, timestamp); err != nil || got.Offset != want {
			return fmt.Errorf("ListOffsets(%d) of %s = %d, %w; want %d", timestamp, topic, got.Offset, err, want)
		}
		return nil
	})
}

// Consumer reads partition 0 from the given offset, and fails instead of resetting its position.
func (c *Tiered) Consumer(topic string, from int64, opts ...kgo.Opt) *kgo.Client {
	return c.Dial(append(opts, kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NoResetOffset().At(from)}}))...)
}

// Consume checks that the consumer gets exactly the records [from, end) next.
func Consume(ctx context.Context, consumer *kgo.Client, from, end int64) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	for next := from; next < end; {
		fetches := consumer.PollRecords(ctx, int(end-next))
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("at offset %d: %w", next, err)
		}
		for r := range fetches.RecordsAll() {
			if r.Offset != next || ValueNumber(r.Value) != next {
				return fmt.Errorf("got record %d at offset %d, want %d", ValueNumber(r.Value), r.Offset, next)
			}
			next++
		}
	}
	return nil
}

// Expect checks that a new consumer of partition 0 gets the records [from, end).
func (c *Tiered) Expect(topic string, from, end int64) {
	c.T.Helper()
	consumer := c.Consumer(topic, from)
	defer consumer.Close()
	testutil.Must(c.T, Consume(c.T.Context(), consumer, from, end))
}

// Leader waits until partition 0 has a leader, and returns it.
func (c *Tiered) Leader(topic string) *servertest.Server {
	c.T.Helper()
	var leader *servertest.Server
	testutil.Within(c.T, time.Minute, func() error {
		m, err := c.Admin.Metadata(c.T.Context(), topic)
		for _, b := range m.Brokers {
			for _, n := range c.Cluster.Nodes {
				if b.NodeID == m.Topics[topic].Partitions[0].Leader && n.Addrs().Kafka == fmt.Sprint(b.Host, ":", b.Port) {
					leader = n
					return nil
				}
			}
		}
		return errors.Join(err, errors.New("no leader"))
	})
	return leader
}

// FailStore makes every request to the store fail.
func (c *Tiered) FailStore() {
	c.Store.SetHook(func(context.Context, storetest.Op, string, func() error) error {
		return errors.New("connection refused")
	})
}

// DelayStore makes every request to the store succeed after d.
func (c *Tiered) DelayStore(d time.Duration) {
	c.Store.SetHook(func(ctx context.Context, _ storetest.Op, _ string, do func() error) error {
		if err := await.Sleep(ctx, d); err != nil {
			return err
		}
		return do()
	})
}
