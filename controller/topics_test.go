package controller

import (
	"bytes"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func newTestTopic(n int, name string) metadata.NewTopic {
	return metadata.NewTopic{
		ID: topicID(n), Tenant: "default", Namespace: "default", Name: name,
		Partitions: 3, ReplicationFactor: 1, Durable: true, KafkaSemantics: true,
	}
}

func TestCreateTopicValidation(t *testing.T) {
	s := newTestState(t)
	if res := s.applyNext(metadata.CreateTopics{Topics: []metadata.NewTopic{newTestTopic(1, "have")}}); res.Items[0].Err != nil {
		t.Fatal(res.Items[0].Err)
	}
	with := func(change func(*metadata.NewTopic)) metadata.NewTopic {
		n := newTestTopic(2, "new")
		change(&n)
		return n
	}
	for _, c := range []struct {
		name string
		n    metadata.NewTopic
		kind errcode.Kind
	}{
		{"exists", with(func(n *metadata.NewTopic) { n.Name = "have" }), errcode.TopicExists},
		{
			"exists_before_config", with(func(n *metadata.NewTopic) {
				n.Name = "have"
				n.Overrides = map[string]string{"x": "y"}
			}), errcode.TopicExists,
		},
		{"bad_name", with(func(n *metadata.NewTopic) { n.Name = "a b" }), errcode.InvalidTopic},
		{
			"bad_namespace", with(func(n *metadata.NewTopic) { n.Namespace = "_x"; n.CreateNamespace = true }),
			errcode.InvalidTopic,
		},
		{"no_namespace", with(func(n *metadata.NewTopic) { n.Namespace = "other" }), errcode.PolicyViolation},
		{"no_tenant", with(func(n *metadata.NewTopic) { n.Tenant = "nobody" }), errcode.PolicyViolation},
		{"no_partitions", with(func(n *metadata.NewTopic) { n.Partitions = 0 }), errcode.InvalidPartitions},
		{
			"too_many", with(func(n *metadata.NewTopic) { n.Partitions = metadata.MaxPartitionsPerTopic + 1 }),
			errcode.InvalidPartitions,
		},
		{"no_replicas", with(func(n *metadata.NewTopic) { n.ReplicationFactor = 0 }), errcode.InvalidReplicationFactor},
		{
			"too_few_brokers", with(func(n *metadata.NewTopic) { n.ReplicationFactor = 3 }),
			errcode.InvalidReplicationFactor,
		},
		{
			"bad_config", with(func(n *metadata.NewTopic) { n.Overrides = map[string]string{"retention.ms": "x"} }),
			errcode.InvalidConfig,
		},
		{
			"unknown_config", with(func(n *metadata.NewTopic) { n.Overrides = map[string]string{"no.such": "x"} }),
			errcode.InvalidConfig,
		},
		{"long_config", with(func(n *metadata.NewTopic) {
			n.Overrides = map[string]string{"leader.replication.throttled.replicas": strings.Repeat("0:1,", 4000)}
		}), errcode.InvalidConfig},
		{
			"empty_set", with(func(n *metadata.NewTopic) { n.Assignment = [][]ids.BrokerID{{}} }),
			errcode.InvalidReplicaAssignment,
		},
		{
			"unequal_sets", with(func(n *metadata.NewTopic) { n.Assignment = [][]ids.BrokerID{{1}, {1, 2}} }),
			errcode.InvalidReplicaAssignment,
		},
		{
			"duplicate_broker", with(func(n *metadata.NewTopic) { n.Assignment = [][]ids.BrokerID{{1, 1}} }),
			errcode.InvalidReplicaAssignment,
		},
		{
			"unknown_broker", with(func(n *metadata.NewTopic) { n.Assignment = [][]ids.BrokerID{{3}} }),
			errcode.InvalidReplicaAssignment,
		},
		{"used_id", with(func(n *metadata.NewTopic) { n.ID = topicID(1) }), errcode.Internal},
		{"zero_id", with(func(n *metadata.NewTopic) { n.ID = ids.TopicID{} }), errcode.Internal},
	} {
		t.Run(c.name, func(t *testing.T) {
			before := EncodeSnapshot(s.image)
			version := s.image.Version()
			res := s.applyNext(metadata.CreateTopics{Topics: []metadata.NewTopic{c.n}})
			if got := errcode.Of(res.Items[0].Err); got != c.kind {
				t.Errorf("%v (%v), want %v", res.Items[0].Err, got, c.kind)
			}
			s.image = withVersion(s.image, version)
			if !bytes.Equal(EncodeSnapshot(s.image), before) {
				t.Error("a rejected command changed the metadata")
			}
		})
	}
}

func TestCreateTopics(t *testing.T) {
	s := newTestState(t)
	again, elsewhere, quorum := newTestTopic(2, "one"), newTestTopic(3, "two"), newTestTopic(4, "three")
	elsewhere.Namespace, elsewhere.CreateNamespace = "ns", true
	quorum.Assignment = [][]ids.BrokerID{{2, 1}, {1, 2}}
	quorum.Overrides = map[string]string{"felix.consistency": "quorum", "retention.ms": " 007 "}
	res := s.applyNext(metadata.CreateTopics{
		Topics: []metadata.NewTopic{newTestTopic(1, "one"), again, elsewhere, quorum},
	})
	var kinds []errcode.Kind
	for _, item := range res.Items {
		kinds = append(kinds, errcode.Of(item.Err))
	}
	if want := []errcode.Kind{errcode.OK, errcode.TopicExists, errcode.OK, errcode.OK}; !cmp.Equal(kinds, want) {
		t.Fatalf("results %v, want %v", kinds, want)
	}
	one := s.image.Topic("default", "default", "one")
	if one == nil || one.ID != topicID(1) || len(one.Partitions) != 3 || one.Consistency != metadata.ConsistencyLeader ||
		!one.KafkaSemantics {
		t.Errorf("topic one is %+v", one)
	}
	for i, p := range one.Partitions {
		if p.Leader != p.Replicas[0] || p.Epoch != 0 || len(p.Replicas) != 1 {
			t.Errorf("partition %d is %+v", i, p)
		}
	}
	if s.image.Namespace("default", "ns") == nil || s.image.Topic("default", "ns", "two") == nil {
		t.Error("namespace was not created with its first topic")
	}
	three := s.image.TopicByID(topicID(4))
	if three.Consistency != metadata.ConsistencyQuorum || three.Overrides["retention.ms"] != "7" ||
		three.Config.RetentionMs != 7 {
		t.Errorf("topic three is %+v", three)
	}
	if p := three.Partitions[0]; p.Leader != 2 || !cmp.Equal(p.Replicas, []ids.BrokerID{2, 1}) {
		t.Errorf("partition 0 of three is %+v", p)
	}
	if s.image.PartitionCount() != 8 {
		t.Errorf("%d partitions in all, want 8", s.image.PartitionCount())
	}
}

func TestDeleteAndRecreateTopic(t *testing.T) {
	s := newTestState(t)
	s.applyNext(metadata.CreateTopics{Topics: []metadata.NewTopic{newTestTopic(1, "t"), newTestTopic(2, "u")}})
	byName := metadata.TopicRef{Tenant: "default", Namespace: "default", Name: "t"}
	res := s.applyNext(metadata.DeleteTopics{Topics: []metadata.TopicRef{
		byName, byName, {ID: topicID(2), Tenant: "other"}, {ID: topicID(2), Tenant: "default"}, {ID: topicID(9)},
	}})
	var kinds []errcode.Kind
	for _, item := range res.Items {
		kinds = append(kinds, errcode.Of(item.Err))
	}
	want := []errcode.Kind{errcode.OK, errcode.UnknownShard, errcode.UnknownTopicID, errcode.OK, errcode.UnknownTopicID}
	if !cmp.Equal(kinds, want) {
		t.Errorf("results %v, want %v", kinds, want)
	}
	if s.image.TopicCount() != 0 || !s.image.WasDeleted(topicID(1)) || !s.image.WasDeleted(topicID(2)) ||
		s.image.WasDeleted(topicID(3)) {
		t.Errorf("%d topics, deleted %v", s.image.TopicCount(), s.image.Deleted())
	}
	if res := s.applyNext(metadata.CreateTopics{Topics: []metadata.NewTopic{newTestTopic(3, "t")}}); res.Items[0].Err != nil ||

		res.Items[0].Topic.ID != topicID(3) {
		t.Errorf("re-create: %+v", res.Items[0])
	}
}

func TestDeletedTopicIDLimit(t *testing.T) {
	b := metadata.NewBuilder(metadata.NewImage(nil))
	for n := range metadata.MaxDeletedTopicIDs/100 + 2 {
		var list []ids.TopicID
		for i := range 100 {
			list = append(list, topicID(n*100+i))
		}
		b.RecordDeletions(list)
	}
	m := b.Build(1)
	last := (metadata.MaxDeletedTopicIDs/100+2)*100 - 1
	if len(m.Deleted()) != metadata.MaxDeletedTopicIDs || m.WasDeleted(topicID(0)) || !m.WasDeleted(topicID(last)) {
		t.Errorf("%d deleted IDs kept, first %t, last %t",
			len(m.Deleted()), m.WasDeleted(topicID(0)), m.WasDeleted(topicID(last)))
	}
}

func TestCreatePartitions(t *testing.T) {
	s := newTestState(t)
	native := newTestTopic(2, "native")
	native.KafkaSemantics = false
	s.applyNext(metadata.CreateTopics{Topics: []metadata.NewTopic{newTestTopic(1, "t"), native}})
	ref := func(name string) metadata.TopicRef {
		return metadata.TopicRef{Tenant: "default", Namespace: "default", Name: name}
	}
	old := s.image.Topic("default", "default", "t")
	for _, c := range []struct {
		name string
		more metadata.NewPartitions
		kind errcode.Kind
	}{
		{"unknown", metadata.NewPartitions{Topic: ref("none"), Count: 4}, errcode.UnknownShard},
		{"native", metadata.NewPartitions{Topic: ref("native"), Count: 4}, errcode.InvalidPartitions},
		{"equal", metadata.NewPartitions{Topic: ref("t"), Count: 3}, errcode.InvalidPartitions},
		{"less", metadata.NewPartitions{Topic: ref("t"), Count: 2}, errcode.InvalidPartitions},
		{"negative", metadata.NewPartitions{Topic: ref("t"), Count: -1}, errcode.InvalidPartitions},
		{
			"too_many",
			metadata.NewPartitions{Topic: ref("t"), Count: metadata.MaxPartitionsPerTopic + 1},
			errcode.InvalidPartitions,
		},
		{
			"assignments_short",
			metadata.NewPartitions{Topic: ref("t"), Count: 5, Assignment: [][]ids.BrokerID{{1}}},
			errcode.InvalidReplicaAssignment,
		},
		{
			"assignment_factor", metadata.NewPartitions{
				Topic: ref("t"), Count: 4, Assignment: [][]ids.BrokerID{{1, 2}},
			}, errcode.InvalidReplicaAssignment,
		},
	} {
		res := s.applyNext(metadata.CreatePartitions{Topics: []metadata.NewPartitions{c.more}})
		if got := errcode.Of(res.Items[0].Err); got != c.kind {
			t.Errorf("%s: %v, want %v", c.name, res.Items[0].Err, c.kind)
		}
	}
	res := s.applyNext(metadata.CreatePartitions{Topics: []metadata.NewPartitions{
		{Topic: ref("t"), Count: 5, Assignment: [][]ids.BrokerID{{2}, {1}}}, {Topic: ref("t"), Count: 6},
	}})
	if res.Items[0].Err != nil || res.Items[1].Err != nil {
		t.Fatal(res.Items[0].Err, res.Items[1].Err)
	}
	now := s.image.Topic("default", "default", "t")
	if len(now.Partitions) != 6 || now.Partitions[3].Leader != 2 || now.Partitions[4].Leader != 1 ||
		!cmp.Equal(now.Partitions[:3], old.Partitions) {
		t.Errorf("grown to %+v", now.Partitions)
	}
	if len(old.Partitions) != 3 {
		t.Error("the old image changed")
	}
}

// Older logs may contain list configs with duplicate elements, and they must still replay.
func TestReplayAcceptsDuplicateListElements(t *testing.T) {
	s := newTestState(t)
	n := newTestTopic(1, "t")
	n.Overrides = map[string]string{"cleanup.policy": "compact,compact"}
	if item := s.applyNext(metadata.CreateTopics{Topics: []metadata.NewTopic{n}}).Items[0]; item.Err != nil {
		t.Fatal(item.Err)
	}
	change := metadata.TopicConfigChange{
		Topic:   metadata.TopicRef{ID: n.ID},
		Changes: []kafkaconfig.ConfigChange{{Name: "cleanup.policy", Value: "delete,compact,delete"}},
	}
	if item := s.applyNext(metadata.SetTopicConfigs{Topics: []metadata.TopicConfigChange{change}}).Items[0]; item.Err != nil {
		t.Fatal(item.Err)
	}
	m, err := DecodeSnapshot(EncodeSnapshot(s.image), nil)
	if err != nil {
		t.Fatal(err)
	}
	if c := m.TopicByID(n.ID).Config; !c.CleanupCompact || !c.CleanupDelete {
		t.Errorf("the topic has %q", m.TopicByID(n.ID).Overrides["cleanup.policy"])
	}
}

func TestSetTopicConfigs(t *testing.T) {
	s := newTestState(t)
	n := newTestTopic(1, "t")
	n.Overrides = map[string]string{"retention.ms": "5", "cleanup.policy": "compact"}
	s.applyNext(metadata.CreateTopics{Topics: []metadata.NewTopic{n}})
	ref := metadata.TopicRef{ID: topicID(1)}
	set := func(replace bool, changes ...kafkaconfig.ConfigChange) error {
		return s.applyNext(metadata.SetTopicConfigs{
			Topics: []metadata.TopicConfigChange{{Topic: ref, Replace: replace, Changes: changes}},
		}).Items[0].Err
	}
	overrides := func() map[string]string { return s.image.TopicByID(topicID(1)).Overrides }
	if err := set(false, kafkaconfig.ConfigChange{Name: "cleanup.policy", Op: kafkaconfig.ConfigAppend, Value: "delete"},
		kafkaconfig.ConfigChange{Name: "retention.ms", Op: kafkaconfig.ConfigDelete},
		kafkaconfig.ConfigChange{Name: "segment.bytes", Value: "2000000"}); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(map[string]string{"cleanup.policy": "compact,delete", "segment.bytes": "2000000"}, overrides()); diff != "" {
		t.Error(diff)
	}
	before := overrides()
	for name, err := range map[string]error{
		"all_or_nothing": set(false, kafkaconfig.ConfigChange{Name: "retention.ms", Value: "9"},
			kafkaconfig.ConfigChange{Name: "segment.bytes", Value: "1"}),
		"relation": set(false, kafkaconfig.ConfigChange{Name: "min.compaction.lag.ms", Value: "9"},
			kafkaconfig.ConfigChange{Name: "max.compaction.lag.ms", Value: "8"}),
		"not_a_list": set(false, kafkaconfig.ConfigChange{Name: "retention.ms", Op: kafkaconfig.ConfigAppend, Value: "9"}),
	} {
		if errcode.Of(err) != errcode.InvalidConfig {
			t.Errorf("%s: %v, want InvalidConfig", name, err)
		}
	}
	if !cmp.Equal(before, overrides()) {
		t.Errorf("rejected changes modified the overrides: %v", overrides())
	}
	if err := set(true, kafkaconfig.ConfigChange{Name: "felix.consistency", Value: "quorum"}); err != nil {
		t.Fatal(err)
	}
	topic := s.image.TopicByID(topicID(1))
	if !cmp.Equal(topic.Overrides, map[string]string{"felix.consistency": "quorum"}) ||
		topic.Consistency != metadata.ConsistencyQuorum {
		t.Errorf("replaced: %+v", topic)
	}
	if err := set(true, kafkaconfig.ConfigChange{Name: "felix.consistency", Op: kafkaconfig.ConfigDelete}); err != nil {
		t.Fatal(err)
	}
	topic = s.image.TopicByID(topicID(1))
	if topic.Overrides != nil || topic.Config != s.image.Defaults() || topic.Consistency != metadata.ConsistencyLeader {
		t.Errorf("emptied: %+v", topic)
	}
}

// The server can create an internal topic once, and clients cannot use the system tenant or namespace.
func TestInternalTopic(t *testing.T) {
	s := newState(metadata.NewImage(nil))
	if res := s.apply(1, metadata.Bootstrap{ClusterID: "c", Tenant: "t", Namespace: "default"}); res.Err != nil {
		t.Fatal(res.Err)
	}
	if res := s.apply(2, metadata.RegisterNode{ID: "n1"}); res.Err != nil {
		t.Fatal(res.Err)
	}
	change := func(f func(*metadata.NewTopic)) metadata.NewTopic {
		n := metadata.GroupsTopic()
		f(&n)
		return n
	}
	tests := []struct {
		name  string
		topic metadata.NewTopic
		want  errcode.Kind
	}{
		{
			"in_user_tenant", change(func(n *metadata.NewTopic) { n.Tenant, n.Namespace = "t", "default" }),
			errcode.Internal,
		},
		{"without_an_id", change(func(n *metadata.NewTopic) { n.ID = ids.TopicID{} }), errcode.Internal},
		{"by_a_client", change(func(n *metadata.NewTopic) { n.Internal = false }), errcode.InvalidTopic},
		{
			"by_a_client_in_a_namespace", change(func(n *metadata.NewTopic) {
				n.Internal, n.Namespace = false, "default"
			}), errcode.PolicyViolation,
		},
		{"first", metadata.GroupsTopic(), errcode.OK},
		{"again", metadata.GroupsTopic(), errcode.TopicExists},
	}
	for i, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			res := s.apply(uint64(3+i), metadata.CreateTopics{Topics: []metadata.NewTopic{tt.topic}})
			if res.Err != nil || errcode.Of(res.Items[0].Err) != tt.want {
				t.Fatalf("got %v, want kind %v", res.Items[0].Err, tt.want)
			}
		})
	}
	topic := s.image.TopicByID(metadata.GroupsTopicID)
	if topic == nil || !topic.Internal || len(topic.Partitions) != metadata.GroupsPartitions ||
		!topic.Config.CleanupCompact || topic.Config.CleanupDelete {
		t.Fatalf("topic: %+v", topic)
	}
	for _, tenant := range s.image.Tenants() {
		s.image.TopicsOf(tenant.Name, func(u *metadata.Topic) bool {
			t.Errorf("tenant %s lists %s", tenant.Name, u.Name)
			return true
		})
	}
	again, err := DecodeSnapshot(EncodeSnapshot(s.image), nil)
	if err != nil || again.TopicByID(metadata.GroupsTopicID) == nil {
		t.Errorf("after a snapshot: %v", err)
	}
	if metadata.ValidateName("tenant", metadata.SystemTenant) == nil ||
		metadata.ValidateName("namespace", metadata.SystemNamespace) == nil {
		t.Error("ValidateName accepts a reserved system name")
	}
}

