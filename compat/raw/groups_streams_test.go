package raw_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
)

// repeated returns the result of n steps that each have the same result.
func repeated(n int, result string) string {
	return strings.Join(slices.Repeat([]string{result}, n), "; ")
}

var _ = register(
	Case{
		ID: "streams.invalid-join",
		What: "join without a rebalance timeout; a topology; a list of active; standby; warm-up tasks; with an " +
			"owned task; with an empty member ID; with an empty rack; unchanged",
		Want: repeated(8, "INVALID_REQUEST (42)") + "; 0",
	},
	Case{
		ID: "streams.invalid-heartbeat",
		What: "heartbeat with epoch -3; epoch -2 without an instance ID; a topology; one null task list; a task of " +
			"an unknown subtopology; of an unknown partition; three null lists",
		Want: repeated(6, "INVALID_REQUEST (42)") + "; 0",
	},
	Case{
		ID:        "streams.missing",
		What:      "heartbeat with epoch 1 to a group that does not exist",
		Want:      "UNKNOWN_MEMBER_ID (25)",
		WantKafka: "GROUP_ID_NOT_FOUND (69)",
		Why:       "the client rejoins instead of failing",
	},
	Case{
		ID:   "streams.first-response",
		What: "the response to the first join, during the initial delay",
		Want: "epoch 1, status [5], 0 tasks, task offset interval 60000, acceptable lag 10000",
	},
	Case{
		ID:   "streams.handover",
		What: "tasks of a second member before and after the first reports that it has revoked two of four",
		Want: "0, Reconciling; 2, Stable",
	},
	Case{
		ID: "streams.epochs",
		What: "heartbeat with a future epoch; the previous epoch and revoked tasks; the previous epoch and null " +
			"lists; the previous epoch and assigned tasks; epoch -1; the last epoch after leaving",
		Want: repeated(3, "FENCED_MEMBER_EPOCH (110)") + "; 0; 0; UNKNOWN_MEMBER_ID (25)",
	},
	Case{
		ID:   "streams.static",
		What: "join with an instance ID in use; its holder sends epoch -2; join again; the old member's heartbeat",
		Want: "UNRELEASED_INSTANCE_ID (111); 0; 0; FENCED_INSTANCE_ID (82); same epoch and tasks: true",
	},
	Case{
		ID:   "streams.static-new-process",
		What: "a static member is replaced by one with another process ID",
		Want: "group epoch +1",
	},
	Case{
		ID:        "streams.static-disconnected",
		What:      "the successor of a static member whose connection has closed joins until it gets a final response",
		Want:      "COORDINATOR_LOAD_IN_PROGRESS (14); 0",
		WantKafka: "UNRELEASED_INSTANCE_ID (111)",
		Why:       "a killed instance can restart before its session expires",
	},
	Case{
		ID:   "streams.demotion",
		What: "with one standby, the first response that takes a task from the only member after a second has joined",
		Want: "1 active, 1 standby; the second member has 0 active, then 1",
	},
	Case{
		ID:   "streams.shutdown",
		What: "statuses after a leave that requests a shutdown: of a member; a new member; one after all have left",
		Want: "[4]; [4]; []",
	},
	Case{
		ID:   "streams.endpoints",
		What: "partitions by endpoint for a stale endpoint epoch; for the current one",
		Want: "host:80 has 2 active partitions; null",
	},
	Case{
		ID: "streams.commit",
		What: "OffsetCommit v8; v9 with an old epoch for a revoked task; for a retained task; with the current " +
			"epoch for another member's task; from a non-member; from a non-member once the group is empty",
		Want: "UNSUPPORTED_VERSION (35); STALE_MEMBER_EPOCH (113); 0; 0; UNKNOWN_MEMBER_ID (25); 0",
	},
	Case{
		ID:   "streams.commit-mixed",
		What: "one OffsetCommit with an old epoch for a revoked and a retained task",
		Want: repeated(2, "STALE_MEMBER_EPOCH (113)"),
	},
	Case{
		ID: "streams.commit-transactional",
		What: "TxnOffsetCommit v5 with an old epoch for a revoked task; v6; v6 for a retained task; with the " +
			"current epoch; without a member",
		Want: "ILLEGAL_GENERATION (22); STALE_MEMBER_EPOCH (113); 0; 0; 0",
	},
	Case{
		ID:   "streams.fetch",
		What: "OffsetFetch v9 with the current epoch; an old epoch; an unknown member",
		Want: "0; STALE_MEMBER_EPOCH (113); UNKNOWN_MEMBER_ID (25)",
	},
	Case{
		ID:   "streams.list",
		What: "type, protocol type and state in ListGroups; state in DescribeGroups v5; ConsumerGroupDescribe",
		Want: "streams streams Stable; Dead; GROUP_ID_NOT_FOUND (69)",
	},
	Case{
		ID: "streams.admin",
		What: "with a member: OffsetDelete of an input; DeleteGroups; classic Heartbeat; LeaveGroup; then " +
			"DeleteGroups of the empty group; StreamsGroupDescribe of it; of a classic group",
		Want: "GROUP_SUBSCRIBED_TO_TOPIC (86); NON_EMPTY_GROUP (68); UNKNOWN_MEMBER_ID (25); " +
			"UNKNOWN_MEMBER_ID (25); 0; GROUP_ID_NOT_FOUND (69); GROUP_ID_NOT_FOUND (69)",
	},
	Case{
		ID:   "streams.config-defaults",
		What: "session timeout, standby replicas, assignor and rack-aware tags of a new group",
		Want: `["45000" "0" "sticky" ""]`,
	},
	Case{
		ID:        "streams.config-timing",
		What:      "heartbeat interval, assignment interval and initial delay of a new group; the node's delay is 0",
		Want:      `["1000" "0" "0"]`,
		WantKafka: `["5000" "1000" "3000"]`,
		Why:       "tasks move sooner, and one setting of the node delays all types of group",
	},
	Case{
		ID:   "streams.config-invalid",
		What: "set 2 standby replicas; 3; a session timeout of 1 ms; an unknown assignor",
		Want: "0; " + repeated(3, "INVALID_CONFIG (40)"),
	},
	Case{
		ID:        "streams.config-tags",
		What:      "set rack-aware tags",
		Want:      "INVALID_CONFIG (40)",
		WantKafka: "0",
		Why:       "neither server places tasks by them",
	},
	Case{
		ID:   "streams.other-protocols",
		What: "JoinGroup; a consumer's; a share consumer's join to a Streams group; a Streams join to a classic group",
		Want: "INCONSISTENT_GROUP_PROTOCOL (23); " + repeated(3, "GROUP_ID_NOT_FOUND (69)"),
	},
	Case{
		ID:   "streams.convert-classic",
		What: "type and offset of an empty classic group after a Streams join; then after a leave and a JoinGroup",
		Want: "streams, offset 7; classic, offset 7",
	},
	Case{
		ID:        "streams.convert-consumer",
		What:      "a consumer (KIP-848) joins an empty Streams group; a Streams member joins an empty consumer group",
		Want:      "0; 0",
		WantKafka: repeated(2, "GROUP_ID_NOT_FOUND (69)"),
		Why:       "an empty group only has offsets, which suit any protocol",
	},
	Case{
		ID:   "streams.feature",
		What: "the finalized level of `streams.version` in ApiVersions v4",
		Want: "1",
	},
)

