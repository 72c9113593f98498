package raw_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const invalidTopology = "STREAMS_INVALID_TOPOLOGY (130)"

var _ = register(
	Case{
		ID: "streams-topology.invalid",
		What: "a reserved topic name; an invalid one; a changelog with a partition count; a subtopology without " +
			"input; a repartition topic with neither count nor writer",
		Want: repeated(5, invalidTopology),
	},
	Case{ID: "streams-topology.regex", What: "a source regex", Want: "INVALID_REQUEST (42)"},
	Case{
		ID: "streams-topology.malformed",
		What: "a copartition index that is out of range; two subtopologies with one ID; a negative partition count; " +
			"a negative topology epoch",
		Want:      repeated(4, invalidTopology),
		WantKafka: repeated(4, "UNKNOWN_SERVER_ERROR (-1)"),
		Why:       "Felix returns a specific error; Kafka fails with an internal exception",
	},
	Case{
		ID:        "streams-topology.changed",
		What:      "join with one other topic config while the group has a member; once it is empty",
		Want:      "STREAMS_INVALID_TOPOLOGY_EPOCH (131); 0",
		WantKafka: repeated(2, "INVALID_REQUEST (42)"),
		Why:       "an application can be changed without deleting its group and offsets",
	},
	Case{
		ID:        "streams-topology.lower-epoch",
		What:      "join with a lower topology epoch than the group's",
		Want:      "STREAMS_TOPOLOGY_FENCED (132)",
		WantKafka: "status [0]",
		Why:       "all members run the group's topology",
	},
	Case{
		ID:   "streams-topology.higher-epoch",
		What: "join with a higher topology epoch than the group's",
		Want: "INVALID_REQUEST (42)",
	},
	Case{
		ID:   "streams-topology.missing-source",
		What: "a source does not exist; then it is created with two partitions",
		Want: "status [1], NotReady, 0 target tasks; 2 tasks",
	},
	Case{
		ID:   "streams-topology.copartition-mismatch",
		What: "copartitioned sources with 2 and 3 partitions",
		Want: "status [2], NotReady, 0 target tasks",
	},
	Case{
		ID:   "streams-topology.internal-size",
		What: "a source with 2 partitions and an existing changelog with 3; a ready group whose source grows",
		Want: repeated(2, "status [2], NotReady, 0 target tasks"),
	},
	Case{
		ID: "streams-topology.counts",
		What: "a source of 6 is repartitioned for a join with a source of 4, which writes to a second repartition " +
			"topic and to a third with an explicit count of 2: partitions of the three, and of the join's changelog",
		Want: "4, 6, 2, 4; 18 tasks",
	},
	Case{
		ID:   "streams-topology.creation",
		What: "first status with two missing changelogs, of replication factors 0 and -1; their replicas and a config",
		Want: "[3]; 1, 1; compact from the topic",
	},
	Case{
		ID:   "streams-topology.creation-fails",
		What: "a changelog with an invalid config",
		Want: "status [3], NotReady, 0 target tasks; the detail names the config",
	},
	Case{
		ID:   "streams-topology.describe",
		What: "partitions of a changelog in StreamsGroupDescribe while the source is missing; once it has 2",
		Want: "0; 2",
	},
	Case{
		ID:   "streams-topology.description",
		What: "StreamsGroupDescribe v1 that requests the topology's description",
		Want: "status 1, assignor sticky",
	},
)

func TestStreamsGroupRejectsInvalidTopology(t *testing.T) {
	c := dial(t)
	source := c.newTopic(1)
	join := func(topology ...subtopology) int16 { return c.newStreamsMember(newGroup(t), topology...).beat() }
	repartitioned := func(partitions int32) subtopology {
		topic := kmsg.TopicInfo{Topic: uniqueName(t), NumPartitions: partitions}
		return subtopology{SubtopologyID: "0", RepartitionSourceTopics: []kmsg.TopicInfo{topic}}
	}
	expect(t, "streams-topology.invalid", codeNames(
		join(reading("0", "__consumer_offsets")), join(reading("0", "a b")),
		join(withChangelog(source, kmsg.TopicInfo{Topic: uniqueName(t), NumPartitions: 1})),
		join(reading("0")), join(repartitioned(0)),
	))
	expect(t, "streams-topology.regex",
		codeName(join(subtopology{SubtopologyID: "0", SourceTopicRegex: []string{"a.*"}})))

	outOfRange := reading("0", source)
	outOfRange.CopartitionGroups = []copartitionGroup{{SourceTopics: []int16{0, 1}}}
	negativeEpoch := c.newStreamsMember(newGroup(t), reading("0", source))
	negativeEpoch.join.Topology.Epoch = -1
	expect(t, "streams-topology.malformed", codeNames(join(outOfRange),
		join(reading("0", source), reading("0", source)), join(repartitioned(-2)), negativeEpoch.beat()))
}

func TestStreamsGroupHasOneTopology(t *testing.T) {
	c := dial(t)
	group, source, changelog := c.newStreamsGroup(), c.newTopic(1), c.newTopic(1)
	member := func(epoch int32, configs ...kmsg.TopicInfoConfig) *streamsMember {
		m := c.newStreamsMember(group, withChangelog(source, kmsg.TopicInfo{Topic: changelog, Configs: configs}))
		m.join.Topology.Epoch = epoch
		return m
	}
	first := member(1).awaitTasks(1)
	expect(t, "streams-topology.higher-epoch", codeName(member(2).beat()))
	changed := member(1, kmsg.TopicInfoConfig{Key: "retention.ms", Value: "1000"})
	withMember := changed.beat()

	older := member(0)
	code := older.beat()
	got := codeName(code)
	if code == 0 {
		await(t, "an assignment", func() bool { return !slices.Contains(older.mustBeat().statuses(), 5) })
		got = fmt.Sprint("status ", older.statuses())
		older.leave()
	}
	expect(t, "streams-topology.lower-epoch", got)
	first.leave()
	expect(t, "streams-topology.changed", codeNames(withMember, changed.beat()))
}