func TestConsistencyChangesOnlyOnRequest(t *testing.T) {
	const leader, quorum = metadata.ConsistencyLeader, metadata.ConsistencyQuorum
	s := newStateWithBrokers(t, 3)
	alter := func(id int, replace bool, change kafkaconfig.ConfigChange, want metadata.Consistency) {
		t.Helper()
		item := s.applyNext(metadata.SetTopicConfigs{Topics: []metadata.TopicConfigChange{{
			Topic: metadata.TopicRef{ID: topicID(id)}, Replace: replace, Changes: []kafkaconfig.ConfigChange{change},
		}}}).Items[0]
		if item.Err != nil {
			t.Fatal(item.Err)
		}
		if got := item.Topic.Consistency; got != want {
			t.Errorf("consistency is %v, want %v", got, want)
		}
	}
	retention := kafkaconfig.ConfigChange{Name: "retention.ms", Value: "1000"}
	s.applyNext(metadata.CreateStreams{Streams: []metadata.NewStream{
		newTestStream(1, "quorum", func(n *metadata.NewStream) { n.Durable, n.Consistency = true, quorum }),
		newTestStream(2, "leader", func(n *metadata.NewStream) { n.Durable, n.ReplicationFactor = true, 3 }),
	}})
	alter(1, true, retention, quorum)
	alter(1, true, kafkaconfig.ConfigChange{Name: "felix.consistency", Value: "leader"}, leader)
	alter(2, true, retention, leader)
	alter(2, false, kafkaconfig.ConfigChange{Name: "felix.consistency", Op: kafkaconfig.ConfigDelete}, leader)

	// More replicas do not change the level that was chosen at creation.
	old := s.applyNext(metadata.CreateTopics{Topics: []metadata.NewTopic{newTestTopic(3, "grown")}}).Items[0].Topic
	b, grown := metadata.NewBuilder(s.image), old.Clone()
	grown.ReplicationFactor = 3
	b.ReplaceTopic(old, grown)
	s.image = b.Build(s.image.Version())
	alter(3, false, retention, leader)
}
