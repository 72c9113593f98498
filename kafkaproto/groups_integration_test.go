package kafkaproto

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

// groupLogs holds all shards of the groups topic.
type groupLogs [metadata.GroupsPartitions]*projectiontest.Log

func newGroupLogs() *groupLogs {
	logs := &groupLogs{}
	for i := range logs {
		logs[i] = projectiontest.NewLog()
	}
	return logs
}

// newCoordinatorHarness starts a server with topic "t" and a real coordinator backed by logs. Its clients belong to
// tenant.
func newCoordinatorHarness(t *testing.T, logs *groupLogs, tenant string) (*harness, *groups.Coordinator) {
	t.Helper()
	prepare := func(n *fakeBackend) {
		n.addTopic("default", "t", 1)
		n.putGroupsTopic(slices.Repeat([]ids.BrokerID{1}, metadata.GroupsPartitions)...)
	}
	metadata := newFakeBackend() // the coordinator is created before the server, so it gets its own copy
	prepare(metadata)
	host := projectiontest.NewHost(len(logs), true,
		func(id ids.ShardID) (*replica.Term, error) { return logs[id.Partition].Term() })
	c, err := groups.New(groups.Options{Host: host, Image: metadata.Image, InitialRebalanceDelay: -1})
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	host.Start()
	t.Cleanup(func() { closeCoordinator(t, c) })
	h := newHarness(t, func(o *Options) { o.Groups, o.Anonymous = c, &Caller{Tenant: tenant} })
	prepare(h.backend)
	client := h.dial()
	testutil.Eventually(t, "the groups are loaded", func() bool {
		return client.roundTrip(withVersion(kmsg.NewPtrListGroupsRequest(),
			4)).(*kmsg.ListGroupsResponse).ErrorCode == 0
	})
	return h, c
}

// closeCoordinator closes c. It is idempotent.
func closeCoordinator(t *testing.T, c *groups.Coordinator) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := c.Close(ctx); err != nil {
		t.Error(err)
	}
}

// member is a client that acts as a consumer group member.
type member struct {
	*client
	group, id  string
	generation int32
}

func (m *member) joinRequest(version int16) *kmsg.JoinGroupRequest {
	req := withVersion(kmsg.NewPtrJoinGroupRequest(), version)
	req.Group, req.MemberID, req.ProtocolType = m.group, m.id, "consumer"
	req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = 30_000, 60_000
	req.Protocols = []kmsg.JoinGroupRequestProtocol{
		{Name: "range", Metadata: []byte{0, 0, 0, 0, 0, 1, 0, 1, 't', 0xff, 0xff, 0xff, 0xff}},
	}
	return req
}

// receiveJoin reads a successful JoinGroup response and stores the member ID and generation.
func (m *member) receiveJoin(req *kmsg.JoinGroupRequest, id int32) *kmsg.JoinGroupResponse {
	m.t.Helper()
	resp := m.receive(req, id).(*kmsg.JoinGroupResponse)
	if resp.ErrorCode != 0 {
		m.t.Fatalf("join: %+v", resp)
	}
	m.id, m.generation = resp.MemberID, resp.Generation
	return resp
}

func (m *member) syncRequest(assignments ...string) *kmsg.SyncGroupRequest {
	req := withVersion(kmsg.NewPtrSyncGroupRequest(), 5)
	req.Group, req.MemberID, req.Generation = m.group, m.id, m.generation
	req.ProtocolType, req.Protocol = new("consumer"), new("range")
	for i := 0; i < len(assignments); i += 2 {
		req.GroupAssignment = append(req.GroupAssignment, kmsg.SyncGroupRequestGroupAssignment{
			MemberID: assignments[i], MemberAssignment: []byte(assignments[i+1]),
		})
	}
	return req
}

func (m *member) heartbeat() int16 {
	m.t.Helper()
	req := withVersion(kmsg.NewPtrHeartbeatRequest(), 4)
	req.Group, req.MemberID, req.Generation = m.group, m.id, m.generation
	return m.roundTrip(req).(*kmsg.HeartbeatResponse).ErrorCode
}

