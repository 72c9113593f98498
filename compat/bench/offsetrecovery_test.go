package main

import (
	"context"
	"fmt"
	"testing"
	"time"
)

func TestOffsetRecoveryFillsAllColumns(t *testing.T) {
	b := groupBench(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	if err := b.offsetRecovery(ctx); err != nil {
		t.Fatal(err)
	}
	s := b.run.Scenarios[0]
	wantColumns(t, s)
	if len(s.Checks) != 2 {
		t.Errorf("checks %v", s.Checks)
	}
	if f := s.Trials["felix"][0]; f["sample s"] < f["first s"] {
		t.Errorf("sample finished before the first group: %s", fmt.Sprint(f))
	}
}
