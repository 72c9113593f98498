package server

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// Each of these amounts exceeds its limit on a full node with a 16 MiB budget.
const (
	excessPartitions = 900
	excessProducers  = 1400
	excessOffsets    = 200
)

// overBudgetNode is a node whose stored state exceeds its memory budget. Topic "wide" has too many partitions, topic
// "busy" has too many producers, and group "large" has too many offsets.
type overBudgetNode struct {
	*fixtureNode
	dir string
	raw *kgo.Broker
}

func (n *overBudgetNode) start(t *testing.T, size string) {
	t.Helper()
	n.fixtureNode = startFixtureNode(t, n.dir, "FELIX_MEMORY_BUDGET_BYTES="+size,
		"FELIX_DURABLE_RETENTION_INTERVAL_SECONDS=1")
	n.raw = newKafkaClient(t, n.Addrs().Kafka, kgo.MaxVersions(kversion.V3_0_0())).SeedBrokers()[0]
}

func newOverBudgetNode(t *testing.T) *overBudgetNode {
	t.Helper()
	n := &overBudgetNode{dir: t.TempDir()}
	n.start(t, "128MiB")
	_, err := n.kadm.CreateTopic(t.Context(), 1, 1, map[string]*string{
		"cleanup.policy": new("compact"), "min.cleanable.dirty.ratio": new("0"),
	}, "compacted")
	noError(t, err, n.create(t, "wide", excessPartitions), n.create(t, "busy", 1), n.create(t, activeTopic, 1))
	n.write(t, activeTopic, 0, 2)
	for i := range int64(excessProducers) {
		noError(t, n.produceAs(t, "busy", i, 0, i))
	}
	n.commit(t, fixtureGroup, activeTopic, 1)
	noError(t, n.commitWide(t, "large", excessOffsets))
	n.stop(t)
	n.start(t, "16MiB")
	n.memory.Share(budget.DurableCaches).Charge(16 << 20) // leaves nothing to borrow
	return n
}

func (n *overBudgetNode) create(t *testing.T, topic string, partitions int32) error {
	_, err := n.kadm.CreateTopic(t.Context(), partitions, 1, nil, topic)
	return err
}

// commitWide commits offsets with large metadata for the first partitions of topic "wide".
func (n *overBudgetNode) commitWide(t *testing.T, group string, partitions int32) error {
	var offsets kadm.Offsets
	for p := range partitions {
		offsets.Add(kadm.Offset{Topic: "wide", Partition: p, LeaderEpoch: -1, Metadata: strings.Repeat("m", 4000)})
	}
	return n.kadm.CommitAllOffsets(t.Context(), group, offsets)
}

// produceAs sends one idempotent batch without retries. If it is accepted, it must be stored at offset want.
func (n *overBudgetNode) produceAs(t *testing.T, topic string, producer int64, sequence int32, want int64) error {
	t.Helper()
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{
		Producer: &recordbatch.Producer{ID: 1_000_000 + producer, BaseSequence: sequence},
	})
	b.Append(time.Now().UnixMilli(), nil, fmt.Append(nil, want))
	batch, err := b.Build()
	noError(t, err)
	req := kmsg.ProduceRequest{Acks: -1, Topics: []kmsg.ProduceRequestTopic{
		{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}},
	}}
	resp, err := req.RequestWith(t.Context(), n.raw)
	noError(t, err)
	p := resp.Topics[0].Partitions[0]
	if p.ErrorCode == 0 && p.BaseOffset != want {
		t.Fatalf("producer %d, sequence %d: got offset %d, want %d", producer, sequence, p.BaseOffset, want)
	}
	return kerr.ErrorForCode(p.ErrorCode)
}

func (n *overBudgetNode) wantRecords(t *testing.T, topic string, count int) {
	t.Helper()
	for i, value := range consume(t, n.Addrs().Kafka, topic, count) {
		if value != fmt.Sprint(i) {
			t.Fatalf("%s: record %d is %q", topic, i, value)
		}
	}
}

