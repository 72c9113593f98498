package main

import (
	"fmt"
	"testing"
)

func TestOffsetRecoveryFillsAllColumns(t *testing.T) {
	s := runOnFake(t, "offset-recovery")[0]
	wantColumns(t, s)
	if len(s.Checks) != 2 {
		t.Errorf("checks %v", s.Checks)
	}
	if f := s.Trials["felix"][0]; f["sample s"] < f["first s"] {
		t.Errorf("sample finished before the first group: %s", fmt.Sprint(f))
	}
}
