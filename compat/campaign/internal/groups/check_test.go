package groups

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// groupScript drives a groupChecker for one group and two partitions with a fake clock.
type groupScript struct {
	c     *groupChecker
	now   time.Time
	found []string
}

func newGroupScript() *groupScript {
	s := &groupScript{now: time.Unix(1000, 0)}
	s.c = newGroupChecker(1, 2, func(format string,
		args ...any,
	) {
		s.found = append(s.found, fmt.Sprintf(format, args...))
	})
	s.c.serverUp(s.now)
	return s
}

// advance moves the clock forward by d and checks the timeouts at each interval.
func (s *groupScript) advance(d time.Duration) {
	for end := s.now.Add(d); s.now.Before(end); {
		s.now = s.now.Add(checkInterval)
		s.c.checkTimeouts(s.now)
	}
}

func (s *groupScript) start(name string) *memberState { return s.c.started(0, name, s.now) }

func (s *groupScript) assign(m *memberState, generation int32, partitions ...int32) {
	s.c.assigned(m, generation, partitions, s.now)
}

// consumeOne makes a member consume and commit the next record of a partition.
func (s *groupScript) consumeOne(m *memberState, p int32) {
	offset := m.group.next[p]
	floor := s.c.commitFloors(m.group)[p]
	s.c.onRecord(m, p, offset, s.now)
	s.c.committed(m, p, offset+1, floor, s.now)
}

// run makes a member consume and commit once per second for d.
func (s *groupScript) run(m *memberState, d time.Duration, partitions ...int32) {
	for end := s.now.Add(d); s.now.Before(end); {
		s.advance(time.Second)
		for _, p := range partitions {
			s.consumeOne(m, p)
		}
	}
}

// fetch simulates an OffsetFetch that returns offset for partition p. floor is the offset that was committed when the
// request was sent.
func (s *groupScript) fetch(p int32, offset, floor int64) {
	s.c.checkFetchedOffset(s.c.groups[0], p, offset, floor)
}