func (m *member) commit(topic string, offset int64, metadata string) int16 {
	m.t.Helper()
	req := newOffsetCommitRequest(8, m.group, offsetCommitTopic(topic, ids.TopicID{}, 0))
	req.MemberID, req.Generation = m.id, m.generation
	req.Topics[0].Partitions[0].Offset, req.Topics[0].Partitions[0].Metadata = offset, &metadata
	return m.roundTrip(req).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
}

// committedOffset returns the group's committed offset for partition 0 of topic.
func (m *member) committedOffset(topic string) int64 {
	m.t.Helper()
	req := withVersion(kmsg.NewPtrOffsetFetchRequest(), 7)
	req.Group = m.group
	req.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{0}}}
	resp := m.roundTrip(req).(*kmsg.OffsetFetchResponse)
	if resp.ErrorCode != 0 {
		m.t.Fatalf("fetch offsets: %+v", resp)
	}
	return resp.Topics[0].Partitions[0].Offset
}

func (m *member) describeGroup(version int16) kmsg.DescribeGroupsResponseGroup {
	m.t.Helper()
	req := withVersion(kmsg.NewPtrDescribeGroupsRequest(), version)
	req.Groups = []string{m.group}
	return m.roundTrip(req).(*kmsg.DescribeGroupsResponse).Groups[0]
}