func TestStreamsGroupRejectsInvalidHeartbeats(t *testing.T) {
	c := dial(t)
	m := c.newStreamsMember(c.newStreamsGroup(), reading("0", c.newTopic(2)))
	expect(t, "streams.missing", codeName(m.probe(func(r *streamsHeartbeat) { r.MemberEpoch, r.Topology = 1, nil })))
	owning := func(id string, partition int32) func(*streamsHeartbeat) {
		return func(r *streamsHeartbeat) {
			r.ActiveTasks = taskList{{SubtopologyID: id, Partitions: []int32{partition}}}
		}
	}
	expect(t, "streams.invalid-join", codeNames(
		m.probe(func(r *streamsHeartbeat) { r.RebalanceTimeoutMillis = -1 }),
		m.probe(func(r *streamsHeartbeat) { r.Topology = nil }),
		m.probe(func(r *streamsHeartbeat) { r.ActiveTasks = nil }),
		m.probe(func(r *streamsHeartbeat) { r.StandbyTasks = nil }),
		m.probe(func(r *streamsHeartbeat) { r.WarmupTasks = nil }),
		m.probe(owning("0", 0)),
		m.probe(func(r *streamsHeartbeat) { r.MemberID = "" }),
		m.probe(func(r *streamsHeartbeat) { r.RackID = new("") }),
		m.beat(),
	))
	m.awaitTasks(2)
	expect(t, "streams.invalid-heartbeat", codeNames(
		m.probeEpoch(-3), m.probeEpoch(-2),
		m.probe(func(r *streamsHeartbeat) { r.Topology = m.join.Topology }),
		m.probe(func(r *streamsHeartbeat) { r.StandbyTasks = nil }),
		m.probe(owning("other", 0)), m.probe(owning("0", 2)), m.probe(withoutTasks),
	))
}

