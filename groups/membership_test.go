package groups

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/budget"
)

// A member that stops heartbeating is removed, and the empty group leaves no timer running.
func TestSessionExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		h.session = 10 * time.Second
		r := h.newStableGroup(testKey)
		for range 5 {
			time.Sleep(8 * time.Second)
			wantErr(t, h.c.Heartbeat(testKey, r.MemberID, "", r.Generation), nil)
		}
		time.Sleep(10*time.Second + time.Millisecond)
		synctest.Wait()
		wantErr(t, h.c.Heartbeat(testKey, r.MemberID, "", r.Generation), ErrUnknownMember)
		d, err := h.c.Describe(testKey)
		if err != nil || d.State != "Empty" {
			t.Errorf("group: %+v, %v", d, err)
		}
		h.c.eachShard(func(s *shard) {
			if at := s.Deadline(); !at.IsZero() {
				t.Errorf("a deadline is still set for %v", at)
			}
		})
		h.restart()
		if d, err = h.c.Describe(testKey); err != nil || d.State != "Empty" {
			t.Errorf("group after a restart: %+v, %v", d, err)
		}
		wantErr(t, h.c.Close(t.Context()), nil)
	})
}

func TestLeaveOfUnknownGroup(t *testing.T) {
	h := newHarness(t)
	ch := make(chan itemResults, 1)
	h.c.Leave(testKey, []LeavingMember{{MemberID: "m"}, {InstanceID: "i"}}, func(err error, itemErrs []error) {
		ch <- itemResults{err, itemErrs}
	})
	o := receive(t, ch)
	wantErr(t, o.err, nil)
	for _, err := range o.itemErrs {
		wantErr(t, err, ErrUnknownMember)
	}
	wantErr(t, receive(t, h.join(testKey, "made-up")).Err, ErrUnknownMember)
	wantErr(t, receive(t, h.join(Key{Tenant: "t"}, "")).Err, ErrInvalidGroupID)
	if got := h.c.groups.Used(); got != 0 {
		t.Errorf("failed requests created %d groups", got)
	}
}

func TestMemoryLimitRejectsNewMembers(t *testing.T) {
	memory := budget.New(1 << 20)
	h := newHarness(t, func(o *Options) { o.Memory = memory })
	r := h.newStableGroup(testKey)
	account := memory.For(budget.Owner{Tenant: "t"})
	rest := account.Available()
	account.Charge(rest)
	wantErr(t, receive(t, h.join(Key{Tenant: "t", Group: "other"}, "")).Err, ErrGroupFull)
	ch := make(chan itemResults, 1)
	h.c.Leave(testKey, []LeavingMember{{MemberID: r.MemberID}}, func(err error, itemErrs []error) {
		ch <- itemResults{err, itemErrs}
	})
	receive(t, ch)
	if got := memory.Used() - rest; got != 0 {
		t.Errorf("%d bytes still charged after the last member left", got)
	}
	wantErr(t, receive(t, h.join(Key{Tenant: "t", Group: "other"}, "")).Err, nil)
}
