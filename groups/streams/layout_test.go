package streams

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestPartitionCountsFollowKafka(t *testing.T) {
	writer := func(id, source, sink string) Subtopology {
		return Subtopology{ID: id, Sources: []string{source}, RepartitionSinks: []string{sink}}
	}
	join := func(r1, r2 int32, sources ...string) []Subtopology {
		joined := Subtopology{
			ID: "2", Sources: sources, RepartitionSources: []InternalTopic{{Name: "r1", Partitions: r1}, {Name: "r2", Partitions: r2}},
			Changelogs: topics("s"), Copartitions: []Copartition{{[]int16{0, 1}[:len(sources)], []int16{0, 1}}},
		}
		return []Subtopology{writer("0", "two", "r1"), writer("1", "six", "r2"), joined}
	}
	for name, tc := range map[string]struct {
		list     []Subtopology
		existing map[string]int
		status   StatusCode
		missing  map[string]int32
	}{
		"missing source":             {list: join(0, 0, "absent"), status: MissingSource},
		"the maximum without source": {list: join(0, 0), missing: map[string]int32{"r1": 6, "r2": 6, "s": 6}},
		"a source decides":           {list: join(0, 0, "four"), missing: map[string]int32{"r1": 4, "r2": 4, "s": 4}},
		"an explicit count decides":  {list: join(3, 0), missing: map[string]int32{"r1": 3, "r2": 3, "s": 3}},
		"sources disagree":           {list: join(0, 0, "four", "eight"), status: WrongPartitions},
		"explicit counts disagree":   {list: join(3, 5), status: WrongPartitions},
		"explicit count and source":  {list: join(3, 0, "four"), status: WrongPartitions},
		"an existing topic counts": {
			list: join(0, 0), existing: map[string]int{"r1": 8}, missing: map[string]int32{"r2": 8, "s": 8},
		},
		"a changelog of another size": {list: join(0, 0), existing: map[string]int{"s": 4}, status: WrongPartitions},
		"all exist":                   {list: join(0, 0), existing: map[string]int{"r1": 6, "r2": 6, "s": 6}},
		"a changelog that is a source": {
			list: []Subtopology{{ID: "0", Sources: []string{"two", "six"}, Changelogs: topics("two")}},
		},
		"nothing propagates": {
			list: []Subtopology{
				writer("0", "six", "r1"),
				{
					ID: "1", Sources: []string{"four"}, RepartitionSources: topics("r1"), RepartitionSinks: []string{"r2"},
					Copartitions: []Copartition{{[]int16{0}, []int16{0}}},
				},
				{ID: "2", RepartitionSources: topics("r2")},
			},
			missing: map[string]int32{"r1": 4, "r2": 6},
		},
	} {
		sizes := map[string]int{"two": 2, "four": 4, "six": 6, "eight": 8}
		maps.Copy(sizes, tc.existing)
		l, missing := newLayout(&newCluster(sizes).Env.Env, mustTopology(t, tc.list...)), map[string]int32{}
		for _, topic := range l.missing {
			missing[topic.Name], tc.status = topic.Partitions, MissingInternal
		}
		if l.problem.Code != tc.status || !maps.Equal(missing, tc.missing) {
			t.Errorf("%s: got %v and %v, want status %d and %v", name, l.problem, missing, tc.status, tc.missing)
		}
	}
}

// countByPasses is the plain form of repartitionCounts.
func countByPasses(t *Topology, size func(string) int) map[string]int {
	counts := map[string]int{}
	for range t.Subtopologies {
		for _, s := range t.Subtopologies {
			largest := 0
			for _, name := range s.Inputs() {
				largest = max(largest, size(name), counts[name])
			}
			for _, sink := range s.RepartitionSinks {
				if counts[sink] == 0 && largest > 0 {
					counts[sink] = largest
				}
			}
		}
	}
	return counts
}

func TestCountsInCyclesAreThoseOfRepeatedPasses(t *testing.T) {
	for seed := range uint64(2000) {
		rng, topology, sizes := rand.New(rand.NewPCG(seed, 0)), new(Topology), map[string]int{}
		pick := func() (names []string) {
			for range rng.IntN(3) {
				names = append(names, fmt.Sprint("r", rng.IntN(6)))
			}
			return names
		}
		for i := range 6 {
			s := Subtopology{RepartitionSources: topics(pick()...), RepartitionSinks: pick()}
			if name := fmt.Sprint(i); rng.IntN(3) == 0 {
				s.Sources, sizes[name] = []string{name}, 1+rng.IntN(20)
			}
			topology.Subtopologies = append(topology.Subtopologies, s)
		}
		size := func(name string) int { return sizes[name] }
		got := topology.repartitionCounts(size)
		maps.DeleteFunc(got, func(_ string, n int) bool { return n == 0 })
		if want := countByPasses(topology, size); !maps.Equal(got, want) {
			t.Fatalf("seed %d: got %v, want %v", seed, got, want)
		}
	}
}

func TestDescriptionHasDerivedCountsOnlyWhenReady(t *testing.T) {
	s := newScript(t, 4)
	s.start(newThread("a"))
	var got []int32
	for _, partitions := range []int{4, 0} {
		s.setTopic("state", partitions)
		got = append(got, s.g.Describe(&s.Env.Env).Subtopologies[0].Changelogs[0].Partitions)
	}
	if !slices.Equal(got, []int32{4, 0}) {
		t.Errorf("got the counts %v", got)
	}
}