func TestStreamsGroupWaitsForItsSource(t *testing.T) {
	c, source := dial(t), uniqueName(t)
	m := c.newStreamsMember(c.newStreamsGroup(), withChangelog(source, kmsg.TopicInfo{Topic: uniqueName(t)}))
	changelogSize := func() int32 {
		return m.describe().Topology.Subtopologies[0].StateChangelogTopics[0].NumPartitions
	}
	waiting, submitted := m.awaitStatus(1), changelogSize()
	c.createTopic(source, 2)
	expect(t, "streams-topology.missing-source",
		fmt.Sprintf("%s; %d tasks", waiting, countTasks(m.awaitReady().active)))
	expect(t, "streams-topology.describe", fmt.Sprint(submitted, "; ", changelogSize()))

	g := do[*kmsg.StreamsGroupDescribeResponse](c, &kmsg.StreamsGroupDescribeRequest{
		Version: 1, Groups: []string{m.join.Group}, IncludeTopologyDescription: true,
	}).Groups[0]
	expect(t, "streams-topology.description",
		fmt.Sprintf("status %d, assignor %s", g.TopologyDescriptionStatus, stringOrNull(g.AssignorName)))
}

func TestStreamsGroupReportsWrongPartitionCounts(t *testing.T) {
	c := dial(t)
	two, three := c.newTopic(2), c.newTopic(3)
	member := func(s subtopology) *streamsMember { return c.newStreamsMember(c.newStreamsGroup(), s) }
	joined := reading("0", two, three)
	joined.CopartitionGroups = []copartitionGroup{{SourceTopics: []int16{0, 1}}}
	expect(t, "streams-topology.copartition-mismatch", member(joined).awaitStatus(2))

	existing := member(withChangelog(two, kmsg.TopicInfo{Topic: three})).awaitStatus(2)
	m := member(withChangelog(two, kmsg.TopicInfo{Topic: uniqueName(t)})).awaitTasks(2)
	do[*kmsg.CreatePartitionsResponse](c, &kmsg.CreatePartitionsRequest{
		Version: 3, TimeoutMillis: 10_000, Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: two, Count: 4}},
	})
	expect(t, "streams-topology.internal-size", existing+"; "+m.awaitStatus(2))
}

func TestStreamsGroupDerivesPartitionCounts(t *testing.T) {
	c := dial(t)
	joined, derived, fixed, changelog := uniqueName(t), uniqueName(t), uniqueName(t), uniqueName(t)
	six, four := c.newTopic(6), c.newTopic(4)
	both := copartitionGroup{SourceTopics: []int16{0}, RepartitionSourceTopics: []int16{0}}
	m := c.newStreamsMember(c.newStreamsGroup(),
		subtopology{SubtopologyID: "0", SourceTopics: []string{six}, RepartitionSinkTopics: []string{joined}},
		subtopology{
			SubtopologyID: "1", SourceTopics: []string{four},
			RepartitionSourceTopics: []kmsg.TopicInfo{{Topic: joined}},
			RepartitionSinkTopics:   []string{derived, fixed},
			StateChangelogTopics:    []kmsg.TopicInfo{{Topic: changelog}},
			CopartitionGroups:       []copartitionGroup{both},
		},
		subtopology{SubtopologyID: "2", RepartitionSourceTopics: []kmsg.TopicInfo{{Topic: derived}}},
		subtopology{SubtopologyID: "3", RepartitionSourceTopics: []kmsg.TopicInfo{{Topic: fixed, NumPartitions: 2}}},
	).awaitReady()
	size := func(topic string) int { return len(c.metadata(9, topic).Topics[0].Partitions) }
	expect(t, "streams-topology.counts", fmt.Sprintf("%d, %d, %d, %d; %d tasks",
		size(joined), size(derived), size(fixed), size(changelog), countTasks(m.active)))
}

func TestStreamsGroupCreatesInternalTopics(t *testing.T) {
	c := dial(t)
	source, first, second := c.newTopic(1), uniqueName(t), uniqueName(t)
	policy := func(value string) []kmsg.TopicInfoConfig {
		return []kmsg.TopicInfoConfig{{Key: "cleanup.policy", Value: value}}
	}
	s := reading("0", source)
	s.StateChangelogTopics = []kmsg.TopicInfo{
		{Topic: first, Configs: policy("compact")}, {Topic: second, ReplicationFactor: -1},
	}
	m := c.newStreamsMember(c.newStreamsGroup(), s).mustBeat()
	statuses := slices.DeleteFunc(m.statuses(), func(code int8) bool { return code == 5 })
	m.awaitReady()
	replicas := func(topic string) int { return len(c.metadata(9, topic).Topics[0].Partitions[0].Replicas) }
	expect(t, "streams-topology.creation", fmt.Sprintf("%v; %d, %d; %s", statuses, replicas(first), replicas(second),
		c.configWithSource(first, "cleanup.policy")))

	invalid := kmsg.TopicInfo{Topic: uniqueName(t), Configs: policy("other")}
	m = c.newStreamsMember(c.newStreamsGroup(), withChangelog(source, invalid))
	summary := m.awaitStatus(3)
	await(t, "the cause", func() bool {
		return strings.Contains(fmt.Sprint(m.mustBeat().last.Status), "cleanup.policy")
	})
	expect(t, "streams-topology.creation-fails", summary+"; the detail names the config")
}
