package share

import (
	"strconv"
	"testing"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/ids"
)

func TestAssignmentFollowsMembersAndMetadata(t *testing.T) {
	var topic roster.Topic
	env := &roster.Env{Topic: func(string) (roster.Topic, bool) { return topic, true }}
	var members []Profile
	for n := 1; n <= 30; n++ {
		members = append(members, Profile{ID: strconv.Itoa(n), Topics: []string{"jobs"}})
		g := Load(env, Header{}, members)
		for i := 2; i < 26; i++ { // alternately add a partition and recreate the topic
			topic = roster.Topic{ID: ids.TopicID{15: byte((i + 1) / 2)}, Partitions: i / 2}
			env.MetadataVersion++
			before := g.Epoch
			if g.Refresh(env); g.Epoch == before {
				t.Fatalf("the epoch ignores the change to %v", topic)
			}
			checkAssignments(t, g, topic)
		}
	}
}

func checkAssignments(t *testing.T, g *Group, topic roster.Topic) {
	t.Helper()
	readers := map[ids.ShardID]int{}
	for _, id := range g.MemberIDs() {
		assigned := g.Assignment(id)
		if len(assigned) == 0 || len(assigned) > 2*topic.Partitions/g.Size()+1 {
			t.Fatalf("one of %d members has %d of %d partitions", g.Size(), len(assigned), topic.Partitions)
		}
		for _, p := range assigned {
			readers[p]++
		}
	}
	for p := range int32(topic.Partitions) {
		if n := readers[ids.ShardID{Topic: topic.ID, Partition: p}]; n < min(2, g.Size()) {
			t.Fatalf("partition %d of %d has %d of %d members", p, topic.Partitions, n, g.Size())
		}
	}
}
