package controller

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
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
		one := brokerSet{1}
		f, ref := newTestFleet(t, 3, level, one, one, one), metadata.TopicRef{ID: topicID(1)}
		f.run(errcode.InvalidReplicationFactor, metadata.UpdateStream{Stream: ref, ReplicationFactor: 4})
		f.run(errcode.OK, metadata.UpdateStream{Stream: ref, ReplicationFactor: 3})
		f.run(errcode.InvalidRequest, metadata.UpdateStream{Stream: ref, ReplicationFactor: 2})
		f.converge(rand.New(rand.NewPCG(1, 0)))
		for b := range ids.BrokerID(3) {
			if got := f.image.Load(b + 1); got.Replicas != 3 {
				t.Errorf("broker %d has %+v", b+1, got)
			}
			if !slices.ContainsFunc(f.topic().Partitions, func(p metadata.Partition) bool { return p.Replicas[0] == b+1 }) {
				t.Errorf("broker %d is not a preferred leader", b+1)
			}
		}
		if got := f.topic().Consistency.String(); got != want {
			t.Errorf("level %q became %s, want %s", level, got, want)
		}
	}
}
