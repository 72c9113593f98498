package sqsproto

import "testing"

// A standby, which may run another release, must derive the same ID.
func TestMessageIDNeverChanges(t *testing.T) {
	if got, want := messageID("mail.fifo", 3, 42, 1798700000000), "348a2688-75cd-815b-a72e-671cef9f50aa"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
