package clients

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/internal/testutil"
)

// sessionMS is the shortest session timeout that servers accept by default, so crashes are detected quickly.
const sessionMS = 6000

// member is a running consumer group member and the events it has reported.
type member struct {
	name   string
	client *driver.Client
	stop   func() (agent.Response, error)

	mu     sync.Mutex
	events []agent.Event
	owned  map[int32]bool
	joined bool // has received an assignment, possibly empty
	got    map[string]int
}

// join starts a group member on c. The member runs until leave, crash or the end of the test.
func join(t *testing.T, c *driver.Client, topic string, g agent.Group) *member {
	t.Helper()
	m := &member{name: c.Name, client: c, owned: map[int32]bool{}, got: map[string]int{}}
	m.stop = startStream(t, c, agent.Request{Op: agent.OpMember, Topic: topic, Group: &g}, m.handleEvent)
	t.Cleanup(func() {
		_, err := m.stop() // leave checks this error
		if t.Failed() {
			t.Logf("%s stopped with error %v; log: %s", m.name, err, m.client.Log())
		}
	})
	return m
}

// joinInNewProcess starts a new process for the named client and joins the group with it.
func joinInNewProcess(t *testing.T, name, topic string, g agent.Group) *member {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
	defer cancel()
	c, err := driver.StartProcess(ctx, name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return join(t, c, topic, g)
}

func (m *member) handleEvent(e agent.Event) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.events = append(m.events, e)
	if e.Owned != nil {
		for _, p := range e.Owned.Revoked {
			delete(m.owned, p)
		}
		for _, p := range e.Owned.Assigned {
			m.owned[p] = true
		}
		m.joined = true
	}
	if e.Record != nil {
		m.got[string(e.Record.Value)]++
	}
}

// leave makes the member leave its group gracefully.
func (m *member) leave(t *testing.T) {
	t.Helper()
	if _, err := m.stop(); err != nil {
		t.Errorf("%s: leave group: %v", m.name, err)
	}
}

// crash kills the member's process and records its partitions as revoked.
func (m *member) crash(t *testing.T) {
	t.Helper()
	if err := m.client.Kill(); err != nil {
		t.Fatal(err)
	}
	_, _ = m.stop() // fails because the process is dead
	m.mu.Lock()
	defer m.mu.Unlock()
	gone := agent.Event{At: time.Now().UnixMicro(), Owned: &agent.Owned{}}
	for p := range m.owned {
		gone.Owned.Revoked = append(gone.Owned.Revoked, p)
	}
	m.events = append(m.events, gone)
	clear(m.owned)
}

func (m *member) partitionCount() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.owned)
}

// received returns how many times the member has received each record value.
func (m *member) received() map[string]int {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := map[string]int{}
	for value, n := range m.got {
		out[value] = n
	}
	return out
}

// waitForAssignment waits until all partitions are assigned and, if there are enough, every member has one.
func waitForAssignment(t *testing.T, partitions int, members ...*member) {
	t.Helper()
	var seen string
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("owned: %s", seen)
		}
	})
	testutil.EventuallyWithin(t, 60*time.Second, fmt.Sprintf("%d members own %d partitions", len(members), partitions), func() bool {
		total, each := 0, true
		var parts []string
		for _, m := range members {
			n := m.partitionCount()
			total += n
			each = each && (n > 0 || len(members) > partitions)
			parts = append(parts, fmt.Sprintf("%s %d", m.name, n))
		}
		seen = strings.Join(parts, ", ")
		return each && total == partitions
	})
}

// checkExclusiveOwnership merges the members' events by timestamp. It checks that no partition had two owners at once
// and that each record was delivered to its partition's owner.
func checkExclusiveOwnership(t *testing.T, members ...*member) {
	t.Helper()
	type step struct {
		agent.Event
		memberIndex int
	}
	var steps []step
	for memberIndex, m := range members {
		m.mu.Lock()
		for _, e := range m.events {
			steps = append(steps, step{e, memberIndex})
		}
		m.mu.Unlock()
	}
	slices.SortStableFunc(steps, func(a, b step) int { return cmp.Compare(a.At, b.At) })
	owner := map[int32]int{}
	for _, s := range steps {
		switch {
		case s.Owned != nil:
			for _, p := range s.Owned.Revoked {
				delete(owner, p)
			}
			for _, p := range s.Owned.Assigned {
				if memberIndex, taken := owner[p]; taken && memberIndex != s.memberIndex {
					t.Errorf("partition %d was assigned to member %d (%s) while member %d (%s) owned it", p, s.memberIndex, members[s.memberIndex].name, memberIndex, members[memberIndex].name)
				}
				owner[p] = s.memberIndex
			}
		case s.Record != nil:
			if memberIndex, taken := owner[s.Record.Partition]; !taken || memberIndex != s.memberIndex {
				t.Errorf("partition %d, offset %d was delivered to member %d (%s), which did not own it", s.Record.Partition, s.Record.Offset, s.memberIndex, members[s.memberIndex].name)
			}
		}
	}
}

// waitForValues waits until each value has been received by some member. If once is set, duplicates fail the test.
func waitForValues(t *testing.T, values []string, once bool, members ...*member) {
	t.Helper()
	var missing []string
	testutil.EventuallyWithin(t, 60*time.Second, "every record is received", func() bool {
		total := map[string]int{}
		for _, m := range members {
			for value, n := range m.received() {
				total[value] += n
			}
		}
		missing = missing[:0]
		for _, value := range values {
			if total[value] == 0 {
				missing = append(missing, value)
			}
			if once && total[value] > 1 {
				t.Fatalf("%s was received %d times", value, total[value])
			}
		}
		return len(missing) == 0
	})
}

// produceRound writes one record to each partition and returns the values.
func produceRound(t *testing.T, topic, round string, partitions int) []string {
	t.Helper()
	cl := dial(t, kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	var records []*kgo.Record
	var values []string
	for p := range partitions {
		value := fmt.Sprintf("%s/%d", round, p)
		values = append(values, value)
		records = append(records, &kgo.Record{Partition: int32(p), Value: []byte(value)})
	}
	if err := cl.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	return values
}

// committedOffsets fetches the group's committed offset for each partition, or -1 if there is none.
func committedOffsets(t *testing.T, group, topic string, partitions int) []int64 {
	t.Helper()
	found, err := kadm.NewClient(dial(t)).FetchOffsets(t.Context(), group)
	if err != nil {
		t.Fatal(err)
	}
	out := make([]int64, partitions)
	for p := range out {
		out[p] = -1
		if o, ok := found.Lookup(topic, int32(p)); ok {
			out[p] = o.At
		}
	}
	return out
}

// requireGroups fails the test if the server does not support consumer groups.
func requireGroups(t *testing.T) {
	t.Helper()
	if !supportsAPI(t, kmsg.JoinGroup) {
		t.Fatal("the server does not support consumer groups")
	}
}

// assignmentChanges returns the number of non-empty assignments and revocations that m has reported.
func (m *member) assignmentChanges() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := 0
	for _, e := range m.events {
		if e.Owned != nil && len(e.Owned.Assigned)+len(e.Owned.Revoked) > 0 {
			n++
		}
	}
	return n
}
