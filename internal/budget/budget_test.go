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

func TestFractionLeavesMemoryForOthers(t *testing.T) {
	root := New(1600)
	tenant, other := root.Fraction(50), root.Fraction(50)
	user := tenant.Fraction(50)
	for i, step := range []struct {
		b    *Budget
		want int64
	}{{user, 400}, {tenant.Fraction(50), 200}, {other, 500}, {root.Fraction(50), 250}} {
		if got := fill(step.b); got != step.want {
			t.Errorf("step %d: acquired %d bytes, want %d", i, got, step.want)
		}
	}
}

// fill acquires all that b can and returns the amount.
func fill(b *Budget) int64 {
	n := max(b.Available(), 0)
	if n > 0 && !b.TryAcquire(n) {
		return 0
	}
	return n
}
