package clients

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

// failoverPartitions gives each of the three nodes a partition to lead.
const failoverPartitions = 3

// Every client consumes in its own group while the node that coordinates all the groups and leads a partition is
// killed. The clients then read a topic that has been idle since before the failover, and write to it.
func TestFailover(t *testing.T) {
	victim := useNewCluster(t).Nodes[2]
	busy, idle := newTopic(t, failoverPartitions, nil), newTopic(t, failoverPartitions, nil)
	before := produceRound(t, busy, "before", failoverPartitions)
	produceRound(t, idle, "before", failoverPartitions)
	members, groups := map[*driver.Client]*member{}, map[*driver.Client]string{}
	for _, c := range suite.clients {
		groups[c] = groupCoordinatedBy(t, victim, c)
		members[c] = join(t, c, busy, agent.Group{ID: groups[c], Commit: true, SessionMS: sessionMS})
	}
	for c, m := range members {
		waitForValues(t, before, false, m)
		awaitNoLag(t, groups[c], busy)
	}
	if err := victim.Kill(); err != nil {
		t.Fatal(err)
	}
	awaitRemoval(t, victim)
	after := produceRound(t, busy, "after", failoverPartitions)
	forAllClientsAtOnce(t, "failover", func(t *testing.T, c *driver.Client) {
		m := members[c]
		defer m.leave(t) // also after a failure, because a running member would take the responses to later calls
		waitForValues(t, after, false, m)
		awaitNoLag(t, groups[c], busy)
		m.leave(t)
		if got := m.received(); len(got) != len(before)+len(after) {
			t.Errorf("received %v, want only %v and %v", got, before, after)
		}
		wantValues(t, c, idle, before)
	})
	want := slices.Clone(before)
	forEachClient(t, "failover", func(t *testing.T, c *driver.Client) {
		req := agent.Request{Op: agent.OpProduce, Topic: idle}
		for p := range int32(failoverPartitions) {
			want = append(want, fmt.Sprint(c.Name, "/", p))
			req.Records = append(req.Records, agent.Record{Partition: p, Value: []byte(want[len(want)-1])})
		}
		call(t, c, req)
	})
	forAllClientsAtOnce(t, "failover", func(t *testing.T, c *driver.Client) { wantValues(t, c, idle, want) })
}

// Felix works around librdkafka issue 5511, which Apache Kafka does not.
func TestLibrdkafkaCommitsOffsetsInTransactionsAfterItsCoordinatorFails(t *testing.T) {
	if suite.server.Kind() != harness.Felix {
		t.Skip("the client can hang with Apache Kafka")
	}
	victim, c := useNewCluster(t).Nodes[2], client(t, "confluent-kafka")
	topic, group := newTopic(t, 3, nil), groupCoordinatedBy(t, victim, c)
	done := make(chan error, 1)
	req := agent.Request{Op: agent.OpTransact, Topic: topic, Group: &agent.Group{ID: group}, Repeat: 100}
	go func() {
		_, err := tryCall(t, c, req)
		done <- err
	}()
	testutil.EventuallyWithin(t, time.Minute, "the first commit", func() bool {
		return committedOffsets(t, group, topic, 1)[0] > 0
	})
	if len(done) > 0 {
		t.Fatal("the client has finished before the failure:", <-done)
	}
	if err := errors.Join(victim.Kill(), <-done); err != nil {
		t.Fatal(err)
	}
}

// useNewCluster directs the clients to a new three-node cluster until the test ends.
func useNewCluster(t *testing.T) clusterServer {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
	defer cancel()
	c, err := startCluster(ctx, suite.server.Kind(), 3)
	if err != nil {
		t.Fatal(err)
	}
	useServer(t, c)
	return c
}

// useServer directs the clients to a running server, and stops it when the test ends.
func useServer(t *testing.T, s testServer) {
	shared := suite.addr
	suite.addr = s.Addr()
	t.Cleanup(func() {
		suite.addr = shared
		if err := s.Stop(); err != nil {
			t.Error(err)
		}
	})
}

// forAllClientsAtOnce is like forEachClient, but runs the subtests concurrently, regardless of -parallel.
func forAllClientsAtOnce(t *testing.T, caseName string, f func(*testing.T, *driver.Client)) {
	t.Helper()
	var wg sync.WaitGroup
	for _, c := range suite.clients {
		wg.Go(func() { forClient(t, caseName, c, f) })
	}
	wg.Wait()
}

// newAdmin returns an admin client that barely caches metadata.
func newAdmin(t *testing.T) *kadm.Client {
	t.Helper()
	return kadm.NewClient(dial(t, kgo.MetadataMinAge(10*time.Millisecond)))
}

func groupCoordinatedBy(t *testing.T, n *harness.Node, c *driver.Client) (group string) {
	t.Helper()
	adm := newAdmin(t)
	testutil.EventuallyWithin(t, time.Minute, "a group has its coordinator on "+n.ID, func() bool {
		group = groupName("failover", c)
		found := adm.FindGroupCoordinators(t.Context(), group)[group]
		return fmt.Sprint(found.Host, ":", found.Port) == n.Addr()
	})
	return group
}

// awaitRemoval waits until Metadata no longer lists a killed node.
func awaitRemoval(t *testing.T, n *harness.Node) {
	t.Helper()
	adm := newAdmin(t)
	testutil.EventuallyWithin(t, time.Minute, n.ID+" is no longer listed", func() bool {
		brokers, err := adm.ListBrokers(t.Context())
		return err == nil && !slices.ContainsFunc(brokers, func(b kadm.BrokerDetail) bool {
			return fmt.Sprint(b.Host, ":", b.Port) == n.Addr()
		})
	})
}

// awaitNoLag waits until the group has committed the end offset of every partition of topic.
func awaitNoLag(t *testing.T, group, topic string) {
	t.Helper()
	adm := newAdmin(t)
	testutil.EventuallyWithin(t, time.Minute, group+" has no lag", func() bool {
		committed, fetchErr := adm.FetchOffsets(t.Context(), group)
		ends, listErr := adm.ListEndOffsets(t.Context(), topic)
		done := fetchErr == nil && listErr == nil && len(ends[topic]) > 0
		ends.Each(func(end kadm.ListedOffset) {
			o, ok := committed.Lookup(topic, end.Partition)
			done = done && ok && end.Err == nil && o.At == end.Offset
		})
		return done
	})
}

// wantValues reads topic to its end and compares the values, in any order.
func wantValues(t *testing.T, c *driver.Client, topic string, want []string) {
	t.Helper()
	var got []string
	req := agent.Request{Op: agent.OpConsume, Topic: topic, Assign: []int32{0, 1, 2}, From: agent.FromBeginning}
	for _, r := range call(t, c, req).Records {
		got = append(got, string(r.Value))
	}
	if !sameElements(got, want) {
		t.Errorf("read %q, want %q", got, want)
	}
}
