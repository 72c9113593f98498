package raw_test

import (
	"crypto/rand"
	"fmt"
	"regexp"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var _ = register(
	Case{
		ID:   "consumer-protocol.handover",
		What: "partitions of a second member before and after the first reports that it has revoked two of four",
		Want: "0, Reconciling; 2, Stable",
	},
	Case{
		ID: "consumer-protocol.epochs",
		What: "heartbeat with a future epoch; the previous epoch and revoked partitions; the previous epoch and " +
			"assigned partitions; epoch 0; epoch -1; the last epoch after leaving",
		Want: "FENCED_MEMBER_EPOCH (110); FENCED_MEMBER_EPOCH (110); 0; 0; 0; UNKNOWN_MEMBER_ID (25)",
	},
	Case{
		ID:   "consumer-protocol.static",
		What: "join with an instance id in use; its holder sends epoch -2; join again; the old member's heartbeat",
		Want: "UNRELEASED_INSTANCE_ID (111); 0; 0; FENCED_INSTANCE_ID (82); same epoch and partitions: true",
	},
	Case{
		ID: "consumer-protocol.commit",
		What: "OffsetCommit v8; v9 with an old epoch for a revoked partition; for a retained partition; with the " +
			"current epoch; from a non-member",
		Want: "UNSUPPORTED_VERSION (35); STALE_MEMBER_EPOCH (113); 0; 0; UNKNOWN_MEMBER_ID (25)",
	},
	Case{
		ID:   "consumer-protocol.fetch",
		What: "OffsetFetch v9 with the current epoch; an old epoch; an unknown member",
		Want: "0; STALE_MEMBER_EPOCH (113); UNKNOWN_MEMBER_ID (25)",
	},
	Case{
		ID:   "consumer-protocol.invalid",
		What: "join without a member id; without a subscription; with an unknown assignor; with a malformed regex",
		Want: "INVALID_REQUEST (42); INVALID_REQUEST (42); UNSUPPORTED_ASSIGNOR (112); " +
			"INVALID_REGULAR_EXPRESSION (128)",
	},
	Case{
		ID:        "consumer-protocol.missing",
		What:      "heartbeat with epoch 1 to a group that does not exist",
		Want:      "UNKNOWN_MEMBER_ID (25)",
		WantKafka: "GROUP_ID_NOT_FOUND (69)",
		Why:       "the client rejoins instead of failing",
	},
	Case{
		ID:   "consumer-protocol.regex",
		What: "a regex matches one topic, a prefix of another, and a topic that is created later",
		Want: "2 topics",
	},
	Case{
		ID: "consumer-protocol.admin",
		What: "ListGroups; DescribeGroups v5; OffsetDelete; DeleteGroups before and after the member leaves; " +
			"ConsumerGroupDescribe of the deleted group and of a classic group",
		Want: "consumer Stable; Dead; GROUP_SUBSCRIBED_TO_TOPIC (86); NON_EMPTY_GROUP (68); 0; " +
			"GROUP_ID_NOT_FOUND (69); GROUP_ID_NOT_FOUND (69)",
	},
	Case{
		ID:   "consumer-protocol.configs",
		What: "set an unknown group config; a session timeout of 1 ms; a heartbeat interval; describe the interval",
		Want: "INVALID_CONFIG (40); INVALID_CONFIG (40); 0; 7000 from source 8",
	},
)

type ownedTopics = []kmsg.ConsumerGroupHeartbeatRequestTopic

// consumerMember is a member that uses the consumer protocol (KIP-848). req is its next heartbeat.
type consumerMember struct {
	*client
	req kmsg.ConsumerGroupHeartbeatRequest
}

func (c *client) newConsumer(group string, topics ...string) *consumerMember {
	return &consumerMember{c, kmsg.ConsumerGroupHeartbeatRequest{
		Version: 1, Group: group, MemberID: rand.Text(), RebalanceTimeoutMillis: 60_000,
		SubscribedTopicNames: topics, Topics: ownedTopics{},
	}}
}

// beat sends a heartbeat and adopts the epoch and assignment in the response.
func (m *consumerMember) beat() *kmsg.ConsumerGroupHeartbeatResponse {
	resp := do[*kmsg.ConsumerGroupHeartbeatResponse](m.client, &m.req)
	if resp.ErrorCode == 0 && resp.Assignment != nil {
		m.req.MemberEpoch, m.req.Topics = resp.MemberEpoch, ownedTopics{}
		for _, t := range resp.Assignment.Topics {
			m.req.Topics = append(m.req.Topics, kmsg.ConsumerGroupHeartbeatRequestTopic(t))
		}
	}
	return resp
}

// beatWith sends a heartbeat with the given epoch and partitions, and returns its error code. It does not change m.
func (m *consumerMember) beatWith(epoch int32, owned ownedTopics) int16 {
	other := *m
	other.req.MemberEpoch, other.req.Topics = epoch, owned
	return other.beat().ErrorCode
}

func (m *consumerMember) partitionCount() (n int) {
	for _, t := range m.req.Topics {
		n += len(t.Partitions)
	}
	return n
}

func (m *consumerMember) awaitPartitions(n int) {
	m.t.Helper()
	await(m.t, fmt.Sprint(n, " partitions"), func() bool { return m.beat().ErrorCode == 0 && m.partitionCount() == n })
}

func (c *client) describeConsumerGroup(version int16, group string) kmsg.ConsumerGroupDescribeResponseGroup {
	req := &kmsg.ConsumerGroupDescribeRequest{Version: version, Groups: []string{group}}
	return do[*kmsg.ConsumerGroupDescribeResponse](c, req).Groups[0]
}

func TestConsumerProtocolEpochs(t *testing.T) {
	c, group := dial(t), newGroup(t)
	topic := c.newTopic(4)
	a, b := c.newConsumer(group, topic), c.newConsumer(group, topic)
	a.awaitPartitions(4)
	old, all := a.req.MemberEpoch, a.req.Topics
	b.awaitPartitions(0)
	a.awaitPartitions(2)
	progress := func() string {
		b.beat()
		return fmt.Sprint(b.partitionCount(), ", ", c.describeConsumerGroup(1, group).State)
	}
	before := progress()
	a.beat()
	expect(t, "consumer-protocol.handover", before+"; "+progress())

	id, epoch := a.req.MemberID, a.req.MemberEpoch
	commit := func(version int16, id string, epoch int32, owner *consumerMember) int16 {
		req := commitRequest(version, group, topic, map[int32]int64{owner.req.Topics[0].Partitions[0]: 1})
		req.MemberID, req.Generation = id, epoch
		return c.commit(req)[0]
	}
	expect(t, "consumer-protocol.commit", codeNames(commit(8, id, old, b), commit(9, id, old, b),
		commit(9, id, old, a), commit(9, id, epoch, a), commit(9, "", -1, a)))
	fetch := func(id string, epoch int32) int16 {
		req := c.offsetFetchRequest(9, group, topic, 0)
		req.Groups[0].MemberID, req.Groups[0].MemberEpoch = &id, epoch
		code, _ := c.offsetFetch(req)
		return code
	}
	expect(t, "consumer-protocol.fetch", codeNames(fetch(id, epoch), fetch(id, old), fetch("other", epoch)))
	expect(t, "consumer-protocol.epochs", codeNames(a.beatWith(epoch+1, nil), a.beatWith(old, all),
		a.beatWith(old, a.req.Topics), a.beatWith(0, ownedTopics{}), a.beatWith(-1, nil), a.beatWith(epoch, nil)))
	b.awaitPartitions(4)
}

func TestConsumerProtocolStaticMember(t *testing.T) {
	c, group := dial(t), newGroup(t)
	topic := c.newTopic(2)
	a, b := c.newConsumer(group, topic), c.newConsumer(group, topic)
	a.req.InstanceID, b.req.InstanceID = new("i"), new("i")
	a.awaitPartitions(2)
	codes := codeNames(b.beat().ErrorCode, a.beatWith(-2, nil), b.beat().ErrorCode, a.beat().ErrorCode)
	same := b.req.MemberEpoch == a.req.MemberEpoch && b.partitionCount() == 2
	expect(t, "consumer-protocol.static", fmt.Sprint(codes, "; same epoch and partitions: ", same))
}

func TestConsumerProtocolInvalidRequests(t *testing.T) {
	c, group := dial(t), newGroup(t)
	expect(t, "consumer-protocol.missing", codeName(c.newConsumer(group).beatWith(1, nil)))
	noID, assignor, regex := c.newConsumer(group, "t"), c.newConsumer(group, "t"), c.newConsumer(group)
	noID.req.MemberID, assignor.req.ServerAssignor, regex.req.SubscribedTopicRegex = "", new("other"), new("(")
	expect(t, "consumer-protocol.invalid", codeNames(noID.beat().ErrorCode, c.newConsumer(group).beat().ErrorCode,
		assignor.beat().ErrorCode, regex.beat().ErrorCode))
}

func TestConsumerProtocolRegex(t *testing.T) {
	c := dial(t)
	topic, m := c.newTopic(1), c.newConsumer(newGroup(t))
	c.createTopic(topic+"-other", 4)
	m.req.SubscribedTopicRegex = new(regexp.QuoteMeta(topic) + "(|-later)")
	m.awaitPartitions(1)
	m.req.SubscribedTopicRegex = nil
	c.createTopic(topic+"-later", 2)
	m.awaitPartitions(3)
	expect(t, "consumer-protocol.regex", fmt.Sprint(len(m.req.Topics), " topics"))
}

func TestConsumerProtocolAdmin(t *testing.T) {
	c, group := dial(t), newGroup(t)
	topic := c.newTopic(1)
	m := c.newConsumer(group, topic)
	m.awaitPartitions(1)
	listed, state := c.listGroups(5, nil, []string{"consumer"})[group], c.describeGroup(group).State
	_, codes := c.offsetDelete(group, topic)
	codes = append(codes, c.deleteGroups(group)...)
	m.beatWith(-1, nil)
	codes = append(codes, c.deleteGroups(group)[0], c.describeConsumerGroup(1, group).ErrorCode,
		c.describeConsumerGroup(1, newStableGroup(t, 1, nil)[0].group).ErrorCode)
	expect(t, "consumer-protocol.admin",
		fmt.Sprintf("%s %s; %s; %s", listed.GroupType, listed.GroupState, state, codeNames(codes...)))
}

func TestConsumerProtocolConfigs(t *testing.T) {
	const kind, interval = kmsg.ConfigResourceTypeGroupConfig, "consumer.heartbeat.interval.ms"
	c, group := dial(t), newGroup(t)
	alter := func(name, value string) int16 {
		return c.alterConfigs(kind, group, false, configChange{key: name, value: value})
	}
	codes := codeNames(alter("other", "1"), alter("consumer.session.timeout.ms", "1"), alter(interval, "7000"))
	m := c.newConsumer(group, "t")
	await(t, "the new interval", func() bool { return m.beat().HeartbeatIntervalMillis == 7000 })
	req := &kmsg.DescribeConfigsRequest{Version: 4, Resources: []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kind, ResourceName: group, ConfigNames: []string{interval}},
	}}
	got := do[*kmsg.DescribeConfigsResponse](c, req).Resources[0].Configs[0]
	expect(t, "consumer-protocol.configs", fmt.Sprintf("%s; %s from source %d", codes, *got.Value, got.Source))
}

func probeConsumerGroupHeartbeat(t *testing.T, version int16) string {
	m := dial(t).newConsumer(newGroup(t), "t")
	if m.req.Version = version; version == 0 {
		m.req.MemberID = ""
	}
	resp := m.beat()
	return problemUnless(resp.ErrorCode == 0 && *resp.MemberID != "" && resp.MemberEpoch > 0 &&
		resp.HeartbeatIntervalMillis == 5000 && resp.Assignment != nil, "%+v", resp)
}

func probeConsumerGroupDescribe(t *testing.T, version int16) string {
	c, group := dial(t), newGroup(t)
	topic := c.newTopic(1)
	m := c.newConsumer(group, topic)
	m.awaitPartitions(1)
	g := c.describeConsumerGroup(version, group)
	return problemUnless(g.ErrorCode == 0 && g.Epoch == m.req.MemberEpoch && g.AssignorName == "uniform" &&
		len(g.Members) == 1 && g.Members[0].Assignment.TopicPartitions[0].Topic == topic, "%+v", g)
}
