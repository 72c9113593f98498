package budget

import "testing"

func TestChildIsLimitedByItselfAndItsParent(t *testing.T) {
	root := New(100)
	a, b := root.Child(70), root.Child(70)
	if a.TryAcquire(71) || !a.TryAcquire(70) {
		t.Fatal("the child's limit was not applied")
	}
	if b.Available() != 30 || b.TryAcquire(31) || b.Used() != 0 {
		t.Fatalf("the parent's limit was not applied: available %d, used %d", b.Available(), b.Used())
	}
	b.Charge(40)
	a.Release(70)
	if root.Used() != 40 {
		t.Errorf("root uses %d bytes, want 40", root.Used())
	}
}
