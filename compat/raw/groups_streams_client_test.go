package raw_test

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

type (
	subtopology      = kmsg.StreamsGroupHeartbeatRequestTopologySubtopology
	copartitionGroup = kmsg.StreamsGroupHeartbeatRequestTopologySubtopologyCopartitionGroup
	streamsHeartbeat = kmsg.StreamsGroupHeartbeatRequest
	taskList         = []kmsg.TaskIDs
)

// streamsMember is a member of a Streams group (KIP-1071), in a process of its own.
type streamsMember struct {
	*client
	join            streamsHeartbeat // its first heartbeat
	epoch           int32
	active, standby taskList
	last            *kmsg.StreamsGroupHeartbeatResponse // the latest response without an error
}

// newStreamsGroup returns an unused group ID whose assignments are not delayed. Each config has the form name=value.
func (c *client) newStreamsGroup(configs ...string) string {
	c.t.Helper()
	group := newGroupAt(c.t, c)
	for _, config := range append([]string{"initial.rebalance.delay.ms=0", "assignment.interval.ms=0"}, configs...) {
		name, value, _ := strings.Cut("streams."+config, "=")
		if code := c.alterGroupConfig(group, name, value); code != 0 {
			c.t.Fatalf("set %s: %s", config, codeName(code))
		}
		await(c.t, config, func() bool { return c.groupConfig(group, name) == value })
	}
	return group
}

func (c *client) alterGroupConfig(group, name, value string) int16 {
	return c.alterConfigs(kmsg.ConfigResourceTypeGroupConfig, group, false, configChange{key: name, value: value})
}

func (c *client) groupConfig(group, name string) string {
	_, configs := c.describeConfigs(kmsg.ConfigResourceTypeGroupConfig, group, name)
	return stringOrNull(configs[name].Value)
}

// reading returns a stateless subtopology.
func reading(id string, sources ...string) subtopology {
	return subtopology{SubtopologyID: id, SourceTopics: sources}
}

// withChangelog returns the subtopology "0" with one source and a store.
func withChangelog(source string, changelog kmsg.TopicInfo) subtopology {
	s := reading("0", source)
	s.StateChangelogTopics = []kmsg.TopicInfo{changelog}
	return s
}

func (c *client) newStreamsMember(group string, topology ...subtopology) *streamsMember {
	return &streamsMember{client: c, join: streamsHeartbeat{
		Version: 1, Group: group, MemberID: rand.Text(), ProcessID: new(rand.Text()), RebalanceTimeoutMillis: 60_000,
		Topology:    &kmsg.StreamsGroupHeartbeatRequestTopology{Subtopologies: topology},
		ActiveTasks: taskList{}, StandbyTasks: taskList{}, WarmupTasks: taskList{},
	}}
}

// request returns the next heartbeat, which reports the assigned tasks as owned.
func (m *streamsMember) request() streamsHeartbeat {
	if m.epoch == 0 {
		return m.join
	}
	return streamsHeartbeat{
		Version: m.join.Version, Group: m.join.Group, MemberID: m.join.MemberID, InstanceID: m.join.InstanceID,
		MemberEpoch: m.epoch, RebalanceTimeoutMillis: -1, EndpointInformationEpoch: m.last.EndpointInformationEpoch,
		ActiveTasks: append(taskList{}, m.active...), StandbyTasks: append(taskList{}, m.standby...),
		WarmupTasks: taskList{},
	}
}

// probe sends the next heartbeat with a change, and returns its error code. It does not change m.
func (m *streamsMember) probe(change func(*streamsHeartbeat)) int16 {
	m.t.Helper()
	req := m.request()
	change(&req)
	return do[*kmsg.StreamsGroupHeartbeatResponse](m.client, &req).ErrorCode
}

func (m *streamsMember) probeEpoch(epoch int32) int16 {
	m.t.Helper()
	return m.probe(func(r *streamsHeartbeat) { r.MemberEpoch = epoch })
}

