package clients

import (
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/internal/testutil"
)

// consumerProtocolClients are the clients that are tested with group.protocol=consumer (KIP-848).
var consumerProtocolClients = []string{"java", "librdkafka 2", "franz-go"}

func forConsumerProtocolClients(t *testing.T, f func(*testing.T, *driver.Client)) {
	var wg sync.WaitGroup
	for _, name := range consumerProtocolClients {
		wg.Go(func() { t.Run(name, func(t *testing.T) { f(t, client(t, name)) }) })
	}
	wg.Wait()
}

// newConsumerGroup configures a group for frequent heartbeats and returns the settings of its members.
func newConsumerGroup(t *testing.T, id string) agent.Group {
	t.Helper()
	req := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: id,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "consumer.heartbeat.interval.ms", Value: new("500")},
		},
	}}}
	if resp, err := req.RequestWith(t.Context(), dial(t)); err != nil || resp.Resources[0].ErrorCode != 0 {
		t.Fatalf("configure group: %+v, %v", resp, err)
	}
	return agent.Group{ID: id, ConsumerProtocol: true}
}

// awaitReconciled waits until a consumer protocol group is stable, with all members in the group's epoch.
func awaitReconciled(t *testing.T, group string, partitions int, members ...*member) {
	t.Helper()
	adm := newAdmin(t)
	testutil.EventuallyWithin(t, time.Minute, group+" is reconciled", func() bool {
		described, err := adm.DescribeConsumerGroups(t.Context(), group)
		g := described[group]
		for _, m := range g.Members {
			if m.MemberEpoch != g.Epoch {
				return false
			}
		}
		return err == nil && g.State == "Stable" && len(g.Members) == len(members)
	})
	waitForAssignment(t, partitions, members...)
}

func (m *member) revokedCount() (n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, e := range m.events {
		if e.Owned != nil {
			n += len(e.Owned.Revoked)
		}
	}
	return n
}

func TestConsumerProtocolScalesIncrementally(t *testing.T) {
	forConsumerProtocolClients(t, func(t *testing.T, c *driver.Client) {
		const partitions = 6
		topic, g := newTopic(t, partitions, nil), newConsumerGroup(t, groupName("consumer-scale", c))
		a := join(t, c, topic, g)
		awaitReconciled(t, g.ID, partitions, a)
		// Join one at a time. With overlapping rebalances on Kafka 4.3, librdkafka 2.11 has run its revocation
		// callback after the next owner received the partition.
		b := joinInNewProcess(t, c.Name, topic, g)
		awaitReconciled(t, g.ID, partitions, a, b)
		d := joinInNewProcess(t, c.Name, topic, g)
		awaitReconciled(t, g.ID, partitions, a, b, d)
		waitForValues(t, produceRound(t, topic, "three", partitions), true, a, b, d)
		b.leave(t)
		d.leave(t)
		awaitReconciled(t, g.ID, partitions, a)
		waitForValues(t, produceRound(t, topic, "one", partitions), true, a)
		if n := a.revokedCount(); n != 4 {
			t.Errorf("the first member revoked %d partitions, want only the 4 that moved", n)
		}
		a.leave(t)
		awaitNoLag(t, g.ID, topic)
		checkExclusiveOwnership(t, a, b, d)
	})
}

// A classic member keeps running while its group changes to the consumer protocol and back.
func TestConsumerProtocolMigration(t *testing.T) {
	forConsumerProtocolClients(t, func(t *testing.T, c *driver.Client) {
		const partitions = 4
		topic, g := newTopic(t, partitions, nil), newConsumerGroup(t, groupName("consumer-migration", c))
		classic := join(t, c, topic, agent.Group{ID: g.ID, SessionMS: sessionMS, Commit: true})
		waitForValues(t, produceRound(t, topic, "classic", partitions), true, classic)
		upgraded := joinInNewProcess(t, c.Name, topic, g)
		awaitReconciled(t, g.ID, partitions, classic, upgraded)
		waitForValues(t, produceRound(t, topic, "mixed", partitions), true, classic, upgraded)
		upgraded.leave(t)
		adm := newAdmin(t)
		testutil.EventuallyWithin(t, time.Minute, "the group is classic again", func() bool {
			described, err := adm.DescribeGroups(t.Context(), g.ID)
			return err == nil && described[g.ID].State == "Stable"
		})
		waitForValues(t, produceRound(t, topic, "again", partitions), false, classic)
		classic.leave(t)
		checkExclusiveOwnership(t, classic, upgraded)
	})
}

// One member per client shares a group whose coordinator is killed. No member loses a partition.
func TestConsumerProtocolFailover(t *testing.T) {
	victim := useNewCluster(t).Nodes[2]
	topic := newTopic(t, failoverPartitions, nil)
	g := newConsumerGroup(t, groupCoordinatedBy(t, victim, client(t, "java")))
	var members []*member
	for _, name := range consumerProtocolClients {
		members = append(members, join(t, client(t, name), topic, g))
		awaitReconciled(t, g.ID, failoverPartitions, members...)
	}
	before := produceRound(t, topic, "before", failoverPartitions)
	waitForValues(t, before, true, members...)
	revoked := map[*member]int{}
	for _, m := range members {
		revoked[m] = m.revokedCount()
	}
	if err := victim.Kill(); err != nil {
		t.Fatal(err)
	}
	awaitRemoval(t, victim)
	waitForValues(t, produceRound(t, topic, "after", failoverPartitions), true, members...)
	awaitNoLag(t, g.ID, topic)
	for i, m := range members {
		awaitReconciled(t, g.ID, failoverPartitions, members[i:]...)
		if m.revokedCount() != revoked[m] {
			t.Errorf("%s lost a partition", m.name)
		}
		m.leave(t)
	}
	checkExclusiveOwnership(t, members...)
}

// A consumer with a pattern learns only the IDs of its topics, and has to look up their names.
func TestJavaFindsTopicsByPatternAndID(t *testing.T) {
	topic := newTopic(t, 1, nil)
	values := produceRound(t, topic, "matched", 1)
	group := newConsumerGroup(t, topic+"-readers")
	got := runTool(t, "", "io.felixlog.compat.PatternConsumer", group.ID, regexp.QuoteMeta(topic)+"(-archive)?")
	if want := values[0] + " from " + topic; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
