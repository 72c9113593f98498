package groups

import (
	"testing"
)

func (h *harness) deleteGroup(k Key) error {
	h.t.Helper()
	ch := make(chan error, 1)
	h.c.Delete(k, func(err error) { ch <- err })
	return receive(h.t, ch)
}

func (h *harness) deleteOffsets(k Key, list ...TopicPartition) itemResults {
	h.t.Helper()
	ch := make(chan itemResults, 1)
	h.c.DeleteOffsets(k, list, func(err error, itemErrs []error) { ch <- itemResults{err, itemErrs} })
	return receive(h.t, ch)
}

func (h *harness) leave(k Key, member string) {
	h.t.Helper()
	ch := make(chan itemResults, 1)
	h.c.Leave(k, []LeavingMember{{MemberID: member}}, func(err error, itemErrs []error) { ch <- itemResults{err, itemErrs} })
	if o := receive(h.t, ch); o.err != nil || o.itemErrs[0] != nil {
		h.t.Fatalf("leave: %+v", o)
	}
}

func TestDeleteGroup(t *testing.T) {
	h := newHarness(t)
	wantErr(t, h.deleteGroup(testKey), ErrGroupNotFound)
	r := h.newStableGroup(testKey)
	wantErr(t, receive(t, h.commit(testKey, r.MemberID, r.Generation, 7)).err, nil)
	wantErr(t, h.deleteGroup(testKey), ErrNonEmptyGroup)
	h.leave(testKey, r.MemberID)
	wantErr(t, h.deleteGroup(testKey), nil)
	for _, when := range []string{"immediately", "after a restart"} {
		if got := h.offsetOf(testKey, 0); got != -1 {
			t.Errorf("%s: offset %d was not deleted", when, got)
		}
		_, err := h.c.Describe(testKey)
		wantErr(t, err, ErrGroupNotFound)
		if n := h.c.groups.Used(); n != 0 {
			t.Errorf("%s: %d groups", when, n)
		}
		h.restart()
	}
}

func TestDeleteGroupRemovesInFlightOffsets(t *testing.T) {
	h := newHarness(t)
	log := h.log(testKey)
	log.Pause()
	first, second := h.commit(testKey, "", -1, 1), h.commit(testKey, "", -1, 1, 2)
	ch := make(chan error, 1)
	h.c.Delete(testKey, func(err error) { ch <- err })
	third := h.commit(testKey, "", -1, 9) // recreates the group
	log.Resume()
	for _, c := range []<-chan itemResults{first, second, third} {
		wantErr(t, receive(t, c).err, nil)
	}
	wantErr(t, receive(t, ch), nil)
	for range 2 {
		if a, b := h.offsetOf(testKey, 0), h.offsetOf(testKey, 1); a != 9 || b != -1 {
			t.Errorf("offsets %d %d, want 9 -1", a, b)
		}
		h.restart()
	}
}

func TestGroupSurvivesFailedDelete(t *testing.T) {
	h := newHarness(t)
	h.mustCommit(testKey, 5)
	log := h.log(testKey)
	log.FailAppends(errDisk)
	wantErr(t, h.deleteGroup(testKey), ErrNotAvailable)
	log.FailAppends(nil)
	h.waitLoaded()
	if got := h.offsetOf(testKey, 0); got != 5 {
		t.Errorf("offset %d, want 5", got)
	}
}