func withoutTasks(r *streamsHeartbeat) { r.ActiveTasks, r.StandbyTasks, r.WarmupTasks = nil, nil, nil }

func TestStreamsGroupDelaysFirstAssignment(t *testing.T) {
	c := dial(t)
	m := c.newStreamsMember(c.newStreamsGroup("initial.rebalance.delay.ms=30000"), reading("0", c.newTopic(1)))
	m.mustBeat()
	expect(t, "streams.first-response", fmt.Sprintf(
		"epoch %d, status %v, %d tasks, task offset interval %d, acceptable lag %d",
		m.epoch, m.statuses(), countTasks(m.active), m.last.TaskOffsetIntervalMillis, m.last.AcceptableRecoveryLag,
	))
}

// handover is a group in which the second member has taken two of the first member's four tasks.
type handover struct {
	first, second *streamsMember
	topic         string
	oldEpoch      int32    // of the first member
	oldTasks      taskList // of the first member
	progress      string   // before and after the first member reported the release
}

func newHandover(c *client) handover {
	group, topic := c.newStreamsGroup(), c.newTopic(4)
	a := c.newStreamsMember(group, reading("0", topic)).awaitTasks(4)
	h := handover{first: a, topic: topic, oldEpoch: a.epoch, oldTasks: a.active}
	h.second = c.newStreamsMember(group, reading("0", topic)).mustBeat()
	a.awaitTasks(2)
	progress := func() string { return fmt.Sprint(countTasks(h.second.mustBeat().active), ", ", a.describe().State) }
	h.progress = progress()
	a.mustBeat()
	h.progress += "; " + progress()
	return h
}

func TestStreamsGroupFencesEpochs(t *testing.T) {
	h := newHandover(dial(t))
	expect(t, "streams.handover", h.progress)
	a := h.first
	expect(t, "streams.epochs", codeNames(
		a.probeEpoch(a.epoch+1),
		a.probe(func(r *streamsHeartbeat) { r.MemberEpoch, r.ActiveTasks = h.oldEpoch, h.oldTasks }),
		a.probe(func(r *streamsHeartbeat) {
			r.MemberEpoch = h.oldEpoch
			withoutTasks(r)
		}),
		a.probeEpoch(h.oldEpoch), a.probeEpoch(-1), a.probeEpoch(a.epoch),
	))
	h.second.awaitTasks(4)
}

