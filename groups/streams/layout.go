package streams

import (
	"cmp"
	"container/heap"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"sort"
	"strings"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// MaxTasks limits the tasks of a group with their standbys, and also the partitions of its internal topics.
const MaxTasks = 100_000

var errTooManyTasks = errcode.Newf(errcode.GroupMaxSizeReached,
	"a group can have %d tasks with their standbys, and as "+
		"many partitions in its internal topics: use fewer partitions, or split the application", MaxTasks)

// StatusCode is a condition that every response reports for as long as it holds. A client fails on an unknown one.
type StatusCode int8

// The codes of KIP-1071 that a group reports.
const (
	MissingSource     StatusCode = 1 // the client fails after two heartbeat intervals
	WrongPartitions   StatusCode = 2 // the client fails at once
	MissingInternal   StatusCode = 3 // the client waits
	ShutdownRequested StatusCode = 4
	AssignmentDelayed StatusCode = 5 // the client suspends all processing
)

// Status is a condition with a message for the user.
type Status struct {
	Code   StatusCode
	Detail string
}

// layout is a topology applied to the topics of one metadata version. Its partition counts must equal Kafka's, because
// applications bring their internal topics along.
type layout struct {
	*Topology
	metadataVersion uint64
	existing        map[string]roster.Topic
	hash            uint64                // of the existing topics' IDs and sizes
	readers         map[ids.TopicID]int32 // the subtopology that reads each topic

	problem Status // zero if the group is ready
	// The following are empty if the problem is MissingSource or WrongPartitions.
	tasks    []int                    // by subtopology
	internal map[string]InternalTopic // with the derived counts
	missing  []InternalTopic          // sorted by name
}

func newLayout(env *roster.Env, t *Topology) *layout {
	l := &layout{
		Topology: t, metadataVersion: env.MetadataVersion,
		existing: map[string]roster.Topic{}, readers: map[ids.TopicID]int32{},
	}
	hash := fnv.New64a()
	for _, name := range t.Topics() {
		if topic, ok := env.Topic(name); ok {
			l.existing[name] = topic
			_, _ = fmt.Fprintf(hash, "%x %d,", topic.ID[:], topic.Partitions) // never fails
		}
	}
	l.hash = hash.Sum64()
	for i, s := range t.Subtopologies {
		for _, name := range s.Inputs() {
			if topic, ok := l.existing[name]; ok {
				l.readers[topic.ID] = int32(i)
			}
		}
	}
	l.problem = l.resolve()
	return l
}

func (l *layout) ready() bool { return l.problem.Code == 0 }

// resolve derives the tasks and the internal topics, and returns what keeps the group from being ready.
func (l *layout) resolve() Status {
	sources := map[string]bool{}
	for _, s := range l.Subtopologies {
		for _, name := range s.Sources {
			sources[name] = true
		}
	}
	if absent := slices.DeleteFunc(slices.Sorted(maps.Keys(sources)), l.exists); len(absent) > 0 {
		return Status{MissingSource, "source topics are missing: " + summarize(absent)}
	}
	derived := l.repartitionCounts(func(name string) int { return l.existing[name].Partitions })
	size := func(name string) int { return cmp.Or(l.existing[name].Partitions, derived[name]) }
	for _, s := range l.Subtopologies {
		for _, c := range s.Copartitions {
			if conflict := s.copartition(c, size, derived); conflict != "" {
				return Status{WrongPartitions, conflict}
			}
		}
	}
	tasks, internal := make([]int, len(l.Subtopologies)), map[string]InternalTopic{}
	for i, s := range l.Subtopologies {
		for _, name := range s.Inputs() {
			tasks[i] = max(tasks[i], size(name))
		}
		for _, topic := range s.RepartitionSources {
			topic.Partitions = cmp.Or(topic.Partitions, int32(derived[topic.Name]))
			internal[topic.Name] = topic
		}
		for _, topic := range s.Changelogs {
			if !sources[topic.Name] { // a table can use its source as its changelog
				topic.Partitions = int32(tasks[i])
				internal[topic.Name] = topic
			}
		}
	}
	var missing []InternalTopic
	for _, name := range slices.Sorted(maps.Keys(internal)) {
		if has, needs := l.existing[name].Partitions, int(internal[name].Partitions); !l.exists(name) {
			missing = append(missing, internal[name])
		} else if has != needs {
			return Status{WrongPartitions, fmt.Sprintf("internal topic %s has %d partitions, but the topology needs %d: "+
				"reset the application with kafka-streams-application-reset.sh", name, has, needs)}
		}
	}
	l.tasks, l.internal, l.missing = tasks, internal, missing
	if len(missing) > 0 {
		return Status{MissingInternal, "internal topics are missing: " + summarize(names(missing))}
	}
	return Status{}
}

func (l *layout) exists(name string) bool { return l.existing[name].Partitions > 0 }

// maxShown is the number of topics or causes in a status.
const maxShown = 3

func summarize(list []string) string {
	if len(list) > maxShown {
		return fmt.Sprintf("%s and %d more", strings.Join(list[:maxShown], ", "), len(list)-maxShown)
	}
	return strings.Join(list, ", ")
}

// repartitionCounts returns the explicit count of each repartition topic that has one. Any other takes the largest
// count that is known among the inputs of its writer when that is reached. Kafka reaches the writers by repeating a
// pass over all subtopologies, since foreign-key joins form cycles. This follows the same order without the idle
// visits.
func (t *Topology) repartitionCounts(sourceSize func(string) int) map[string]int {
	counts, readers := map[string]int{}, map[string][]int{}
	for i, s := range t.Subtopologies {
		for _, topic := range s.RepartitionSources {
			readers[topic.Name] = append(readers[topic.Name], i)
			counts[topic.Name] = cmp.Or(int(topic.Partitions), counts[topic.Name])
		}
	}
	n := len(t.Subtopologies)
	largestInput := func(s *Subtopology) (largest int) {
		for _, name := range s.Sources {
			largest = max(largest, sourceSize(name))
		}
		for _, topic := range s.RepartitionSources {
			largest = max(largest, counts[topic.Name])
		}
		return largest
	}
	var visits visitHeap
	reached := make([]bool, n)
	for i := range t.Subtopologies {
		if largestInput(&t.Subtopologies[i]) > 0 {
			heap.Push(&visits, i)
			reached[i] = true
		}
	}
	for visits.Len() > 0 {
		now := heap.Pop(&visits).(int)
		s := &t.Subtopologies[now%n]
		largest := largestInput(s)
		for _, sink := range s.RepartitionSinks {
			if counts[sink] > 0 {
				continue
			}
			counts[sink] = largest
			for _, i := range readers[sink] {
				if !reached[i] {
					heap.Push(&visits, now+(i-now%n+n)%n)
					reached[i] = true
				}
			}
		}
	}
	return counts
}

// visitHeap holds the visits of subtopologies that are due, the earliest on top. Each is pass*subtopologies + index.
type visitHeap struct{ sort.IntSlice }

func (h *visitHeap) Push(visit any) { h.IntSlice = append(h.IntSlice, visit.(int)) }

func (h *visitHeap) Pop() any {
	last := h.IntSlice[h.Len()-1]
	h.IntSlice = h.IntSlice[:h.Len()-1]
	return last
}

// copartition gives the repartition topics of c one count in derived, or describes why it cannot. As in Kafka, the
// topics downstream of them keep theirs.
func (s *Subtopology) copartition(c Copartition, size func(string) int, derived map[string]int) (conflict string) {
	var fixed []string // the topics whose size the group cannot choose
	largest := 0
	for _, i := range c.Sources {
		fixed = append(fixed, s.Sources[i])
	}
	for _, i := range c.RepartitionSources {
		topic := &s.RepartitionSources[i]
		largest = max(largest, size(topic.Name))
		if topic.Partitions != 0 {
			fixed = append(fixed, topic.Name)
		}
	}
	for _, name := range fixed {
		if largest = size(fixed[0]); size(name) != largest {
			return fmt.Sprintf("topics that are joined must have the same number of partitions, but %s has %d and %s has %d",
				fixed[0], largest, name, size(name))
		}
	}
	for _, i := range c.RepartitionSources {
		derived[s.RepartitionSources[i].Name] = largest
	}
	return ""
}

func (l *layout) isStateful(subtopology int32) bool {
	return len(l.Subtopologies[subtopology].Changelogs) > 0
}

// has reports whether t is one of the tasks.
func (l *layout) has(t Task) bool {
	return int(t.Subtopology) < len(l.tasks) && t.Partition >= 0 && int(t.Partition) < l.tasks[t.Subtopology]
}

// countTasks returns the number of tasks with their standbys. It fails if l exceeds MaxTasks.
func (l *layout) countTasks(standbys int) (tasks int, _ error) {
	for i, n := range l.tasks {
		tasks += n
		if l.isStateful(int32(i)) {
			tasks += n * standbys
		}
	}
	partitions := 0
	for _, topic := range l.internal {
		partitions += int(topic.Partitions)
	}
	if max(tasks, partitions) > MaxTasks {
		return 0, errTooManyTasks
	}
	return tasks, nil
}

// described returns the subtopologies, with the derived partition counts if the group is ready.
func (l *layout) described() []Subtopology {
	if !l.ready() {
		return l.Subtopologies
	}
	withCounts := func(topics []InternalTopic) []InternalTopic {
		topics = slices.Clone(topics)
		for i := range topics {
			topics[i].Partitions = int32(l.existing[topics[i].Name].Partitions)
		}
		return topics
	}
	list := slices.Clone(l.Subtopologies)
	for i, s := range list {
		list[i].RepartitionSources, list[i].Changelogs = withCounts(s.RepartitionSources), withCounts(s.Changelogs)
	}
	return list
}
