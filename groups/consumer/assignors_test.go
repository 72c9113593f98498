package consumer

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/ids"
)

func subscriber(topics ...string) *Member {
	return &Member{Profile: Profile{Subscription: Subscription{Topics: topics}}}
}

func twoTopics(a, b int) map[string]roster.Topic {
	return map[string]roster.Topic{"a": {ID: ids.TopicID{1}, Partitions: a}, "b": {ID: ids.TopicID{2}, Partitions: b}}
}

func TestUniformAssignorIsBalancedAndSticky(t *testing.T) {
	for seed := range uint64(50) {
		rng := rand.New(rand.NewPCG(seed, 0))
		a, b := 1+rng.IntN(30), 1+rng.IntN(30)
		var members []*Member
		for range 30 {
			wantMoved := 0
			if n := len(members); n > 1 && rng.IntN(3) == 0 {
				i := rng.IntN(n)
				members = slices.Delete(members, i, i+1)
			} else if members = append(members, subscriber("a", "b")); n > 0 {
				wantMoved = (a + b) / (n + 1)
			}
			moved := 0
			for _, s := range assign(uniformAssignor, members, twoTopics(a, b)) {
				if extra := len(s.target) - (a+b)/len(members); extra < 0 || extra > 1 {
					t.Fatalf("seed %d: one of %d members has %d of %d", seed, len(members), len(s.target), a+b)
				}
				moved += len(s.member.Target.Without(s.target))
				s.member.Target = s.target
			}
			if moved != wantMoved {
				t.Fatalf("seed %d: %d partitions were revoked, want %d", seed, moved, wantMoved)
			}
		}
	}
}

func TestAssignments(t *testing.T) {
	for _, c := range []struct {
		assignor string
		second   *Member
		want     string
	}{
		{rangeAssignor, subscriber("a", "b"), "1[0 1]2[0 1];1[2]2[2];"},
		{rangeAssignor, subscriber("a"), "1[0 1]2[0 1 2];1[2];"},
		{uniformAssignor, subscriber("a", "missing"), "2[0 1 2];1[0 1 2];"},
	} {
		got := ""
		for _, s := range assign(c.assignor, []*Member{subscriber("a", "b"), c.second}, twoTopics(3, 3)) {
			for id, numbers := range ByTopic(s.target) {
				got += fmt.Sprintf("%d%v", id[0], numbers)
			}
			got += ";"
		}
		if got != c.want {
			t.Errorf("%s with %v: got %s, want %s", c.assignor, c.second.Topics, got, c.want)
		}
	}
}
