package streams

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

const (
	// MaxTopologyBytes limits the names and values in a topology, with two more bytes for each.
	MaxTopologyBytes = 1 << 20
	// maxTextBytes limits each of them.
	maxTextBytes = 1<<15 - 1
	// entryCost estimates the bytes of memory of one name, value or index, with what a layout derives from it.
	entryCost = 64
)

// KeyValue is a topic config or a client tag.
type KeyValue struct{ Key, Value string }

// InternalTopic is a repartition or changelog topic, which the group creates.
type InternalTopic struct {
	Name              string
	Partitions        int32 // 0 if the group derives it
	ReplicationFactor int16 // 0 and -1 mean the default
	Configs           []KeyValue
}

// Copartition lists inputs of a subtopology that must have the same number of partitions, as indexes into its lists.
type Copartition struct{ Sources, RepartitionSources []int16 }

// Subtopology is a part of an application. It has one task for each partition of its inputs.
type Subtopology struct {
	ID                             string
	Sources, RepartitionSinks      []string
	RepartitionSources, Changelogs []InternalTopic
	Copartitions                   []Copartition
}

// Inputs returns the names of the topics that s reads.
func (s *Subtopology) Inputs() []string {
	return slices.Concat(s.Sources, names(s.RepartitionSources))
}

func names(topics []InternalTopic) []string {
	list := make([]string, len(topics))
	for i := range topics {
		list[i] = topics[i].Name
	}
	return list
}

// Topology describes an application. It is immutable, and all its lists are sorted, so that their order in a request
// does not make equal topologies differ.
type Topology struct {
	Epoch         int32
	Subtopologies []Subtopology

	cost int // estimated bytes of memory
}

func invalidTopology(format string, args ...any) error {
	return errcode.Newf(errcode.InvalidTopology, format, args...)
}

// NewTopology validates a topology, and takes ownership of its lists. Its errors have the kind InvalidTopology.
func NewTopology(epoch int32, subtopologies []Subtopology) (*Topology, error) {
	t := &Topology{Epoch: epoch, Subtopologies: subtopologies}
	if err := t.measure(); err != nil {
		return nil, err
	}
	if epoch < 0 {
		return nil, invalidTopology("the topology epoch must not be negative")
	}
	slices.SortFunc(subtopologies, func(a, b Subtopology) int { return compareIDs(a.ID, b.ID) })
	read := map[string]bool{}
	for i := range subtopologies {
		s := &subtopologies[i]
		if i > 0 && s.ID == subtopologies[i-1].ID {
			return nil, invalidTopology("two subtopologies have the ID %.64q", s.ID)
		}
		if err := s.validate(); err != nil {
			return nil, invalidTopology("subtopology %.64q: %s", s.ID, errcode.ClientMessage(err))
		}
		s.sort()
		// Kafka Streams never sends this. A group has one offset for each partition, and with several readers its tasks
		// would not be limited by the partitions that exist.
		for _, name := range s.Inputs() {
			if read[name] {
				return nil, invalidTopology("topic %s is read twice", name)
			}
			read[name] = true
		}
	}
	// Whether each count can be derived does not depend on the sizes of the sources.
	counts := t.repartitionCounts(func(string) int { return 1 })
	for _, s := range subtopologies {
		for _, name := range slices.Concat(names(s.RepartitionSources), s.RepartitionSinks) {
			if counts[name] == 0 {
				return nil, invalidTopology("repartition topic %s has no partition count, and no source topic feeds it", name)
			}
		}
	}
	return t, nil
}

// compareIDs orders the IDs of subtopologies. Kafka Streams uses numbers, which this orders by their value.
func compareIDs(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), strings.Compare(a, b)) }

// measure sets t.cost, and checks the limits on its size. It allocates nothing.
func (t *Topology) measure() error {
	var textBytes, entries, longest int
	add := func(texts ...string) {
		for _, s := range texts {
			textBytes, entries, longest = textBytes+len(s), entries+1, max(longest, len(s))
		}
	}
	addTopics := func(topics []InternalTopic) {
		for _, topic := range topics {
			add(topic.Name)
			for _, c := range topic.Configs {
				add(c.Key, c.Value)
			}
		}
	}
	for _, s := range t.Subtopologies {
		add(s.ID)
		add(s.Sources...)
		add(s.RepartitionSinks...)
		addTopics(s.RepartitionSources)
		addTopics(s.Changelogs)
		for _, c := range s.Copartitions {
			entries += 1 + len(c.Sources) + len(c.RepartitionSources)
		}
	}
	if textBytes+2*entries > MaxTopologyBytes || longest > maxTextBytes {
		return invalidTopology("a topology can have %d bytes, and %d in one name or value: split the application",
			MaxTopologyBytes, maxTextBytes)
	}
	t.cost = textBytes + entryCost*entries
	return nil
}

