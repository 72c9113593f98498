package zones

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/internal/testutil"
)

func TestConsumersInEachZoneReadEveryRecordThroughRollingRestarts(t *testing.T) {
	const name, partitions, restarts = "restarts", 12, 20
	nodes := startCluster(t, 3)
	producer := dial(t, nodes[0], kgo.DefaultProduceTopic(name), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	admin := kadm.NewClient(producer)
	testutil.Eventually(t, "the topic is created", func() bool {
		_, err := admin.CreateTopic(t.Context(), partitions, 3, nil, name)
		return err == nil
	})
	var readers []*reader
	for _, n := range nodes {
		readers = append(readers, startReader(t, n, name, partitions))
	}
	written := produceContinuously(t, producer, partitions)
	before := awaitPreferredLeaders(t, admin, name, partitions)
	for i := range restarts {
		restarted := nodes[i%len(nodes)]
		restarted.restart(t)
		// Consumers change their replica again when the leadership returns.
		after := awaitPreferredLeaders(t, admin, name, partitions)
		for _, p := range before {
			onlyFollowerStopped := fmt.Sprint("node-", p.Leader) != restarted.name
			if epoch := after[p.Partition].LeaderEpoch; onlyFollowerStopped && epoch != p.LeaderEpoch {
				t.Errorf("partition %d went from epoch %d to %d when its follower %s restarted",
					p.Partition, p.LeaderEpoch, epoch, restarted.name)
			}
		}
		before = after
		end := written() + 1 // so that each partition must deliver a record from after the restart
		for _, r := range readers {
			goal := fmt.Sprintf("the consumer in %s reaches offset %d after restart %d", r.rack, end, i+1)
			testutil.Eventually(t, goal, func() bool { return r.reached(t, end) })
		}
	}
	for _, n := range nodes {
		testutil.Eventually(t, n.name+" serves consumers as a follower", func() bool { return n.followerBytes(t) > 0 })
	}
	for _, r := range readers {
		r.checkRewinds(t, admin, name)
	}
	t.Logf("each consumer read at least %d records of each partition", written())
}

// awaitPreferredLeaders returns a topic's partitions once all replicas are in sync and the preferred ones lead.
func awaitPreferredLeaders(t *testing.T, admin *kadm.Client, topic string, partitions int) (all []kadm.PartitionDetail) {
	testutil.Eventually(t, "the preferred replicas lead", func() bool {
		topics, _ := admin.ListTopics(t.Context(), topic)
		all = topics[topic].Partitions.Sorted()
		return len(all) == partitions && !slices.ContainsFunc(all, func(p kadm.PartitionDetail) bool {
			return len(p.ISR) < 3 || p.Leader != p.Replicas[0]
		})
	})
	return all
}

// produceContinuously writes to all partitions until the test ends. written returns the records in each partition.
func produceContinuously(t *testing.T, producer *kgo.Client, partitions int32) (written func() int64) {
	var mu sync.Mutex
	var rounds int64
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	wg.Go(func() {
		ticker := time.NewTicker(20 * time.Millisecond)
		defer ticker.Stop()
		for range ticker.C {
			var records []*kgo.Record
			for p := range partitions {
				records = append(records, &kgo.Record{Partition: p, Value: []byte("value")})
			}
			if err := producer.ProduceSync(t.Context(), records...).FirstErr(); err != nil || t.Context().Err() != nil {
				if t.Context().Err() == nil {
					t.Error(err)
				}
				return
			}
			mu.Lock()
			rounds++
			mu.Unlock()
		}
	})
	return func() int64 {
		mu.Lock()
		defer mu.Unlock()
		return rounds
	}
}

// reader is a librdkafka consumer that must receive the offsets of each partition in order and without gaps.
type reader struct {
	rack string

	mu       sync.Mutex
	ready    bool
	next     map[int32]int64
	problems []string
	rewinds  []agent.Record // the first of each run of repeated records
}

func startReader(t *testing.T, near *node, topic string, partitions int32) *reader {
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	t.Cleanup(cancel)
	client, err := driver.Rdkafka2(ctx)
	check(t, err)
	t.Cleanup(func() { check(t, client.Close()) })
	r := &reader{rack: near.name, next: map[int32]int64{}}
	for p := range partitions {
		r.next[p] = 0
	}
	stop, err := client.Stream(ctx, agent.Request{
		Op: agent.OpTail, Bootstrap: near.addr(), Topic: topic, Assign: slices.Sorted(maps.Keys(r.next)),
		Config: map[string]string{
			"client.rack":       r.rack,
			"fetch.wait.max.ms": "500",      // the library's default
			"auto.offset.reset": "earliest", // a reset fails checkRewinds
		},
	}, r.handleEvent)
	check(t, err)
	t.Cleanup(func() {
		if _, err := stop(); err != nil || t.Failed() {
			t.Errorf("the consumer in %s stopped at %v (%v):\n%s", r.rack, r.next, err, client.Log())
		}
	})
	testutil.Eventually(t, "the consumer is ready", func() bool { return r.reached(t, 0) })
	return r
}

func (r *reader) handleEvent(e agent.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ready = r.ready || e.Ready
	if got := e.Record; got != nil {
		if want := r.next[got.Partition]; got.Offset < want {
			r.rewinds = append(r.rewinds, *got)
		} else if got.Offset > want {
			r.problems = append(r.problems, fmt.Sprintf("partition %d: got offset %d, want %d", got.Partition, got.Offset, want))
		}
		r.next[got.Partition] = got.Offset + 1
	}
}

// reached reports whether all partitions were read up to end. It fails the test if a record was missed.
func (r *reader) reached(t *testing.T, end int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.problems) > 0 {
		t.Fatalf("the consumer in %s:\n%s", r.rack, strings.Join(r.problems, "\n"))
	}
	return r.ready && slices.Min(slices.Collect(maps.Values(r.next))) >= end
}

// checkRewinds fails the test if the consumer has repeated records, unless it went back to the start of a leader epoch.
// The test checks that only a change of leader starts an epoch, so no rewind is allowed when a follower stops.
//
// A race in librdkafka 2.11 causes the rewind, although each response is correct. After a new epoch, one thread asks
// where the previous epoch ended (KIP-320), while another can still send a fetch with the new epoch. If the fetch and a
// metadata refresh complete first, the library compares that end with its advanced position, and infers a truncation.
func (r *reader) checkRewinds(t *testing.T, admin *kadm.Client, topic string) {
	r.mu.Lock()
	rewinds := slices.Clone(r.rewinds)
	r.mu.Unlock()
	for _, to := range rewinds {
		report := t.Errorf
		if to.Offset > 0 && endsAnEpoch(t, admin, topic, to.Partition, to.Offset) {
			report = t.Logf
		}
		report("the consumer in %s went back to offset %d of partition %d", r.rack, to.Offset, to.Partition)
	}
}

// endsAnEpoch reports whether offset, which must hold a record, is the end offset of one of a partition's leader epochs.
func endsAnEpoch(t *testing.T, admin *kadm.Client, topic string, partition int32, offset int64) bool {
	for epoch := int32(0); ; epoch++ {
		ends, err := admin.OffsetForLeaderEpoch(t.Context(), kadm.OffsetForLeaderEpochRequest{topic: {partition: epoch}})
		check(t, err)
		end := ends[topic][partition]
		check(t, end.Err)
		if end.EndOffset < 0 || end.EndOffset >= offset {
			return end.EndOffset == offset
		}
	}
}
