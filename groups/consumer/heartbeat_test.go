package consumer

import (
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/ids"
)

func TestNewlyMatchedTopicIsAssignedOnce(t *testing.T) {
	type step struct {
		member  string
		denied  bool // the member may not describe the topic
		elapsed time.Duration
	}
	for name, tc := range map[string]struct {
		steps []step
		want  []int // partitions of a and b
	}{
		"waits for the other member": {[]step{{member: "a"}}, []int{0, 0}},
		"both match":                 {[]step{{member: "a"}, {member: "b"}, {member: "a"}}, []int{4, 4}},
		"one is denied":              {[]step{{member: "a"}, {member: "b", denied: true}, {member: "a"}}, []int{8, 0}},
		"one is silent":              {[]step{{member: "a"}, {member: "a", elapsed: 10 * time.Second}}, []int{8, 0}},
	} {
		t.Run(name, func(t *testing.T) {
			env := &roster.Env{
				Now: time.Unix(1, 0), SessionTimeout: 40 * time.Second, MetadataVersion: 1,
				Topic: func(string) (roster.Topic, bool) { return roster.Topic{ID: ids.TopicID{1}, Partitions: 8}, true },
				Fits:  func(int, int) bool { return true },
			}
			g, _ := Load(env, Header{}, nil)
			epochs := map[string]int32{}
			heartbeat := func(id string, matched ...string) {
				res, err := g.Heartbeat(env, &Heartbeat{
					Client: roster.Client{ID: id}, Epoch: epochs[id], Regex: new("t.*"), Owned: new(Partitions),
					Match: &Match{Regex: "t.*", Topics: matched, MetadataVersion: env.MetadataVersion},
				})
				if err != nil {
					t.Fatal(err)
				}
				epochs[id] = res.Epoch
			}
			heartbeat("a")
			heartbeat("b")
			env.MetadataVersion++
			for _, s := range tc.steps {
				if env.Now = env.Now.Add(s.elapsed); s.denied {
					heartbeat(s.member)
				} else {
					heartbeat(s.member, "t")
				}
			}
			if got := []int{len(g.Member("a").Assigned), len(g.Member("b").Assigned)}; !slices.Equal(got, tc.want) {
				t.Errorf("assigned %v, want %v", got, tc.want)
			}
		})
	}
}
