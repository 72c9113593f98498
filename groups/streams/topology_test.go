package streams

import (
	"fmt"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
)

func joinTopology() []Subtopology {
	return []Subtopology{
		{ID: "0", Sources: []string{"a"}, RepartitionSinks: []string{"r1", "r2"}},
		{
			ID: "1", Sources: []string{"b", "c"}, RepartitionSources: topics("r1", "r2"),
			Changelogs:   []InternalTopic{{Name: "s", Configs: []KeyValue{{"k1", "1"}, {"k2", "2"}}}},
			Copartitions: []Copartition{{[]int16{0}, []int16{0}}, {[]int16{1}, []int16{1}}},
		},
	}
}

func TestInvalidTopologyIsRejected(t *testing.T) {
	for want, change := range map[string]func(s []Subtopology){
		"two subtopologies":  func(s []Subtopology) { s[1].ID = "0" },
		"read twice":         func(s []Subtopology) { s[1].Sources[0] = "a" },
		"no input":           func(s []Subtopology) { s[0].Sources = nil },
		"reserved":           func(s []Subtopology) { s[0].Sources[0] = "__consumer_offsets" },
		"a b":                func(s []Subtopology) { s[1].Changelogs[0].Name = "a b" },
		"must not have a":    func(s []Subtopology) { s[1].Changelogs[0].Partitions = 1 },
		"negative partition": func(s []Subtopology) { s[1].RepartitionSources[0].Partitions = -1 },
		"r2 has no":          func(s []Subtopology) { s[0].RepartitionSinks = []string{"r1"} },
		"out of range":       func(s []Subtopology) { s[1].Copartitions[0].Sources[0] = 2 },
		"is out of range":    func(s []Subtopology) { s[1].Copartitions[0].RepartitionSources[0] = -1 },
		"in one name":        func(s []Subtopology) { s[1].Changelogs[0].Configs[0].Value = strings.Repeat("v", 1<<15) },
		"split":              func(s []Subtopology) { s[1].Copartitions = make([]Copartition, MaxTopologyBytes/2) },
		"32,768": func(s []Subtopology) {
			for i := range 1 << 15 {
				s[0].Sources = append(s[0].Sources, fmt.Sprint(i))
			}
		},
		"no source topic feeds": func(s []Subtopology) {
			s[0].Sources, s[0].RepartitionSources = nil, topics("r3")
		},
	} {
		list := joinTopology()
		change(list)
		if _, err := NewTopology(0, list); errcode.Of(err) != errcode.InvalidTopology || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
	if _, err := NewTopology(-1, joinTopology()); errcode.Of(err) != errcode.InvalidTopology {
		t.Errorf("a negative epoch got %v", err)
	}
}

func TestTopologiesDifferOnlyByContent(t *testing.T) {
	reordered := mustTopology(t,
		Subtopology{
			ID: "1", Sources: []string{"c", "b", "c"}, RepartitionSources: topics("r2", "r1"),
			Changelogs:   []InternalTopic{{Name: "s", Configs: []KeyValue{{"k2", "2"}, {"k1", "1"}}}},
			Copartitions: []Copartition{{[]int16{2, 0}, []int16{0}}, {[]int16{1}, []int16{1}}},
		},
		Subtopology{ID: "0", Sources: []string{"a"}, RepartitionSinks: []string{"r2", "r1"}, Changelogs: topics()})
	if !reordered.equal(mustTopology(t, joinTopology()...)) {
		t.Errorf("the order of lists matters: %+v", reordered)
	}
	for name, change := range map[string]func(s []Subtopology){
		"ID":          func(s []Subtopology) { s[1].ID = "2" },
		"source":      func(s []Subtopology) { s[0].Sources[0] = "x" },
		"sink":        func(s []Subtopology) { s[1].RepartitionSinks = []string{"x"} },
		"count":       func(s []Subtopology) { s[1].RepartitionSources[0].Partitions = 3 },
		"changelog":   func(s []Subtopology) { s[1].Changelogs[0].Name = "x" },
		"replicas":    func(s []Subtopology) { s[1].Changelogs[0].ReplicationFactor = 3 },
		"config":      func(s []Subtopology) { s[1].Changelogs[0].Configs[0].Value = "x" },
		"copartition": func(s []Subtopology) { s[1].Copartitions[0].Sources[0] = 1 },
	} {
		list := joinTopology()
		if change(list); reordered.equal(mustTopology(t, list...)) {
			t.Errorf("another %s makes no difference", name)
		}
	}
}