func wantErrorIs(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got error %v, want %v", got, want)
	}
}

func TestNodeServesStateThatExceedsMemoryBudget(t *testing.T) {
	testutil.SlowWithRace(t)
	n := newOverBudgetNode(t)
	// The steps depend on each other.
	t.Run("startup", n.testStartup)
	t.Run("produce", n.testProduce)
	t.Run("roll and compaction", n.testRollAndCompaction)
	t.Run("offset commit", n.testOffsetCommit)
	t.Run("metadata", n.testMetadata)
	n.stop(t)
	n.start(t, "16MiB")
	n.wantRecords(t, activeTopic, 4)
	if got := n.committed(t, activeTopic); got != 2 {
		t.Errorf("got committed offset %d, want 2", got)
	}
}

func (n *overBudgetNode) testStartup(t *testing.T) {
	n.wantRecords(t, "busy", excessProducers)
	offsets, err := n.kadm.FetchOffsets(t.Context(), "large")
	noError(t, err, offsets.Error())
	if got := len(offsets["wide"]); got != excessOffsets {
		t.Errorf("got %d committed offsets, want %d", got, excessOffsets)
	}
	for _, c := range []budget.Component{budget.Metadata, budget.Producers, budget.CommittedOffsets} {
		if free := n.memory.Share(c).Available(); free >= 0 {
			t.Errorf("%v has %d bytes available, want it over its limit", c, free)
		}
	}
}

func (n *overBudgetNode) testProduce(t *testing.T) {
	if err := n.produceAs(t, "busy", excessProducers, 0, -1); !kerr.IsRetriable(err) {
		t.Errorf("new producer: got %v, want a retriable error", err)
	}
	noError(t, n.produceAs(t, "busy", 0, 0, 0)) // a retry by the least recently used producer
	noError(t, n.produceAs(t, "busy", 0, 1, excessProducers))
	n.wantRecords(t, "busy", excessProducers+1)
	n.write(t, activeTopic, 2, 4) // a shard with few producers accepts a new one
}

func (n *overBudgetNode) testRollAndCompaction(t *testing.T) {
	for _, c := range []budget.Component{budget.TailCache, budget.SegmentIndexes} {
		share := n.memory.Share(c)
		limit := share.Limit()
		share.Charge(limit)
		t.Cleanup(func() { share.Release(limit) })
	}
	for i, key := range []string{"a", "b", "a", "c"} {
		// The timestamps are more than segment.ms apart, so every record starts a segment.
		noError(t, n.client.ProduceSync(t.Context(), &kgo.Record{
			Topic: "compacted", Key: []byte(key), Value: fmt.Append(nil, i), Timestamp: time.Now().AddDate(0, i-4, 0),
		}).FirstErr())
	}
	testutil.Eventually(t, "compaction removes only the overwritten record", func() bool {
		return slices.Equal(consume(t, n.Addrs().Kafka, "compacted", 3), []string{"1", "2", "3"})
	})
}

func (n *overBudgetNode) testOffsetCommit(t *testing.T) {
	n.commit(t, fixtureGroup, activeTopic, 2)
	wantErrorIs(t, n.commitWide(t, fixtureGroup, 1), kerr.InvalidCommitOffsetSize)
	wantErrorIs(t, n.commitWide(t, "new", 1), kerr.InvalidCommitOffsetSize)
	noError(t, n.commitWide(t, "large", excessOffsets))
	deleted, err := n.kadm.DeleteGroup(t.Context(), "large")
	noError(t, err, deleted.Err, n.commitWide(t, fixtureGroup, 1), n.commitWide(t, "new", 1))
}

