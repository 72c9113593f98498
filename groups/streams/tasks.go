package streams

import (
	"cmp"
	"hash/maphash"

	"github.com/felixlog/felix/groups/roster"
)

// Task is a task in one of its two roles.
type Task struct {
	Subtopology int32 // an index into Topology.Subtopologies
	Partition   int32
	Standby     bool
}

// Compare orders tasks by role, subtopology and partition. Active ones come first.
func (t Task) Compare(o Task) int {
	switch {
	case t.Standby == o.Standby:
		return cmp.Or(cmp.Compare(t.Subtopology, o.Subtopology), cmp.Compare(t.Partition, o.Partition))
	case t.Standby:
		return 1
	}
	return -1
}

func (t Task) active() Task  { return Task{t.Subtopology, t.Partition, false} }
func (t Task) standby() Task { return Task{t.Subtopology, t.Partition, true} }

// Tasks is an immutable, sorted set of tasks.
type Tasks = roster.Set[Task]

var tasksSeed = maphash.MakeSeed()

// hashTasks returns a hash that is not 0. It is valid only in this process.
func hashTasks(tasks Tasks) (sum uint64) {
	for _, t := range tasks {
		sum += maphash.Comparable(tasksSeed, t)
	}
	return max(sum, 1)
}

// TaskList names tasks of one subtopology, as requests and responses do.
type TaskList struct {
	Subtopology string
	Partitions  []int32
}

// Assignment names the tasks of a member.
type Assignment struct{ Active, Standby []TaskList }

func (t *Topology) assignment(tasks Tasks) (a Assignment) {
	for _, task := range tasks {
		lists, id := &a.Active, t.Subtopologies[task.Subtopology].ID
		if task.Standby {
			lists = &a.Standby
		}
		if len(*lists) == 0 || (*lists)[len(*lists)-1].Subtopology != id {
			*lists = append(*lists, TaskList{Subtopology: id})
		}
		last := &(*lists)[len(*lists)-1]
		last.Partitions = append(last.Partitions, task.Partition)
	}
	return a
}

// TaskOffset is a sum of the changelog offsets of a task.
type TaskOffset struct {
	Subtopology string
	Partition   int32
	Offset      int64
}

// taskOffsets holds offsets by active task.
type taskOffsets map[Task]int64

// offsets returns those of list that belong to a task of l.
func (l *layout) offsets(list []TaskOffset) taskOffsets {
	known := taskOffsets{}
	for _, o := range list {
		i, found := l.index(o.Subtopology)
		if t := (Task{Subtopology: i, Partition: o.Partition}); found && l.has(t) {
			known[t] = o.Offset
		}
	}
	return known
}
