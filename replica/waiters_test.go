package replica

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/list"
)

func TestWaitList(t *testing.T) {
	var l waitList
	var notified []string
	mk := func(name string, until ids.Offset) *Waiter {
		return &Waiter{Until: until, Notify: func(err error) { notified = append(notified, fmt.Sprint(name, " ", err)) }}
	}
	a, b, c, d := mk("a", 5), mk("b", 3), mk("c", 9), mk("d", 5)
	for _, w := range []*Waiter{a, b, c, d} {
		l.add(w)
	}
	notifyUntil(&l, 2, nil)
	if len(notified) != 0 {
		t.Fatalf("notified %v too early", notified)
	}
	l.remove(d)
	notifyUntil(&l, 5, nil)
	if diff := cmp.Diff([]string{"a <nil>", "b <nil>"}, notified); diff != "" {
		t.Errorf("after 5 (-want +got):\n%s", diff)
	}
	if l.waiters.Front() != c || l.waiters.Back() != c || d.waiting || a.waiting {
		t.Error("the list does not hold exactly c")
	}
	notified = nil
	l.add(a) // a waiter can be used again
	notifyUntil(&l, Never, ErrClosed)
	if diff := cmp.Diff([]string{"c replica: closed", "a replica: closed"}, notified); diff != "" {
		t.Errorf("after closing (-want +got):\n%s", diff)
	}
	if l.waiters.Len() != 0 {
		t.Error("the list is not empty")
	}
}

func TestWaiterMayBeReusedFromItsOwnNotify(t *testing.T) {
	var l waitList
	w := &Waiter{Until: 1}
	rounds := 0
	w.Notify = func(error) {
		if rounds++; rounds < 3 {
			w.Until++
			l.add(w)
		}
	}
	l.add(w)
	for mark := ids.Offset(1); mark <= 3; mark++ {
		notifyUntil(&l, mark, nil)
	}
	if rounds != 3 {
		t.Errorf("notified %d times, want 3", rounds)
	}
}

// notifyUntil removes the waiters with Until <= offset from l and notifies them with err.
func notifyUntil(l *waitList, offset ids.Offset, err error) {
	var ready list.List[Waiter]
	l.take(offset, err, &ready)
	notify(ready)
}