func (n *overBudgetNode) testMetadata(t *testing.T) {
	wantErrorIs(t, n.create(t, "new", 1), kerr.PolicyViolation)
	// An operator must still be able to free disk space.
	altered, err := n.kadm.AlterTopicConfigs(t.Context(),
		[]kadm.AlterConfig{{Name: "retention.ms", Value: new("3600000")}}, "busy")
	noError(t, err)
	noError(t, altered[0].Err)
	for _, topic := range []string{"busy", "wide"} {
		_, err := n.kadm.DeleteTopic(t.Context(), topic)
		noError(t, err)
	}
	noError(t, n.create(t, "new", 1))
	producers := n.memory.Share(budget.Producers)
	testutil.Eventually(t, "producer memory is released", func() bool { return producers.Used() < producers.Limit()/2 })
	for i := range int64(20) {
		noError(t, n.produceAs(t, "new", i, 0, i))
	}
}

// connectToFixture connects to a development node whose data is in dir.
func connectToFixture(t *testing.T, n *fixtureNode, dir string) *client.Client {
	t.Helper()
	c, err := client.Connect(t.Context(), client.Config{
		Addrs: []string{n.Addrs().Native}, Connections: 1, Transport: client.TransportQUIC,
		CAFile: filepath.Join(dir, "dev", "ca.pem"), Token: client.TokenFile(filepath.Join(dir, "dev", "token")),
	})
	noError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func TestEvictableMemoryFillsIdleNodeAndYieldsToOtherLoad(t *testing.T) {
	const total, valueBytes, shards = 16 << 20, 60_000, 4
	dir, ctx := t.TempDir(), t.Context()
	n := startFixtureNode(t, dir, fmt.Sprint("FELIX_MEMORY_BUDGET_BYTES=", total))
	_, err := n.seeder.Propose(ctx, metadata.CreateResources{
		Caches: []metadata.NewCache{{
			TopicRef: metadata.TopicRef{ID: ids.TopicID{7}, Tenant: "default", Namespace: "default", Name: "c"},
			Shards:   shards, ReplicationFactor: 1, Ephemeral: true,
		}},
	})
	noError(t, err)
	c, value := connectToFixture(t, n, dir), make([]byte, valueBytes)
	for i := range total / valueBytes {
		noError(t, c.Cache("c").Put(ctx, fmt.Sprint(i), value, 0))
	}
	caches, rings := n.memory.Share(budget.MemoryCaches), n.memory.Share(budget.EphemeralStreams)
	if used := caches.Used(); used < total/2 || used+rings.Used() > total*4/5 {
		t.Errorf("the cache holds %d bytes of a budget of %d", used, total)
	}

	n.memory.Share(budget.CommittedOffsets).Charge(total)
	testutil.Eventually(t, "idle caches and rings shrink to their guarantee", func() bool {
		return caches.Used()+rings.Used() <= total/10
	})
}

func TestPublisherReportsFullStreamMemory(t *testing.T) {
	dir := t.TempDir()
	n := startFixtureNode(t, dir)
	n.write(t, activeTopic, 0, 1)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	p, err := connectToFixture(t, n, dir).NewPublisher(client.Stream{Name: activeTopic}, client.PublisherOptions{})
	noError(t, err)

	// While the stream that has authenticated the connection is still open, a new one can use its user's guaranteed
	// part of a full component. So that part is filled too.
	share := n.memory.Share(budget.NativeConnections)
	// The limit is elastic: it rises whenever another component releases memory.
	limit := 2 * share.Limit()
	for _, u := range n.memory.Usage() {
		if u.Component == budget.NativeConnections && u.User != "" {
			share = share.For(u.Owner)
		}
	}
	share.Charge(limit)
	_, err = p.PublishBatchTo(ctx, 0, nil, []byte("rejected"))
	wantErrorIs(t, err, client.ErrLimitExceeded)
	if !strings.Contains(err.Error(), "memory_budget_bytes") || errors.Is(err, client.ErrDeliveryTimeout) {
		t.Errorf("got %v, want an immediate error that names the setting", err)
	}
	share.Release(limit)
	_, err = p.PublishBatchTo(ctx, 0, nil, []byte("1"))
	noError(t, err)
	n.write(t, activeTopic, 2, 3)
}