func (s *Subtopology) validate() error {
	if len(s.Sources)+len(s.RepartitionSources) == 0 {
		return invalidTopology("it has no input topic")
	}
	if max(len(s.Sources), len(s.RepartitionSources)) > 1<<15 { // sort could otherwise move one out of an index's range
		return invalidTopology("it has more than 32,768 input topics")
	}
	for _, name := range s.topics() {
		if err := metadata.ValidateTopicName(name); err != nil {
			return err
		}
		if metadata.IsReservedTopic(ids.ParseStreamName(name)) {
			return invalidTopology("topic %s is reserved", name)
		}
	}
	for _, topic := range s.Changelogs {
		if topic.Partitions != 0 {
			return invalidTopology("changelog topic %s must not have a partition count", topic.Name)
		}
	}
	for _, topic := range s.RepartitionSources {
		if topic.Partitions < 0 {
			return invalidTopology("repartition topic %s has a negative partition count", topic.Name)
		}
	}
	for _, c := range s.Copartitions {
		if !allBelow(c.Sources, len(s.Sources)) || !allBelow(c.RepartitionSources, len(s.RepartitionSources)) {
			return invalidTopology("a copartition group has an index that is out of range")
		}
	}
	return nil
}

func allBelow(indexes []int16, n int) bool {
	return !slices.ContainsFunc(indexes, func(i int16) bool { return i < 0 || int(i) >= n })
}

func (s *Subtopology) topics() []string {
	return slices.Concat(s.Inputs(), s.RepartitionSinks, names(s.Changelogs))
}

// sort sorts the lists of a valid subtopology, and removes their duplicates.
func (s *Subtopology) sort() {
	sources, repartitioned := s.Sources, names(s.RepartitionSources)
	s.Sources, s.RepartitionSinks = sorted(s.Sources), sorted(s.RepartitionSinks)
	s.RepartitionSources, s.Changelogs = sortTopics(s.RepartitionSources), sortTopics(s.Changelogs)
	sortedRepartitioned := names(s.RepartitionSources)
	for i, c := range s.Copartitions {
		s.Copartitions[i] = Copartition{
			reindex(c.Sources, sources, s.Sources), reindex(c.RepartitionSources, repartitioned, sortedRepartitioned),
		}
	}
	slices.SortFunc(s.Copartitions, compareCopartitions)
}

func sorted[T cmp.Ordered](list []T) []T { return slices.Compact(slices.Sorted(slices.Values(list))) }

func sortTopics(topics []InternalTopic) []InternalTopic {
	for _, t := range topics {
		slices.SortStableFunc(t.Configs, func(a, b KeyValue) int { return strings.Compare(a.Key, b.Key) })
	}
	slices.SortStableFunc(topics, func(a, b InternalTopic) int { return strings.Compare(a.Name, b.Name) })
	return slices.CompactFunc(topics, func(a, b InternalTopic) bool { return a.Name == b.Name })
}

// reindex converts indexes into from to sorted indexes into to, which is sorted and has the same names.
func reindex(indexes []int16, from, to []string) []int16 {
	for i, index := range indexes {
		at, _ := slices.BinarySearch(to, from[index])
		indexes[i] = int16(at)
	}
	return sorted(indexes)
}

func compareCopartitions(a, b Copartition) int {
	return cmp.Or(slices.Compare(a.Sources, b.Sources), slices.Compare(a.RepartitionSources, b.RepartitionSources))
}

// Topics returns the sorted names of all topics in t.
func (t *Topology) Topics() []string {
	all := map[string]bool{}
	for _, s := range t.Subtopologies {
		for _, name := range s.topics() {
			all[name] = true
		}
	}
	return slices.Sorted(maps.Keys(all))
}

// index returns the position of the subtopology with the given ID.
func (t *Topology) index(id string) (int32, bool) {
	i, found := slices.BinarySearchFunc(t.Subtopologies, id,
		func(s Subtopology, id string) int { return compareIDs(s.ID, id) })
	return int32(i), found
}

func (t *Topology) equal(o *Topology) bool {
	sameTopic := func(a, b InternalTopic) bool {
		return a.Name == b.Name && a.Partitions == b.Partitions && a.ReplicationFactor == b.ReplicationFactor &&
			slices.Equal(a.Configs, b.Configs)
	}
	return t.Epoch == o.Epoch && slices.EqualFunc(t.Subtopologies, o.Subtopologies, func(a, b Subtopology) bool {
		return a.ID == b.ID && slices.Equal(a.Sources, b.Sources) && slices.Equal(a.RepartitionSinks, b.RepartitionSinks) &&
			slices.EqualFunc(a.RepartitionSources, b.RepartitionSources, sameTopic) &&
			slices.EqualFunc(a.Changelogs, b.Changelogs, sameTopic) &&
			slices.CompareFunc(a.Copartitions, b.Copartitions, compareCopartitions) == 0
	})
}
