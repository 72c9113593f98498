package servertest_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/server/servertest"
)

const (
	// tieredRecordBytes makes ten records fill a segment of the smallest size.
	tieredRecordBytes = 100_000
	recordsPerSegment = 10
)

// The special timestamps of ListOffsets.
const (
	atEnd, atStart, atMaxTimestamp, atLocalStart, atLastUploaded, atNextUpload = -1, -2, -3, -4, -5, -6
)

// tieredCluster is one or three nodes that share an object store.
type tieredCluster struct {
	t       *testing.T
	store   *storetest.Memory
	cluster *servertest.Cluster
	kafka   *kgo.Client
	admin   *kadm.Client
}

func startTiered(t *testing.T, nodes int, options ...servertest.Option) *tieredCluster {
	c := &tieredCluster{t: t, store: storetest.NewMemory()}
	if nodes == 1 {
		s := servertest.Start(t, options...)
		s.SetTierStore(c.store)
		s.Restart()
		c.cluster = &servertest.Cluster{Nodes: []*servertest.Server{s}}
	} else {
		c.cluster = servertest.NewCluster(t, nodes, options...)
		for _, n := range c.cluster.Nodes {
			n.SetTierStore(c.store)
		}
		c.cluster.Start()
	}
	c.kafka = c.dial(kgo.ProducerBatchCompression(kgo.NoCompression()))
	c.admin = kadm.NewClient(c.kafka)
	return c
}

func (c *tieredCluster) dial(opts ...kgo.Opt) *kgo.Client {
	return dialKafka(c.t, c.cluster.KafkaAddrs(), opts...)
}

func (c *tieredCluster) native() *client.Client {
	native, err := client.Connect(memnet.Context(c.t), c.cluster.ClientConfig())
	must(c.t, err)
	c.t.Cleanup(func() { _ = native.Close() })
	return native
}

// create creates a tiered topic with small segments, which keeps only the active one locally. Each config is name=value.
func (c *tieredCluster) create(topic string, partitions int32, configs ...string) {
	c.t.Helper()
	all := map[string]*string{
		"remote.storage.enable": new("true"), "segment.bytes": new("1048576"), "local.retention.bytes": new("1"),
		"retention.ms": new("-1"),
	}
	for _, config := range configs {
		name, value, _ := strings.Cut(config, "=")
		all[name] = &value
	}
	within(c.t, 10*time.Second, func() error { // the nodes may not agree on their store yet
		_, err := c.admin.CreateTopic(c.t.Context(), partitions, -1, all, topic)
		return err
	})
}

func (c *tieredCluster) alter(topic string, configs ...string) {
	c.t.Helper()
	var changes []kadm.AlterConfig
	for _, config := range configs {
		name, value, _ := strings.Cut(config, "=")
		changes = append(changes, kadm.AlterConfig{Name: name, Value: &value})
	}
	results, err := c.admin.AlterTopicConfigs(c.t.Context(), changes, topic)
	must(c.t, err)
	if r := results[0]; r.Err != nil {
		c.t.Fatal(r.Err, r.ErrMessage)
	}
}

// tieredValue returns a large value that begins with n.
func tieredValue(n int64) []byte {
	value := make([]byte, tieredRecordBytes)
	copy(value, strconv.FormatInt(n, 10)+" ")
	return value
}

func valueNumber(value []byte) int64 {
	text, _, _ := strings.Cut(string(value[:min(len(value), 20)]), " ")
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}

// produce writes the records with the offsets [from, end) to partition 0, one per batch.
func (c *tieredCluster) produce(topic string, from, end int64) {
	c.t.Helper()
	for n := from; n < end; n++ {
		r, err := c.kafka.ProduceSync(c.t.Context(), &kgo.Record{Topic: topic, Value: tieredValue(n)}).First()
		if err != nil || r.Offset != n {
			c.t.Fatalf("record %d got offset %d, %v", n, r.Offset, err)
		}
	}
}

// listOffset sends ListOffsets for partition 0.
func (c *tieredCluster) listOffset(topic string, timestamp int64) (kmsg.ListOffsetsResponseTopicPartition, error) {
	req, p := kmsg.NewPtrListOffsetsRequest(), kmsg.NewListOffsetsRequestTopicPartition()
	p.Timestamp = timestamp
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}}}
	resp, err := req.RequestWith(c.t.Context(), c.kafka)
	if err != nil {
		return kmsg.ListOffsetsResponseTopicPartition{}, err
	}
	result := resp.Topics[0].Partitions[0]
	return result, kerr.ErrorForCode(result.ErrorCode)
}

func (c *tieredCluster) awaitOffset(topic string, timestamp, want int64) {
	c.t.Helper()
	within(c.t, 2*time.Minute, func() error {
		if got, err := c.listOffset(topic, timestamp); err != nil || got.Offset != want {
			return fmt.Errorf("ListOffsets(%d) of %s = %d, %w; want %d", timestamp, topic, got.Offset, err, want)
		}
		return nil
	})
}

// consumer reads partition 0 from the given offset, and fails instead of resetting its position.
func (c *tieredCluster) consumer(topic string, from int64, opts ...kgo.Opt) *kgo.Client {
	return c.dial(append(opts, kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NoResetOffset().At(from)}}))...)
}

