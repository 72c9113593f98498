package controller

import (
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

func TestGroupsTopicGrowsWithTheCluster(t *testing.T) {
	f := newTestFleet(t, 1, "")
	f.run(errcode.OK, metadata.CreateTopics{Topics: []metadata.NewTopic{metadata.GroupsTopic()}})
	for _, b := range (brokerSet{2, 3}) {
		if got := f.image.TopicByID(metadata.GroupsTopicID).ReplicationFactor; got != 1 {
			t.Errorf("the factor is %d before broker %d has joined", got, b)
		}
		f.run(errcode.OK, f.registration(b))
		f.update(nil)
	}
	topic := f.image.TopicByID(metadata.GroupsTopicID)
	var preferred [4]int
	for _, p := range topic.Partitions {
		if len(p.Target()) != 3 || topic.ConsistencyOf(&p) != metadata.ConsistencyQuorum {
			t.Fatalf("got %+v", p)
		}
		preferred[p.Target()[0]]++
	}
	if min(preferred[1], preferred[2], preferred[3]) != 5 {
		t.Errorf("preferred leaders by broker: %v", preferred[1:])
	}
}

func TestRaiseReplicationFactor(t *testing.T) {
	for level, want := range map[string]string{"": "quorum", "leader": "leader"} {
		f, ref := newTestFleet(t, 3, level, brokerSet{1}), metadata.TopicRef{ID: topicID(1)}
		f.run(errcode.InvalidReplicationFactor, metadata.UpdateStream{Stream: ref, ReplicationFactor: 4})
		f.run(errcode.OK, metadata.UpdateStream{Stream: ref, ReplicationFactor: 3})
		f.run(errcode.InvalidRequest, metadata.UpdateStream{Stream: ref, ReplicationFactor: 2})
		f.expect("leader 1 of [1], epoch 0 since 0, target [1 2 3]")
		if got := f.topic().Consistency.String(); got != want {
			t.Errorf("level %q became %s, want %s", level, got, want)
		}
	}
}
