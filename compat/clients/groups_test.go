package clients

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
)

// groupName returns a unique group ID for a test case and client.
func groupName(caseName string, c *driver.Client) string {
	return fmt.Sprintf("clients.%s.%d.%s", caseName, nameCounter.Add(1), c.Name)
}

func TestGroupResumesAfterRestart(t *testing.T) {
	requireGroups(t)
	const partitions = 2
	topic := newTopic(t, partitions, nil)
	first := produceRound(t, topic, "first", partitions)
	groups := map[string]string{}
	for _, c := range suite.clients {
		name := groupName("group-resume", c)
		groups[c.Name] = name
		forClient(t, "group-resume", c, func(t *testing.T, c *driver.Client) {
			m := join(t, c, topic, agent.Group{ID: name})
			waitForValues(t, first, true, m)
			m.leave(t)
			if got := committedOffsets(t, name, topic, partitions); !slices.Equal(got, []int64{1, 1}) {
				t.Errorf("committed offsets %v after the member left, want 1 and 1", got)
			}
		})
	}
	if suite.server.PID() != 0 {
		ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
		defer cancel()
		if err := suite.server.Restart(ctx); err != nil {
			t.Fatal(err)
		}
	}
	second := produceRound(t, topic, "second", partitions)
	for _, c := range suite.clients {
		forClient(t, "group-resume", c, func(t *testing.T, c *driver.Client) {
			m := join(t, c, topic, agent.Group{ID: groups[c.Name], Commit: true})
			waitForValues(t, second, true, m)
			for _, value := range first {
				if m.received()[value] > 0 {
					t.Errorf("committed record %s was redelivered", value)
				}
			}
			awaitNoLag(t, groups[c.Name], topic)
			m.leave(t)
		})
	}
}

// One of three members crashes and another leaves. The remaining members must take over without losing records.
func TestGroupRebalancesAfterCrashAndLeave(t *testing.T) {
	requireGroups(t)
	forClientsInParallel(t, "group-rebalance", suite.clients, func(t *testing.T, c *driver.Client) {
		const partitions = 6
		topic := newTopic(t, partitions, nil)
		g := agent.Group{ID: groupName("group-rebalance", c), Commit: true, SessionMS: sessionMS}
		a := joinInNewProcess(t, c.Name, topic, g)
		waitForAssignment(t, partitions, a)
		b, d := joinInNewProcess(t, c.Name, topic, g), joinInNewProcess(t, c.Name, topic, g)
		waitForAssignment(t, partitions, a, b, d)
		waitForValues(t, produceRound(t, topic, "three", partitions), false, a, b, d)
		b.crash(t)
		waitForAssignment(t, partitions, a, d)
		waitForValues(t, produceRound(t, topic, "two", partitions), false, a, b, d)
		left := time.Now()
		d.leave(t)
		waitForAssignment(t, partitions, a)
		t.Logf("partitions were reassigned %v after the member left", time.Since(left).Round(time.Millisecond))
		waitForValues(t, produceRound(t, topic, "one", partitions), false, a, b, d)
		a.leave(t)
		checkExclusiveOwnership(t, a, b, d)
	})
}

// One member per client library joins the same group with the range assignor. Each record must reach exactly one
// member.
func TestGroupOfMixedClients(t *testing.T) {
	requireGroups(t)
	clients := suite.clients
	partitions := 2 * len(clients)
	topic := newTopic(t, int32(partitions), nil)
	members := make([]*member, len(clients))
	g := agent.Group{ID: "clients.mixed", Assignor: agent.Range, Commit: true, SessionMS: 3 * sessionMS}
	// The first member becomes the leader. Use franz-go, which can decode every other client's subscription.
	leader := slices.Index(clients, client(t, "franz-go"))
	members[leader] = join(t, clients[leader], topic, g)
	waitForAssignment(t, partitions, members[leader])
	for i, c := range clients {
		if i != leader {
			members[i] = join(t, c, topic, g)
		}
	}
	waitForAssignment(t, partitions, members...)
	for round := range 3 {
		waitForValues(t, produceRound(t, topic, fmt.Sprintf("round-%d", round), partitions), true, members...)
	}
	end := func(i int) {
		c := clients[i]
		forClient(t, "group-mixed", c, func(t *testing.T, _ *driver.Client) {
			if got := len(members[i].received()); got != 3*2 {
				t.Errorf("%d records, want 6: three of each of its two partitions", got)
			}
			members[i].leave(t)
		})
	}
	// Clients with malformed subscriptions must leave while franz-go is still the leader.
	for i, c := range clients {
		if c.Features.OldSubscriptions {
			suite.results.RecordLimitation("group-mixed", c.Name, "sends malformed subscriptions and cannot decode newer ones, so a tolerant client must lead the group")
			end(i)
		}
	}
	for i, c := range clients {
		if !c.Features.OldSubscriptions {
			end(i)
		}
	}
	checkExclusiveOwnership(t, members...)
}

