package tier

import (
	"testing"
	"time"
)

func TestProcessClaimsOnlyAfterAnUninterruptedWatch(t *testing.T) {
	var st ownerState
	now := time.Unix(1, 0)
	read := func(n int, pause time.Duration) (renew bool) {
		for range n {
			now = now.Add(pause)
			renew = st.onAccepted(readAndRenew, false, now) || renew
		}
		return renew
	}
	early := read(startupReads-1, tickInterval)
	st.onInterrupted()
	if early || read(startupReads-1, tickInterval) || read(startupReads, time.Millisecond) {
		t.Fatal("it has claimed before the end of the watch")
	}
	if !read(1, tickInterval) {
		t.Fatal("it has not claimed after the watch")
	}
	st.onInterrupted()
	if !read(1, 0) || st.onAccepted(readOnly, true, now) {
		t.Error("after the watch, it must claim exactly when that is due")
	}
	if !new(ownerState).onAccepted(readOnly, true, now) {
		t.Error("it has waited although the claim was released")
	}
}
