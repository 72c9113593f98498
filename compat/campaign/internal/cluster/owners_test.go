package cluster

import "testing"

func TestSecondOwnerIsDetected(t *testing.T) {
	var w ownerWorkload
	w.setOwned("a", []int32{0, 1})
	w.setOwned("a", []int32{0})
	w.setOwned("b", []int32{1})
	if got := w.check(); len(got) != 0 {
		t.Fatalf("after a revocation: %q", got)
	}
	w.setOwned("b", []int32{0, 1})
	if got := w.check(); len(got) != 1 {
		t.Fatalf("got %q, want one violation", got)
	}
}