func TestGroupChecker(t *testing.T) {
	for _, tt := range []struct {
		name string
		do   func(s *groupScript)
		want string // part of the first violation; "" for none
	}{
		{"steady state", func(s *groupScript) {
			m := s.start("a")
			s.advance(time.Second)
			s.assign(m, 1, 0, 1)
			s.run(m, 30*time.Second, 0, 1)
		}, ""},
		{"redelivery", func(s *groupScript) {
			m := s.start("a")
			s.assign(m, 1, 0, 1)
			s.c.onRecord(m, 0, 0, s.now)
			s.c.onRecord(m, 0, 1, s.now)
			s.c.onRecord(m, 0, 0, s.now)
		}, ""},
		{"skipped record", func(s *groupScript) {
			m := s.start("a")
			s.assign(m, 1, 0, 1)
			s.c.onRecord(m, 0, 0, s.now)
			s.c.onRecord(m, 0, 2, s.now)
		}, "offset 2 delivered to a, but 1 to 1 were skipped"},
		{
			"commit past the consumed position", func(s *groupScript) { s.fetch(0, 1, -1) },
			"committed offset 1 is past the consumed position 0",
		},
		{"an acknowledged commit is gone", func(s *groupScript) {
			m := s.start("a")
			s.assign(m, 1, 0, 1)
			s.consumeOne(m, 0)
			s.consumeOne(m, 0)
			s.fetch(0, 1, 2)
		}, "committed is 1, it was 2 before"},
		{"all commits are gone", func(s *groupScript) {
			m := s.start("a")
			s.assign(m, 1, 0, 1)
			s.consumeOne(m, 0)
			s.fetch(0, -1, s.c.commitFloors(m.group)[0])
		}, "committed is -1, it was 1 before"},
		{"fetch concurrent with commit", func(s *groupScript) {
			m := s.start("a")
			s.assign(m, 1, 0, 1)
			floor := s.c.commitFloors(m.group)[0]
			s.consumeOne(m, 0)
			s.fetch(0, -1, floor)
		}, ""},
		{"fetched offset is lost", func(s *groupScript) {
			m := s.start("a")
			s.assign(m, 1, 0, 1)
			s.c.onRecord(m, 0, 0, s.now)
			s.fetch(0, 1, -1)
			s.fetch(0, -1, s.c.commitFloors(m.group)[0])
		}, "committed is -1, it was 1 before"},
		{"an old member commits", func(s *groupScript) {
			a, b := s.start("a"), s.start("b")
			s.assign(a, 1, 0, 1)
			s.c.onRecord(a, 0, 0, s.now)
			s.consumeOne(b, 0)
			s.c.committed(a, 0, 1, s.c.commitFloors(a.group)[0], s.now)
		}, "a commit of 1 by a was accepted, 2 was committed before it was sent"},
		{"generation decreases for a member", func(s *groupScript) {
			m := s.start("a")
			s.assign(m, 5, 0, 1)
			s.c.revoked(m, []int32{0, 1}, s.now)
			s.assign(m, 4, 0, 1)
		}, "a received generation 4 after 5"},
		{"generation the same", func(s *groupScript) {
			m := s.start("a")
			s.assign(m, 5, 0, 1)
			s.assign(m, 5)
		}, ""},
		{"generation decreases for a new member", func(s *groupScript) {
			m := s.start("a")
			s.assign(m, 5, 0, 1)
			s.assign(s.start("b"), 1, 0)
		}, "b received generation 1 after 5"},
		{"generation decreases after rejoin", func(s *groupScript) {
			a, b := s.start("a"), s.start("b")
			s.assign(b, 3, 1)
			s.assign(a, 7, 0)
			s.c.revoked(b, []int32{1}, s.now)
			s.assign(b, 6, 1)
		}, "b received generation 6 after 7"},
		{"delayed assignment from an older generation", func(s *groupScript) {
			a, b := s.start("a"), s.start("b")
			s.assign(a, 7, 0)
			s.assign(b, 6, 1) // the response was in flight
		}, ""},
		{"never owned", func(s *groupScript) {
			s.start("a")
			s.advance(maxUnowned + time.Second)
		}, "partition 0 is owned by no member for"},
		{"owned in time", func(s *groupScript) {
			m := s.start("a")
			s.advance(maxUnowned)
			s.assign(m, 1, 0, 1)
			s.run(m, 5*time.Second, 0, 1)
		}, ""},
		{"a crash is never noticed", func(s *groupScript) {
			a, b := s.start("a"), s.start("b")
			s.assign(a, 1, 0)
			s.assign(b, 1, 1)
			s.run(b, 5*time.Second, 1)
			s.c.remove(a, s.now)
			s.run(b, maxUnowned+2*time.Second, 1)
		}, "partition 0 is owned by no member for"},
		{"membership change restarts the timeout", func(s *groupScript) {
			a, b := s.start("a"), s.start("b")
			s.assign(a, 1, 0)
			s.assign(b, 1, 1)
			s.c.remove(a, s.now)
			s.run(b, maxUnowned-2*time.Second, 1)
			c := s.start("c")
			s.run(b, maxUnowned-2*time.Second, 1)
			s.assign(c, 2, 0)
			s.run(c, time.Second, 0)
		}, ""},
		{"empty group", func(s *groupScript) {
			m := s.start("a")
			s.assign(m, 1, 0, 1)
			s.c.remove(m, s.now)
			s.advance(10 * maxUnowned)
		}, ""},
		{"the server is down", func(s *groupScript) {
			m := s.start("a")
			s.c.serverDown()
			s.advance(10 * maxUnowned)
			s.c.serverUp(s.now)
			s.advance(maxUnowned)
			s.assign(m, 1, 0, 1)
			s.run(m, time.Second, 0, 1)
		}, ""},
		{"a member hangs", func(s *groupScript) {
			m := s.start("a")
			s.assign(m, 1, 0, 1)
			s.run(m, time.Second, 0)
			s.advance(maxStall + time.Second)
		}, "a has had no record and no acknowledged commit for"},
		{"records without commits", func(s *groupScript) {
			m := s.start("a")
			s.assign(m, 1, 0, 1)
			for range 40 {
				s.advance(time.Second)
				s.c.onRecord(m, 0, m.group.next[0], s.now)
			}
		}, "a has had no record and no acknowledged commit for"},
		{"leaving hangs", func(s *groupScript) {
			m := s.start("a")
			s.assign(m, 1, 0, 1)
			s.c.markLeaving(m, s.now)
			s.advance(maxStall + time.Second)
		}, "a has been leaving for"},
		{"cut off", func(s *groupScript) {
			a, b := s.start("a"), s.start("b")
			s.assign(a, 1, 0)
			s.assign(b, 1, 1)
			s.c.setDisconnected(a, true, s.now)
			s.run(b, 7*time.Second, 1)
			s.assign(b, 2, 0)
			s.run(b, 2*maxStall, 0, 1)
			s.c.setDisconnected(a, false, s.now)
			s.run(b, maxUnowned, 0, 1)
		}, ""},
		{"cut off and never replaced", func(s *groupScript) {
			a, b := s.start("a"), s.start("b")
			s.assign(a, 1, 0)
			s.assign(b, 1, 1)
			s.c.setDisconnected(a, true, s.now)
			s.run(b, maxUnowned+2*time.Second, 1)
		}, "partition 0 is owned by no member for"},
		{"assignment to a removed member is ignored", func(s *groupScript) {
			a, b := s.start("a"), s.start("b")
			s.assign(b, 9, 1)
			s.c.remove(a, s.now)
			s.assign(a, 1, 0)
		}, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newGroupScript()
			tt.do(s)
			got := ""
			if len(s.found) > 0 {
				got = s.found[0]
			}
			if tt.want == "" && got != "" || !strings.Contains(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func TestUnstableReasons(t *testing.T) {
	s := newGroupScript()
	want := func(n int, after string) {
		t.Helper()
		if got := s.c.unstableReasons(); len(got) != n {
			t.Errorf("%s: %d reasons, want %d: %q", after, len(got), n, got)
		}
	}
	a := s.start("a")
	want(3, "a member and two partitions") // no progress, no owners
	s.assign(a, 1, 0, 1)
	s.run(a, time.Second, 0, 1)
	want(0, "one member owns and works")
	b := s.start("b")
	want(2, "another one starts") // neither member has made progress since
	s.c.revoked(a, []int32{1}, s.now)
	s.assign(b, 2, 1)
	s.run(b, time.Second, 1)
	s.consumeOne(a, 0)
	want(0, "both work")
	s.c.markLeaving(b, s.now)
	s.advance(time.Second)
	s.consumeOne(a, 0)
	want(1, "one is leaving")
	s.c.remove(b, s.now)
	s.assign(a, 3, 1)
	s.run(a, time.Second, 0, 1)
	want(0, "it is gone and replaced")
	s.c.setDisconnected(a, true, s.now)
	want(3, "the last one is cut off")
	s.c.serverDown()
	want(1, "the server is down")
	if len(s.found) > 0 {
		t.Errorf("violations %q", s.found)
	}
}

func TestGroupLongestUnowned(t *testing.T) {
	s := newGroupScript()
	a, b := s.start("a"), s.start("b")
	s.assign(a, 1, 0)
	s.assign(b, 1, 1)
	s.c.remove(a, s.now)
	s.advance(7 * time.Second)
	s.assign(b, 2, 0)
	if got := s.c.longestUnowned; got != 7*time.Second {
		t.Errorf("longest without owner %v, want 7s", got)
	}
}

func TestGroupSaveAndRestore(t *testing.T) {
	s := newGroupScript()
	m := s.start("a")
	s.assign(m, 4, 0, 1)
	for range 10 {
		s.consumeOne(m, 0)
	}
	saved := s.c.save()
	name := m.group.name
	for _, tt := range []struct {
		name      string
		committed []int64
		next      int64
		want      int // violations
	}{
		{"as it was", []int64{10, -1}, 10, 0},
		{"more was committed since", []int64{15, 3}, 15, 0},
		{"less is committed", []int64{9, -1}, 10, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newGroupScript()
			s.c.restore(saved, map[string][]int64{name: tt.committed})
			if g := s.c.groups[0]; g.next[0] != tt.next || g.generation != 4 || len(s.found) != tt.want {
				t.Errorf("next %d, generation %d, violations %q; want %d, 4 and %d of them", g.next[0], g.generation,
					s.found, tt.next, tt.want)
			}
		})
	}
}