// A two-member group joins, rebalances, commits, fails over, leaves and is deleted, using the real coordinator.
func TestGroupEndToEnd(t *testing.T) {
	logs := newGroupLogs()
	h, first := newCoordinatorHarness(t, logs, testTenant)
	a, b := &member{client: h.dial(), group: "g"}, &member{client: h.dial(), group: "g"}

	// Member a uses version 4, which gets MEMBER_ID_REQUIRED. Member b uses version 3, which must not.
	req := a.joinRequest(4)
	requested := a.roundTrip(req).(*kmsg.JoinGroupResponse)
	wantCode(t, "member id required", requested.ErrorCode, errcode.MemberIDRequired)
	if a.id = requested.MemberID; !strings.HasPrefix(a.id, "test-") {
		t.Errorf("member id %q", a.id)
	}
	req = a.joinRequest(4)
	if resp := a.receiveJoin(req, a.send(req)); resp.LeaderID != a.id || len(resp.Members) != 1 ||
		resp.Generation != 1 {
		t.Errorf("got %+v", resp)
	}
	if resp := a.roundTrip(a.syncRequest(a.id, "all")).(*kmsg.SyncGroupResponse); resp.ErrorCode != 0 ||
		string(resp.MemberAssignment) != "all" {
		t.Errorf("got %+v", resp)
	}
	wantCode(t, "heartbeat", a.heartbeat(), errcode.OK)

	second := b.joinRequest(3)
	pendingID := b.send(second)
	testutil.Eventually(t, "the group rebalances", func() bool {
		return a.heartbeat() == errcode.RebalanceInProgress.Kafka()
	})
	b.wantSilent()
	req = a.joinRequest(4)
	if resp := a.receiveJoin(req, a.send(req)); resp.Generation != 2 || len(resp.Members) != 2 {
		t.Errorf("got %+v", resp)
	}
	if resp := b.receiveJoin(second, pendingID); resp.Generation != 2 || len(resp.Members) != 0 ||
		resp.LeaderID != a.id {
		t.Errorf("got %+v", resp)
	}
	follower := b.syncRequest()
	pendingID = b.send(follower)
	b.wantSilent()
	if resp := a.roundTrip(a.syncRequest(a.id, "one", b.id,
		"two")).(*kmsg.SyncGroupResponse); string(resp.MemberAssignment) != "one" {
		t.Errorf("got %+v", resp)
	}
	if resp := b.receive(follower, pendingID).(*kmsg.SyncGroupResponse); resp.ErrorCode != 0 ||
		string(resp.MemberAssignment) != "two" {
		t.Errorf("got %+v", resp)
	}

	nonMember := &member{client: h.dial(), group: "g", generation: -1}
	for _, c := range []struct {
		name string
		got  int16
		want errcode.Kind
	}{
		{"commit", b.commit("t", 7, "note"), errcode.OK},
		{"commit to an unknown topic", b.commit("u", 7, ""), errcode.UnknownShard},
		{"metadata too large", b.commit("t", 8, strings.Repeat("x", 5000)), errcode.OffsetMetadataTooLarge},
		{"commit by a non-member", nonMember.commit("t", 9, ""), errcode.UnknownMember},
		{
			"wrong generation", (&member{client: b.client, group: "g", id: b.id, generation: 1}).commit("t", 9, ""),
			errcode.IllegalGeneration,
		},
		{
			"unknown member", (&member{client: b.client, group: "g", id: "x", generation: 2}).heartbeat(),
			errcode.UnknownMember,
		},
		{"delete a non-empty group", deleteGroup(a.client, "g"), errcode.NonEmptyGroup},
	} {
		wantCode(t, c.name, c.got, c.want)
	}
	if got := a.committedOffset("t"); got != 7 {
		t.Errorf("committed %d, want 7", got)
	}
	if d := a.describeGroup(5); d.State != "Stable" || d.Protocol != "range" || len(d.Members) != 2 ||
		d.Members[0].ClientHost != "/127.0.0.1" || d.Members[0].ClientID != "test" {
		t.Errorf("described as %+v", d)
	}
	list := a.roundTrip(withVersion(kmsg.NewPtrListGroupsRequest(), 5)).(*kmsg.ListGroupsResponse)
	if len(list.Groups) != 1 {
		t.Errorf("listed: %+v", list.Groups)
	} else if g := list.Groups[0]; g.Group != "g" || g.ProtocolType != "consumer" || g.GroupState != "Stable" ||
		g.GroupType != "classic" {
		t.Errorf("listed: %+v", g)
	}

	// Members and committed offsets survive a coordinator failover.
	closeCoordinator(t, first)
	h, _ = newCoordinatorHarness(t, logs, testTenant)
	a.client, b.client, nonMember.client = h.dial(), h.dial(), h.dial()
	wantCode(t, "heartbeat after failover", a.heartbeat(), errcode.OK)
	wantCode(t, "commit after failover", b.commit("t", 12, ""), errcode.OK)
	if got := a.committedOffset("t"); got != 12 {
		t.Errorf("committed %d, want 12", got)
	}
	other, _ := newCoordinatorHarness(t, logs, "t2") // group names are scoped to a tenant
	foreign := &member{client: other.dial(), group: "g"}
	if d := foreign.describeGroup(5); d.State != "Dead" {
		t.Errorf("another tenant sees %+v", d)
	}

	remove := kmsg.NewPtrOffsetDeleteRequest()
	remove.Group = "g"
	remove.Topics = []kmsg.OffsetDeleteRequestTopic{
		{Topic: "t", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}},
	}
	wantCode(t, "delete offsets of a subscribed topic",
		a.roundTrip(remove).(*kmsg.OffsetDeleteResponse).Topics[0].Partitions[0].ErrorCode, errcode.GroupSubscribedToTopic)
	leave := withVersion(kmsg.NewPtrLeaveGroupRequest(), 5)
	leave.Group, leave.Members = "g", []kmsg.LeaveGroupRequestMember{
		{MemberID: a.id}, {MemberID: "x"}, {MemberID: b.id},
	}
	left := a.roundTrip(leave).(*kmsg.LeaveGroupResponse)
	if left.ErrorCode != 0 || len(left.Members) != 3 || left.Members[0].ErrorCode != 0 ||
		left.Members[1].ErrorCode != errcode.UnknownMember.Kafka() || left.Members[2].ErrorCode != 0 {
		t.Errorf("LeaveGroup: %+v", left)
	}
	wantCode(t, "heartbeat after leaving", a.heartbeat(), errcode.UnknownMember)
	wantCode(t, "commit by a non-member to an empty group", nonMember.commit("t", 20, ""), errcode.OK)
	wantCode(t, "delete offsets of an empty group",
		a.roundTrip(remove).(*kmsg.OffsetDeleteResponse).Topics[0].Partitions[0].ErrorCode, errcode.OK)
	if got := a.committedOffset("t"); got != -1 {
		t.Errorf("committed %d, want -1", got)
	}
	wantCode(t, "delete", deleteGroup(a.client, "g"), errcode.OK)
	wantCode(t, "delete again", deleteGroup(a.client, "g"), errcode.GroupIDNotFound)
	if d := a.describeGroup(5); d.State != "Dead" || d.ErrorCode != 0 {
		t.Errorf("a deleted group is described as %+v", d)
	}
	wantCode(t, "a deleted group in version 6", a.describeGroup(6).ErrorCode, errcode.GroupIDNotFound)
}

