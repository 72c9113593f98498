package server

import (
	"bytes"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func probeStatus(n *Node, path string) int {
	w := httptest.NewRecorder()
	n.admin.server.Handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://localhost"+path, nil))
	return w.Code
}

func mustPropose(t *testing.T, n *Node, cmd metadata.Command) {
	t.Helper()
	if _, err := n.seeder.Propose(t.Context(), cmd); err != nil {
		t.Fatal(err)
	}
}

// createOrders creates the topic "orders" with one shard on the given nodes.
func createOrders(t *testing.T, nodes ...*Node) ids.TopicID {
	t.Helper()
	topic := metadata.NewTopic{
		ID: ids.NewTopicID(), Tenant: "default", Namespace: "default", Name: "orders", Durable: true, KafkaSemantics: true,
		Assignment: [][]ids.BrokerID{nil},
	}
	for _, n := range nodes {
		topic.Assignment[0] = append(topic.Assignment[0], n.broker.Self())
	}
	mustPropose(t, nodes[0], metadata.CreateTopics{Topics: []metadata.NewTopic{topic}})
	return topic.ID
}

func TestReplacedNodeIsReadyBeforeItHasCaughtUp(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		plan := planMembers(t, 3, 1)
		first, second, third := startMember(t, plan[0]), startMember(t, plan[1]), startMember(t, plan[2])
		if got := probeStatus(third, "/caught-up"); got != http.StatusOK {
			t.Errorf("/caught-up of a new node returned %d", got)
		}
		createOrders(t, first, second, third)
		producer := newKafkaClient(t, first.Addrs().Kafka)
		produce(t, producer, "orders", 10)
		awaitReplicas(t, first, 3)
		mustPropose(t, first, metadata.ThrottleMoves{BytesPerSecond: new(int64(1))})
		if err := third.Close(t.Context()); err != nil {
			t.Fatal(err)
		}

		plan[2]["data_dir"] = t.TempDir()
		third = startMember(t, plan[2])
		ready, caughtUp := probeStatus(third, "/ready"), probeStatus(third, "/caught-up")
		if ready != http.StatusOK || caughtUp != http.StatusServiceUnavailable {
			t.Errorf("during the copy, /ready returned %d and /caught-up %d", ready, caughtUp)
		}
		produce(t, producer, "orders", 10)
		mustPropose(t, first, metadata.ThrottleMoves{BytesPerSecond: new(int64(0))})
		testutil.EventuallyWithin(t, time.Minute, "the node has caught up", func() bool {
			return probeStatus(third, "/caught-up") == http.StatusOK
		})
	})
}

func TestNodeWithAnEmptyShardsVolumeHasNotCaughtUp(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		plan := planMembers(t, 3, 1)
		first, second, third := startMember(t, plan[0]), startMember(t, plan[1]), startMember(t, plan[2])
		createOrders(t, first, second, third)
		produce(t, newKafkaClient(t, first.Addrs().Kafka), "orders", 10)
		awaitReplicas(t, first, 3)
		mustPropose(t, first, metadata.ThrottleMoves{BytesPerSecond: new(int64(1))})
		if err := errors.Join(third.Close(t.Context()), os.RemoveAll(third.data.path("shards"))); err != nil {
			t.Fatal(err)
		}

		third = startMember(t, plan[2])
		if got := probeStatus(third, "/caught-up"); got != http.StatusServiceUnavailable {
			t.Errorf("at the start, /caught-up returned %d", got)
		}
		testutil.EventuallyWithin(t, time.Minute, "the probe names the partition", func() bool {
			return strings.Contains(third.admin.behind(), "partition 0 of orders (copying its records)")
		})
		mustPropose(t, first, metadata.ThrottleMoves{BytesPerSecond: new(int64(0))})
		testutil.EventuallyWithin(t, time.Minute, "the node has caught up", func() bool {
			return probeStatus(third, "/caught-up") == http.StatusOK
		})
	})
}

func TestAbandonedNodeKeepsItsRecordsWhenItReturns(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		plan := planMembers(t, 2, 1)
		stays, leaves := startMember(t, plan[0]), startMember(t, plan[1])
		id := createOrders(t, leaves)
		record := &kgo.Record{Topic: "orders", Value: []byte("the only copy")}
		err := newKafkaClient(t, stays.Addrs().Kafka).ProduceSync(t.Context(), record).FirstErr()
		if err := errors.Join(err, leaves.Close(t.Context())); err != nil {
			t.Fatal(err)
		}
		mustPropose(t, stays, metadata.AbandonShard{Topic: id})

		startMember(t, plan[1])
		kept, _ := filepath.Glob(filepath.Join(plan[1]["data_dir"], "shards", id.String(), "0.lost-*", "*.log"))
		if len(kept) != 1 {
			t.Fatalf("the segments that were set aside are %v", kept)
		}
		if data, err := os.ReadFile(kept[0]); !bytes.Contains(data, record.Value) {
			t.Errorf("the segment lacks the record: %v", err)
		}
	})
}

func TestNodeThatCannotReplicateHasNotCaughtUp(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		plan := planMembers(t, 3, 1)
		first, second, third := startMember(t, plan[0]), startMember(t, plan[1]), startMember(t, plan[2])
		createOrders(t, first, second, third)
		produce(t, newKafkaClient(t, first.Addrs().Kafka), "orders", 10)
		awaitReplicas(t, first, 3)
		await := func(status int) {
			testutil.Eventually(t, "/caught-up changes", func() bool { return probeStatus(third, "/caught-up") == status })
		}
		await(http.StatusOK)
		if err := first.Close(t.Context()); err != nil { // the only controller
			t.Fatal(err)
		}
		await(http.StatusServiceUnavailable)
		startMember(t, plan[0])
		await(http.StatusOK)
	})
}
