package streams

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strings"

	"github.com/felixlog/felix/groups/roster"
)

// TopicPartitions lists partitions of one topic in ascending order.
type TopicPartitions struct {
	Topic      string
	Partitions []int32
}

// EndpointPartitions lists the input partitions whose state a process can query.
type EndpointPartitions struct {
	Endpoint
	Active, Standby []TopicPartitions
}

// endpointTable tells each process where the keys of the others are. It is immutable.
type endpointTable struct {
	// epoch is a positive hash of entries. Clients only echo it, so it needs no order, and it survives a failover.
	epoch   int32
	entries []EndpointPartitions // not nil
}

// endpointTable has one entry for each endpoint, not for each member, because older clients overwrite duplicates.
func (g *Group) endpointTable(l *layout) *endpointTable {
	if g.endpoints != nil {
		return g.endpoints
	}
	tasks := map[Endpoint][]Task{}
	for m := range g.members.All() {
		if m.Endpoint != nil && l.ready() {
			tasks[*m.Endpoint] = append(tasks[*m.Endpoint], m.Assigned...)
		}
	}
	entries := make([]EndpointPartitions, 0, len(tasks))
	for _, e := range slices.SortedFunc(maps.Keys(tasks), compareEndpoints) {
		a := l.assignment(roster.NewSet(tasks[e]))
		entries = append(entries, EndpointPartitions{e, l.inputPartitions(a.Active), l.inputPartitions(a.Standby)})
	}
	hash := fnv.New32a()
	_, _ = fmt.Fprint(hash, entries) // never fails
	g.endpoints = &endpointTable{epoch: max(int32(hash.Sum32()>>1), 1), entries: entries}
	return g.endpoints
}

func compareEndpoints(a, b Endpoint) int {
	return cmp.Or(strings.Compare(a.Host, b.Host), cmp.Compare(a.Port, b.Port))
}

// inputPartitions returns the partitions that the tasks read. An input can have fewer partitions than there are tasks.
func (l *layout) inputPartitions(lists []TaskList) (out []TopicPartitions) {
	for _, list := range lists {
		i, _ := l.index(list.Subtopology)
		for _, name := range l.Subtopologies[i].Inputs() {
			if n, _ := slices.BinarySearch(list.Partitions, int32(l.existing[name].Partitions)); n > 0 {
				out = append(out, TopicPartitions{name, list.Partitions[:n]})
			}
		}
	}
	return out
}
