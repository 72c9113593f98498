package agent

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// AssignmentTracker tracks the partitions of a group member and emits a timestamped Event for each assignment change
// and each record. It gives a common form to libraries that report incremental changes and those that report only the
// new assignment. It is safe for concurrent use.
type AssignmentTracker struct {
	emit func(Event)

	mu    sync.Mutex
	owned map[int32]bool
}

// NewAssignmentTracker returns a tracker with an empty assignment.
func NewAssignmentTracker(emit func(Event)) *AssignmentTracker {
	return &AssignmentTracker{emit: emit, owned: map[int32]bool{}}
}

// Assigned adds partitions. It must be called before the library delivers their records.
func (o *AssignmentTracker) Assigned(partitions ...int32) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, p := range partitions {
		o.owned[p] = true
	}
	o.emit(Event{At: time.Now().UnixMicro(), Owned: &Owned{Assigned: partitions}})
}

// Revoked removes partitions. It must be called before they can be assigned to another member.
func (o *AssignmentTracker) Revoked(partitions ...int32) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, p := range partitions {
		delete(o.owned, p)
	}
	o.emit(Event{At: time.Now().UnixMicro(), Owned: &Owned{Revoked: partitions}})
}

// RevokedAll removes all remaining partitions.
func (o *AssignmentTracker) RevokedAll() {
	o.mu.Lock()
	left := slices.Sorted(maps.Keys(o.owned))
	o.mu.Unlock()
	if len(left) > 0 {
		o.Revoked(left...)
	}
}

// Record emits a record.
func (o *AssignmentTracker) Record(r Record) {
	o.emit(Event{At: time.Now().UnixMicro(), Record: &r})
}