func deleteGroup(c *client, name string) int16 {
	c.t.Helper()
	req := withVersion(kmsg.NewPtrDeleteGroupsRequest(), 2)
	req.Groups = []string{name}
	return c.roundTrip(req).(*kmsg.DeleteGroupsResponse).Groups[0].ErrorCode
}

// joinConsumerGroup adds a member with the consumer protocol and returns its epoch.
func joinConsumerGroup(t *testing.T, c *client, group string) int32 {
	t.Helper()
	req := withVersion(kmsg.NewPtrConsumerGroupHeartbeatRequest(), 1)
	req.Group, req.MemberID, req.RebalanceTimeoutMillis = group, "new", 60_000
	req.SubscribedTopicNames, req.Topics = []string{"t"}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	resp := c.roundTrip(req).(*kmsg.ConsumerGroupHeartbeatResponse)
	wantCode(t, "join", resp.ErrorCode, errcode.OK)
	return resp.MemberEpoch
}

func TestConvertedGroupContinuesFromItsGeneration(t *testing.T) {
	h, _ := newCoordinatorHarness(t, newGroupLogs(), testTenant)
	classic := &member{client: h.dial(), group: "g"}
	req := classic.joinRequest(3)
	generation := classic.receiveJoin(req, classic.send(req)).Generation
	if epoch := joinConsumerGroup(t, h.dial(), "g"); epoch != generation+1 {
		t.Errorf("epoch %d after generation %d", epoch, generation)
	}
	if epoch := joinConsumerGroup(t, h.dial(), "fresh"); epoch != 2 {
		t.Errorf("a new group has epoch %d, want 2", epoch)
	}
}

func TestOffsetFetchWithAnEpochRequiresAMember(t *testing.T) {
	h, _ := newCoordinatorHarness(t, newGroupLogs(), testTenant)
	c := h.dial()
	epoch := joinConsumerGroup(t, c, "g")
	for epoch, want := range map[int32]errcode.Kind{-1: errcode.OK, epoch: errcode.UnknownMember} {
		req := withVersion(kmsg.NewPtrOffsetFetchRequest(), 9)
		req.Groups = []kmsg.OffsetFetchRequestGroup{{Group: "g", MemberEpoch: epoch}}
		wantCode(t, "fetch", c.roundTrip(req).(*kmsg.OffsetFetchResponse).Groups[0].ErrorCode, want)
	}
}

func TestGroupErrorsNameTheGroup(t *testing.T) {
	h, _ := newCoordinatorHarness(t, newGroupLogs(), testTenant)
	c := h.dial()
	joinConsumerGroup(t, c, "busy")
	names := []string{"typo"}
	classic := c.roundTrip(&kmsg.DescribeGroupsRequest{Version: 6, Groups: names})
	consumer := c.roundTrip(&kmsg.ConsumerGroupDescribeRequest{Version: 1, Groups: names})
	share := c.roundTrip(&kmsg.ShareGroupDescribeRequest{Version: 1, GroupIDs: names})
	deleted := c.roundTrip(&kmsg.DeleteGroupsRequest{Version: 3, Groups: []string{"typo", "busy"}})
	const missing = `group "typo": no such group`
	for message, want := range map[*string]string{
		classic.(*kmsg.DescribeGroupsResponse).Groups[0].ErrorMessage:         missing,
		consumer.(*kmsg.ConsumerGroupDescribeResponse).Groups[0].ErrorMessage: missing,
		share.(*kmsg.ShareGroupDescribeResponse).Groups[0].ErrorMessage:       missing,
		deleted.(*kmsg.DeleteGroupsResponse).Groups[0].ErrorMessage:           missing,
		deleted.(*kmsg.DeleteGroupsResponse).Groups[1].ErrorMessage:           `group "busy": group has members`,
	} {
		if got := orEmpty(message); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
