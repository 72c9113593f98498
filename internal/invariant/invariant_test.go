package invariant

import (
	"errors"
	"testing"
)

func TestViolationPanicsInATest(t *testing.T) {
	defer func() {
		if v, ok := recover().(*Violation); !ok || v.Condition != "start is at most end" {
			t.Errorf("got %v, want a panic with the violation", v)
		}
	}()
	_ = Check(false, "start is at most end")
}

func TestViolationIsReturnedInProduction(t *testing.T) {
	Enabled = false
	defer func() { Enabled = true }()
	if err := Check(true, "holds"); err != nil {
		t.Errorf("got %v for a condition that holds", err)
	}
	err := Check(false, "start is at most end")
	if _, ok := errors.AsType[*Violation](err); !ok || err.Error() != "invariant broken: start is at most end" {
		t.Errorf("got %v", err)
	}
}

func TestCheckDoesNotAllocate(t *testing.T) {
	if n := testing.AllocsPerRun(100, func() { _ = Check(true, "holds") }); n != 0 {
		t.Errorf("got %v allocations, want 0", n)
	}
}
