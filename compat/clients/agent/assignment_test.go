package agent

import (
	"slices"
	"testing"
)

func TestAssignmentTracker(t *testing.T) {
	var events []Event
	o := NewAssignmentTracker(func(e Event) { events = append(events, e) })
	o.Assigned(2, 0, 1)
	o.Record(Record{Partition: 1, Offset: 5})
	o.Revoked(0)
	o.RevokedAll()
	o.RevokedAll() // emits nothing for an empty assignment
	if len(events) != 4 {
		t.Fatalf("%d events, want 4: %+v", len(events), events)
	}
	if got := events[0].Owned; got == nil || !slices.Equal(got.Assigned, []int32{2, 0, 1}) || got.Revoked != nil {
		t.Errorf("assignment event = %+v", got)
	}
	if got := events[1].Record; got == nil || got.Offset != 5 {
		t.Errorf("record event = %+v", got)
	}
	if got := events[3].Owned; got == nil || !slices.Equal(got.Revoked, []int32{1, 2}) {
		t.Errorf("RevokedAll event = %+v", got)
	}
	for i, e := range events {
		if e.At == 0 || (i > 0 && e.At < events[i-1].At) {
			t.Errorf("event %d has time %d, previous event has %d", i, e.At, events[max(0, i-1)].At)
		}
	}
}
