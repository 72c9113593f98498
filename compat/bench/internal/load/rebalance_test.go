package load

import "testing"

func TestTrackerDetectsBalanceAndDoubleAssignment(t *testing.T) {
	s := newAssignmentTracker(2, 4)
	balanced := func() bool {
		select {
		case <-s.balanced:
			return true
		default:
			return false
		}
	}
	s.assigned(0, []int32{0, 1, 2, 3})
	s.assigned(1, nil)
	if balanced() {
		t.Error("balanced although one member owns all partitions")
	}
	s.lost(0, []int32{2, 3})
	if balanced() {
		t.Error("balanced with two unassigned partitions")
	}
	s.assigned(1, []int32{3})
	if balanced() {
		t.Error("balanced with one unassigned partition")
	}
	s.assigned(1, []int32{2})
	if !balanced() || s.balancedAt.IsZero() || s.failure() != nil {
		t.Errorf("even %v, at %v, error %v", balanced(), s.balancedAt, s.failure())
	}
	s.lost(1, []int32{2, 3}) // a second rebalance
	s.assigned(1, []int32{2, 3})
	if s.failure() != nil {
		t.Error(s.failure())
	}
	s.assigned(0, []int32{3})
	if s.failure() == nil {
		t.Error("double assignment was not detected")
	}
}