func TestStreamsGroupChecksCommits(t *testing.T) {
	c := dial(t)
	h := newHandover(c)
	group, id, epoch := h.first.join.Group, h.first.join.MemberID, h.first.epoch
	retained, revoked := h.first.active[0].Partitions[0], h.second.active[0].Partitions[0]

	p := newTxnProducer(t, true)
	commitInTxn := func(version int16, id string, epoch, partition int32) int16 {
		req := p.commitRequest(group, 1)
		req.Version, req.MemberID, req.Generation = version, id, epoch
		topic := &req.Topics[0]
		topic.Topic, topic.TopicID, topic.Partitions[0].Partition = h.topic, c.topicID(h.topic), partition
		return p.retry(func() int16 { return c.txnCommit(req) })
	}
	expect(t, "streams.commit-transactional", codeNames(commitInTxn(5, id, h.oldEpoch, revoked),
		commitInTxn(6, id, h.oldEpoch, revoked), commitInTxn(6, id, h.oldEpoch, retained),
		commitInTxn(6, id, epoch, revoked), commitInTxn(6, "", -1, revoked)))
	p.must(p.end(true))

	fetch := func(id string, epoch int32) int16 {
		req := c.offsetFetchRequest(9, group, h.topic, 0)
		req.Groups[0].MemberID, req.Groups[0].MemberEpoch = &id, epoch
		code, _ := c.offsetFetch(req)
		return code
	}
	expect(t, "streams.fetch", codeNames(fetch(id, epoch), fetch(id, h.oldEpoch), fetch("other", epoch)))

	commit := func(version int16, id string, epoch int32, partitions ...int32) string {
		offsets := map[int32]int64{}
		for _, p := range partitions {
			offsets[p] = 1
		}
		req := commitRequest(version, group, h.topic, offsets)
		req.MemberID, req.Generation = id, epoch
		return codeNames(c.commit(req)...)
	}
	expect(t, "streams.commit-mixed", commit(9, id, h.oldEpoch, retained, revoked))
	results := []string{
		commit(8, id, epoch, retained), commit(9, id, h.oldEpoch, revoked), commit(9, id, h.oldEpoch, retained),
		commit(9, id, epoch, revoked), commit(9, "", -1, retained),
	}
	h.first.leave()
	h.second.leave()
	expect(t, "streams.commit", strings.Join(append(results, commit(9, "", -1, retained)), "; "))
}

// successor returns a member with m's group, topology, instance ID and process ID, on a new connection.
func (m *streamsMember) successor() *streamsMember {
	next := dial(m.t).newStreamsMember(m.join.Group, m.join.Topology.Subtopologies...)
	next.join.InstanceID, next.join.ProcessID = m.join.InstanceID, m.join.ProcessID
	return next
}

func newStaticStreamsMember(c *client) *streamsMember {
	m := c.newStreamsMember(c.newStreamsGroup(), reading("0", c.newTopic(2)))
	m.join.InstanceID = new("i")
	return m.awaitTasks(2)
}

func TestStreamsStaticMemberIsReplaced(t *testing.T) {
	a := newStaticStreamsMember(dial(t))
	b := a.successor()
	codes := codeNames(b.beat(), a.probeEpoch(-2), b.beat(), a.beat())
	same := b.epoch == a.epoch && countTasks(b.active) == 2
	expect(t, "streams.static", fmt.Sprint(codes, "; same epoch and tasks: ", same))

	moved := b.successor()
	moved.join.ProcessID = new("other")
	b.probeEpoch(-2)
	expect(t, "streams.static-new-process", fmt.Sprintf("group epoch %+d", moved.mustBeat().describe().Epoch-b.epoch))
}

func TestStreamsStaticMemberIsReplaceableAfterDisconnecting(t *testing.T) {
	a := newStaticStreamsMember(dial(t))
	b := a.successor()
	if err := a.Close(); err != nil {
		t.Fatal(err)
	}
	var codes []int16
	await(t, "a final response", func() bool {
		code := b.beat()
		// The join can overtake the close, which arrives on another connection.
		if code == kerr.UnreleasedInstanceID.Code && server.Kind() == harness.Felix && len(codes) == 0 {
			return false
		}
		codes = append(codes, code)
		return code != coordinatorLoading
	})
	expect(t, "streams.static-disconnected", codeNames(slices.Compact(codes)...))
}

