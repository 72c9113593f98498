package vfs

import "testing"

func TestWatchdogDistinguishesBusyFromStalled(t *testing.T) {
	w := NewWatchdog(OS{})
	call := w.begin()
	for range 5 {
		if w.Stalled() {
			t.Fatal("overlapping short calls count as a stall")
		}
		next := w.begin()
		call.Add(-1)
		call = next
	}
	w.Stalled()
	for range 5 {
		w.begin().Add(-1)
		if !w.Stalled() {
			t.Fatal("short calls hide a stalled one")
		}
	}
	call.Add(-1)
	if w.Stalled() {
		t.Fatal("still stalled after the call ended")
	}
}