// consume checks that the consumer gets exactly the records [from, end) next.
func consume(ctx context.Context, consumer *kgo.Client, from, end int64) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	for next := from; next < end; {
		fetches := consumer.PollRecords(ctx, int(end-next))
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("at offset %d: %w", next, err)
		}
		for r := range fetches.RecordsAll() {
			if r.Offset != next || valueNumber(r.Value) != next {
				return fmt.Errorf("got record %d at offset %d, want %d", valueNumber(r.Value), r.Offset, next)
			}
			next++
		}
	}
	return nil
}

func (c *tieredCluster) expect(topic string, from, end int64) {
	c.t.Helper()
	consumer := c.consumer(topic, from)
	defer consumer.Close()
	must(c.t, consume(c.t.Context(), consumer, from, end))
}

// objects returns the sorted names in the store that have the given suffix.
func (c *tieredCluster) objects(suffix string) []string {
	names := slices.Sorted(maps.Keys(c.store.Objects()))
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, suffix) })
}

// awaitObjects waits until the store has n objects with records, and a manifest unless n is 0.
func (c *tieredCluster) awaitObjects(limit time.Duration, n int) {
	c.t.Helper()
	within(c.t, limit, func() error {
		if records, manifests := c.objects(".records"), c.objects(".manifest"); len(records) != n || len(manifests) != min(n, 1) {
			return fmt.Errorf("want %d objects, got %q and %q", n, records, manifests)
		}
		return nil
	})
}

// localSegments counts a node's segment files that are at least half full.
func localSegments(s *servertest.Server) (n int) {
	_ = filepath.WalkDir(filepath.Join(s.DataDir(), "shards"), func(name string, d fs.DirEntry, err error) error {
		if err == nil && strings.HasSuffix(name, ".log") {
			if info, err := d.Info(); err == nil && info.Size() > 5*tieredRecordBytes {
				n++
			}
		}
		return nil
	})
	return n
}

func (c *tieredCluster) awaitLocalSegments(want int) {
	c.t.Helper()
	within(c.t, 2*time.Minute, func() (err error) {
		for _, n := range c.cluster.Nodes {
			if got := localSegments(n); got != want {
				err = errors.Join(err, fmt.Errorf("%s has %d segments, want %d", n.ID(), got, want))
			}
		}
		return err
	})
}

func (c *tieredCluster) leader(topic string) *servertest.Server {
	c.t.Helper()
	var leader *servertest.Server
	within(c.t, time.Minute, func() error {
		m, err := c.admin.Metadata(c.t.Context(), topic)
		for _, b := range m.Brokers {
			for _, n := range c.cluster.Nodes {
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

func TestTieredTopicIsOneLogForEveryKindOfReader(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c, ctx := startTiered(t, 3), t.Context()
		c.create("t", 1)
		c.awaitOffset("t", atLastUploaded, -1)
		c.awaitOffset("t", atNextUpload, -1)
		c.produce("t", 0, 40)
		for timestamp, want := range map[int64]int64{atStart: 0, atLocalStart: 30, atLastUploaded: 29, atNextUpload: 30} {
			c.awaitOffset("t", timestamp, want)
		}
		c.awaitObjects(time.Minute, 3)
		c.awaitLocalSegments(1)
		for _, n := range c.cluster.Nodes {
			n.Restart()
		}
		c.expect("t", 0, 40)

		native, stream := c.native(), client.Stream{Name: "t"}
		check := func(reader string, want, offset int64, value []byte) {
			t.Helper()
			if offset != want || valueNumber(value) != want {
				t.Fatalf("%s: got record %d at offset %d, want %d", reader, valueNumber(value), offset, want)
			}
		}
		next := int64(0)
		for r, err := range native.Records(ctx, stream, 0, client.ReadOptions{}) {
			must(t, err)
			check("read", next, r.Offset, r.Value)
			next++
		}
		if next != 40 {
			t.Errorf("read %d records", next)
		}
		c.leader("t").Restart() // empties the cache
		sub, err := native.Subscribe(ctx, stream, client.SubscribeOptions{Start: client.Earliest()})
		must(t, err)
		for want := range int64(40) {
			e, err := sub.Next(ctx)
			must(t, err)
			check("subscription", want, e.Offset, e.Value)
		}
		must(t, sub.Close())
		c.leader("t").Restart()
		for want := int64(0); want < 40; {
			jobs, err := native.Queue(stream, "g").Poll(ctx, 0, client.PollOptions{Wait: time.Second, Visibility: time.Hour})
			must(t, err)
			for _, j := range jobs {
				check("queue", want, j.Offset, j.Value)
				want++
			}
		}

		_, err = c.admin.DeleteRecords(ctx, kadm.Offsets{"t": {0: {Topic: "t", At: 15}}})
		must(t, err)
		for timestamp, want := range map[int64]int64{atStart: 15, atLocalStart: 30, atLastUploaded: 29, atNextUpload: 30} {
			c.awaitOffset("t", timestamp, want)
		}
		c.awaitObjects(time.Minute, 2)
		c.expect("t", 15, 40)

		c.alter("t", "remote.storage.enable=false", "remote.log.delete.on.disable=true")
		for timestamp, want := range map[int64]int64{atStart: 30, atLocalStart: 30, atLastUploaded: -1, atNextUpload: -1} {
			c.awaitOffset("t", timestamp, want)
		}
		c.awaitObjects(time.Minute, 0)
		c.expect("t", 30, 40)
	})
}