func TestStreamsTaskIsDemotedInOneResponse(t *testing.T) {
	c := dial(t)
	group := c.newStreamsGroup("num.standby.replicas=1")
	topology := withChangelog(c.newTopic(2), kmsg.TopicInfo{Topic: uniqueName(t)})
	a := c.newStreamsMember(group, topology).awaitTasks(2)
	b := c.newStreamsMember(group, topology).mustBeat()
	a.awaitTasks(1)
	got := fmt.Sprintf("1 active, %d standby; the second member has %d active", countTasks(a.standby),
		countTasks(b.mustBeat().active))
	a.mustBeat()
	expect(t, "streams.demotion", fmt.Sprint(got, ", then ", countTasks(b.awaitReady().active)))
}

func TestStreamsShutdownLastsUntilGroupIsEmpty(t *testing.T) {
	c := dial(t)
	group, topology := c.newStreamsGroup(), reading("0", c.newTopic(2))
	join := func() *streamsMember { return c.newStreamsMember(group, topology).mustBeat() }
	// Kafka can add status 5 while it computes an assignment.
	statuses := func(m *streamsMember) []int8 {
		await(t, "an assignment", func() bool { return !slices.Contains(m.mustBeat().statuses(), 5) })
		return m.statuses()
	}
	a, b := join(), join()
	a.probe(func(r *streamsHeartbeat) { r.MemberEpoch, r.ShutdownApplication = -1, true })
	late := join()
	got := fmt.Sprint(statuses(b), "; ", statuses(late))
	b.leave()
	late.leave()
	expect(t, "streams.shutdown", fmt.Sprint(got, "; ", statuses(join())))
}

func TestStreamsEndpointsAreSentWhenStale(t *testing.T) {
	c := dial(t)
	m := c.newStreamsMember(c.newStreamsGroup(), reading("0", c.newTopic(2)))
	m.join.UserEndpoint = &kmsg.StreamsGroupHeartbeatRequestUserEndpoint{Host: "host", Port: 80}
	m.awaitTasks(2).mustBeat()
	table := func(epoch int32) string {
		req := m.request()
		req.EndpointInformationEpoch = epoch
		entries := do[*kmsg.StreamsGroupHeartbeatResponse](c, &req).PartitionsByUserEndpoint
		if entries == nil {
			return "null"
		}
		if len(entries) != 1 || len(entries[0].ActivePartitions) != 1 {
			return fmt.Sprintf("%+v", entries)
		}
		e := entries[0]
		return fmt.Sprintf("%s:%d has %d active partitions", e.UserEndpoint.Host, e.UserEndpoint.Port,
			len(e.ActivePartitions[0].Partitions))
	}
	current := m.last.EndpointInformationEpoch
	expect(t, "streams.endpoints", table(current-1)+"; "+table(current))
}

func TestStreamsGroupIsListedAndDeleted(t *testing.T) {
	c := dial(t)
	group, topic := c.newStreamsGroup(), c.newTopic(1)
	m := c.newStreamsMember(group, reading("0", topic)).awaitTasks(1)
	listed := c.listGroups(5, nil, []string{"streams"})[group]
	expect(t, "streams.list", fmt.Sprintf("%s %s %s; %s; %s", listed.GroupType, listed.ProtocolType, listed.GroupState,
		c.describeGroup(group).State, codeName(c.describeConsumerGroup(1, group).ErrorCode)))

	_, codes := c.offsetDelete(group, topic)
	left := c.leave(group, m.join.MemberID)
	for _, member := range left.Members {
		left.ErrorCode = max(left.ErrorCode, member.ErrorCode)
	}
	codes = append(codes, c.deleteGroups(group)[0], c.heartbeat(group, m.join.MemberID, nil, m.epoch), left.ErrorCode)
	m.leave()
	codes = append(codes, c.deleteGroups(group)[0], m.describe().ErrorCode,
		c.describeStreamsGroup(1, newStableGroup(t, 1, nil)[0].group).ErrorCode)
	expect(t, "streams.admin", codeNames(codes...))
}