func TestStaticMemberRestartsWithoutRebalance(t *testing.T) {
	requireGroups(t)
	clients := capableClients("group-static", func(f driver.Features) string { return f.NoStatic })
	forClientsInParallel(t, "group-static", clients, func(t *testing.T, c *driver.Client) {
		const partitions = 4
		topic := newTopic(t, partitions, nil)
		g := agent.Group{ID: groupName("group-static", c), Assignor: agent.Range, Commit: true, SessionMS: 5 * sessionMS}
		one, two := g, g
		one.Instance, two.Instance = "one", "two"
		a := joinInNewProcess(t, c.Name, topic, one)
		b := joinInNewProcess(t, c.Name, topic, two)
		waitForAssignment(t, partitions, a, b)
		waitForValues(t, produceRound(t, topic, "before", partitions), false, a, b)
		before := b.assignmentChanges()
		a.crash(t)
		values := produceRound(t, topic, "while-away", partitions)
		again := joinInNewProcess(t, c.Name, topic, one)
		waitForAssignment(t, partitions, again, b)
		waitForValues(t, values, false, b, again)
		if after := b.assignmentChanges(); after != before {
			t.Errorf("the other member saw %d changes of ownership, want none", after-before)
		}
		again.leave(t)
		b.leave(t)
		checkExclusiveOwnership(t, a, b, again)
	})
}

// The group grows from one member to three and shrinks to two. Only partitions that move may be revoked.
func TestCooperativeRebalance(t *testing.T) {
	requireGroups(t)
	clients := capableClients("group-cooperative", func(f driver.Features) string { return f.NoCooperative })
	forClientsInParallel(t, "group-cooperative", clients, func(t *testing.T, c *driver.Client) {
		const partitions = 6
		topic := newTopic(t, partitions, nil)
		g := agent.Group{ID: groupName("group-cooperative", c), Assignor: agent.CooperativeSticky, Commit: true, SessionMS: sessionMS}
		a := joinInNewProcess(t, c.Name, topic, g)
		waitForAssignment(t, partitions, a)
		b, d := joinInNewProcess(t, c.Name, topic, g), joinInNewProcess(t, c.Name, topic, g)
		waitForAssignment(t, partitions, a, b, d)
		waitForValues(t, produceRound(t, topic, "three", partitions), false, a, b, d)
		d.leave(t)
		waitForAssignment(t, partitions, a, b)
		waitForValues(t, produceRound(t, topic, "two", partitions), false, a, b, d)
		a.leave(t)
		b.leave(t)
		checkExclusiveOwnership(t, a, b, d)
		// The first member goes from six partitions to two, so at most four are revoked before it leaves.
		revoked := map[int32]bool{}
		a.mu.Lock()
		defer a.mu.Unlock()
		revocations := 0
		for _, e := range a.events[:len(a.events)-1] {
			if e.Owned == nil {
				continue
			}
			for _, p := range e.Owned.Revoked {
				revoked[p] = true
				revocations++
			}
		}
		if last := a.events[len(a.events)-1]; last.Owned == nil || len(last.Owned.Revoked) == 0 {
			t.Errorf("last event = %+v, want the revocation on leaving", last)
		}
		if revocations > 4 || len(revoked) != revocations {
			t.Errorf("first member had %d partitions revoked in %d revocations, want at most 4, each once", len(revoked), revocations)
		}
	})
}

func TestGroupStartsAtResetOffsets(t *testing.T) {
	requireGroups(t)
	const partitions = 2
	topic := newTopic(t, partitions, nil)
	var rounds [][]string
	for round := range 3 {
		rounds = append(rounds, produceRound(t, topic, fmt.Sprintf("round-%d", round), partitions))
	}
	for _, c := range capableClients("group-reset", adminLimitation) {
		forClient(t, "group-reset", c, func(t *testing.T, c *driver.Client) {
			name := groupName("group-reset", c)
			reset := agent.Request{Op: agent.OpReset, Topic: topic, Assign: []int32{0, 1}, From: 2, Group: &agent.Group{ID: name}}
			call(t, c, reset)
			if got := committedOffsets(t, name, topic, partitions); !slices.Equal(got, []int64{2, 2}) {
				t.Fatalf("committed offsets %v, want 2 and 2", got)
			}
			if got := call(t, c, agent.Request{Op: agent.OpCommitted, Topic: topic, Assign: []int32{0, 1}, Group: &agent.Group{ID: name}}).Offsets; !slices.Equal(got, []int64{2, 2}) {
				t.Errorf("the client reads committed offsets %v, want 2 and 2", got)
			}
			m := join(t, c, topic, agent.Group{ID: name, Commit: true})
			waitForValues(t, rounds[2], true, m)
			m.leave(t)
			for _, value := range slices.Concat(rounds[0], rounds[1]) {
				if m.received()[value] > 0 {
					t.Errorf("received %s, which precedes the reset offset", value)
				}
			}
		})
	}
}