// beat sends a heartbeat, adopts the epoch and the tasks in the response, and returns the error code.
func (m *streamsMember) beat() int16 {
	m.t.Helper()
	resp := do[*kmsg.StreamsGroupHeartbeatResponse](m.client, new(m.request()))
	if resp.ErrorCode != 0 {
		return resp.ErrorCode
	}
	m.last, m.epoch = resp, resp.MemberEpoch
	if resp.ActiveTasks != nil {
		m.active, m.standby = resp.ActiveTasks, resp.StandbyTasks
	}
	return 0
}

func (m *streamsMember) mustBeat() *streamsMember {
	m.t.Helper()
	if code := m.beat(); code != 0 {
		m.t.Fatalf("heartbeat with epoch %d: %s", m.epoch, codeName(code))
	}
	return m
}

func (m *streamsMember) leave() {
	m.t.Helper()
	if code := m.probeEpoch(-1); code != 0 {
		m.t.Fatalf("leave: %s", codeName(code))
	}
}

func countTasks(tasks taskList) (n int) {
	for _, t := range tasks {
		n += len(t.Partitions)
	}
	return n
}

// awaitTasks sends heartbeats until the member has n active tasks.
func (m *streamsMember) awaitTasks(n int) *streamsMember {
	m.t.Helper()
	await(m.t, fmt.Sprint(n, " active tasks"), func() bool { return countTasks(m.mustBeat().active) == n })
	return m
}

// awaitReady sends heartbeats until the member has tasks.
func (m *streamsMember) awaitReady() *streamsMember {
	m.t.Helper()
	await(m.t, "active tasks", func() bool { return countTasks(m.mustBeat().active) > 0 })
	return m
}

// statuses returns the status codes of the latest response.
func (m *streamsMember) statuses() (codes []int8) {
	for _, s := range m.last.Status {
		codes = append(codes, s.StatusCode)
	}
	return codes
}

// awaitStatus sends heartbeats until a response has the status, and summarizes the member and its group.
func (m *streamsMember) awaitStatus(code int8) string {
	m.t.Helper()
	await(m.t, fmt.Sprint("status ", code), func() bool { return slices.Contains(m.mustBeat().statuses(), code) })
	var g kmsg.StreamsGroupDescribeResponseGroup
	await(m.t, "a target assignment", func() bool {
		g = m.mustBeat().describe()
		return g.AssignmentEpoch == g.Epoch
	})
	return fmt.Sprintf("status %v, %s, %d target tasks", m.statuses(), g.State,
		countTasks(g.Members[0].TargetAssignment.ActiveTasks))
}

func (m *streamsMember) describe() kmsg.StreamsGroupDescribeResponseGroup {
	return m.describeStreamsGroup(1, m.join.Group)
}

func (c *client) describeStreamsGroup(version int16, group string) kmsg.StreamsGroupDescribeResponseGroup {
	req := &kmsg.StreamsGroupDescribeRequest{Version: version, Groups: []string{group}}
	return do[*kmsg.StreamsGroupDescribeResponse](c, req).Groups[0]
}

func probeStreamsGroupHeartbeat(t *testing.T, version int16) string {
	c := dial(t)
	m := c.newStreamsMember(c.newStreamsGroup(), reading("0", c.newTopic(2)))
	m.join.Version = version
	m.awaitTasks(2)
	return problemUnless(m.last.MemberID == m.join.MemberID, "member ID %q", m.last.MemberID)
}

func probeStreamsGroupDescribe(t *testing.T, version int16) string {
	c := dial(t)
	m := c.newStreamsMember(c.newStreamsGroup(), reading("0", c.newTopic(2))).awaitTasks(2)
	g := c.describeStreamsGroup(version, m.join.Group)
	return problemUnless(len(g.Members) == 1 && countTasks(g.Members[0].Assignment.ActiveTasks) == 2, "%+v", g)
}