func TestStreamsGroupConfigs(t *testing.T) {
	c, group := dial(t), newGroup(t)
	values := func(names ...string) string {
		for i, name := range names {
			names[i] = c.groupConfig(group, "streams."+name)
		}
		return fmt.Sprintf("%q", names)
	}
	expect(t, "streams.config-defaults",
		values("session.timeout.ms", "num.standby.replicas", "assignor.name", "rack.aware.assignment.tags"))
	expect(t, "streams.config-timing",
		values("heartbeat.interval.ms", "assignment.interval.ms", "initial.rebalance.delay.ms"))
	alter := func(name, value string) int16 { return c.alterGroupConfig(group, "streams."+name, value) }
	expect(t, "streams.config-invalid", codeNames(alter("num.standby.replicas", "2"),
		alter("num.standby.replicas", "3"), alter("session.timeout.ms", "1"), alter("assignor.name", "other")))
	expect(t, "streams.config-tags", codeName(alter("rack.aware.assignment.tags", "zone")))
}

func TestStreamsGroupExcludesOtherProtocols(t *testing.T) {
	c := dial(t)
	group, topic := c.newStreamsGroup(), c.newTopic(1)
	c.newStreamsMember(group, reading("0", topic)).mustBeat()
	share := do[*kmsg.ShareGroupHeartbeatResponse](c, &kmsg.ShareGroupHeartbeatRequest{
		Version: 1, GroupID: group, MemberID: "m", SubscribedTopicNames: []string{topic},
	})
	classic := newStableGroup(t, 1, nil)[0].group
	expect(t, "streams.other-protocols", codeNames(newMember(t, group).withInstanceID("i").join().ErrorCode,
		c.newConsumer(group, topic).beat().ErrorCode, share.ErrorCode,
		c.newStreamsMember(classic, reading("0", topic)).beat()))
}

func TestEmptyGroupConvertsToAndFromStreams(t *testing.T) {
	c := dial(t)
	group, topic := c.newStreamsGroup(), c.newTopic(1)
	summary := func() string {
		return c.listGroups(5, nil, nil)[group].GroupType + ", " + c.stableOffset(group, topic)
	}
	c.leave(group, joinAndSyncMembers(t, group, 1, nil)[0].id)
	c.commit(commitRequest(9, group, topic, map[int32]int64{0: 7}))
	m := c.newStreamsMember(group, reading("0", topic)).awaitTasks(1)
	converted := summary()
	m.leave()
	joinAndSyncMembers(t, group, 1, nil)
	expect(t, "streams.convert-classic", converted+"; "+summary())

	wasStreams, wasConsumer := c.newStreamsGroup(), c.newStreamsGroup()
	c.newStreamsMember(wasStreams, reading("0", topic)).mustBeat().leave()
	consumer := c.newConsumer(wasConsumer, topic)
	consumer.awaitPartitions(1)
	consumer.beatWith(-1, nil)
	expect(t, "streams.convert-consumer", codeNames(c.newConsumer(wasStreams, topic).beat().ErrorCode,
		c.newStreamsMember(wasConsumer, reading("0", topic)).beat()))
}

func TestApiVersionsReportsStreamsVersion(t *testing.T) {
	level := "absent"
	for _, f := range dial(t).apiVersions(4).FinalizedFeatures {
		if f.Name == "streams.version" {
			level = fmt.Sprint(f.MaxVersionLevel)
		}
	}
	expect(t, "streams.feature", level)
}
