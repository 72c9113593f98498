package streams

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/felixlog/felix/groups/roster"
)

func mixedLayout(tb testing.TB, stateful, stateless int) *layout {
	return newLayout(&newCluster(map[string]int{"a": stateful, "s": stateful, "b": stateless}).Env.Env, mustTopology(tb,
		Subtopology{ID: "0", Sources: []string{"a"}, Changelogs: topics("s")}, Subtopology{ID: "1", Sources: []string{"b"}}))
}

// reassign applies an assignment, and returns how many active tasks have left a member.
func reassign(l *layout, members []*Member, standbys int) (moved int) {
	for _, s := range assign(l, members, standbys) {
		target := roster.NewSet(s.target)
		for _, t := range s.member.Target.Without(target) {
			if !t.Standby {
				moved++
			}
		}
		s.member.Target = target
	}
	return moved
}

func TestAssignmentIsBalancedCompleteAndSticky(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		l, standbys := mixedLayout(t, 1+rng.IntN(20), 1+rng.IntN(20)), rng.IntN(3)
		var members []*Member
		for step := range 12 {
			if len(members) > 1 && rng.IntN(3) == 0 {
				members = slices.Delete(members, 0, 1)
			} else {
				members = append(members, &Member{ID: fmt.Sprint(step), ProcessID: fmt.Sprint(rng.IntN(4))})
			}
			reassign(l, members, standbys)
			if err := checkTargets(l, members, standbys); err != nil {
				t.Fatalf("seed %d, step %d: %v", seed, step, err)
			}
			if moved := reassign(l, members, standbys); moved > 0 {
				t.Fatalf("seed %d, step %d: repeating the assignment moves %d tasks", seed, step, moved)
			}
		}
	}
}

func checkTargets(l *layout, members []*Member, standbys int) error {
	copies, seats, processes := map[Task]int{}, map[seat]bool{}, map[string]bool{}
	var stateful, active []int
	for i, m := range members {
		processes[m.ProcessID], stateful, active = true, append(stateful, 0), append(active, 0)
		for _, t := range m.Target {
			if seats[seat{m.ProcessID, t.active()}] {
				return fmt.Errorf("process %s has %v twice", m.ProcessID, t)
			}
			seats[seat{m.ProcessID, t.active()}] = true
			if copies[t]++; !t.Standby {
				active[i]++
				stateful[i] += int(1 - t.Subtopology)
			}
		}
	}
	if slices.Max(stateful)-slices.Min(stateful) > 1 || slices.Max(active)-slices.Min(active) > 1 {
		return fmt.Errorf("unbalanced: %v stateful of %v tasks", stateful, active)
	}
	for i, n := range l.tasks {
		for p := range int32(n) {
			t := Task{Subtopology: int32(i), Partition: p}
			if copies[t] != 1 || copies[t.standby()] != (1-i)*min(standbys, len(processes)-1) {
				return fmt.Errorf("%v has %d owners and %d standbys", t, copies[t], copies[t.standby()])
			}
		}
	}
	return nil
}

func TestTasksGoWhereTheirStateIs(t *testing.T) {
	t.Run("to their standbys", func(t *testing.T) {
		s, a, b, c := newScript(t, 3), newThread("a"), newThread("b"), newThread("c")
		s.Standbys = 1
		s.start(a, b, c)
		lost := partitionsOf(a.owned.Active)[0]
		heir := b
		if slices.Contains(partitionsOf(c.owned.Standby), lost) {
			heir = c
		}
		s.stop(a, roster.LeaveEpoch)
		if s.start(); !slices.Contains(partitionsOf(heir.owned.Active), lost) {
			t.Errorf("%s had the standby of task %d, and has %v", heir.ID, lost, heir.owned)
		}
	})
	t.Run("to the highest offset", func(t *testing.T) {
		s, a, b := newScript(t, 2), newThread("a"), newThread("b")
		a.offsets, b.offsets = []TaskOffset{{"0", 0, 5}, {"0", 1, 5}, {"0", 9, 5}}, []TaskOffset{{"0", 0, 6}}
		s.InitialDelay = 1
		_, _ = s.send(a), s.send(b)
		s.wait(1)
		s.start(a, b)
		if s.wantTasks(b, []int32{0}, nil); len(s.g.Member("a").offsets) != 2 {
			t.Error("the offset of an unknown task is kept")
		}
	})
	for name, offsets := range map[string][]TaskOffset{
		"back to an instance that returns":  {{"0", 0, 1}, {"0", 1, 1}},
		"back in spite of its stale stores": {{"0", 0, 1}, {"0", 1, 1}, {"0", 2, 1}, {"0", 3, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			s, a := newScript(t, 4), newThread("a")
			s.start(a)
			s.start(newThread("b"))
			s.stop(a, roster.LeaveEpoch)
			s.start()
			a = newThread("a2")
			a.offsets = offsets
			s.start(a)
			s.wantTasks(a, []int32{0, 1}, nil)
		})
	}
}

func BenchmarkAssign(b *testing.B) {
	l := mixedLayout(b, 25_000, 25_000)
	var members []*Member
	for i := range 1000 {
		members = append(members, &Member{ID: fmt.Sprint(i), ProcessID: fmt.Sprint(i / 4)})
	}
	for b.Loop() {
		reassign(l, members, 2)
	}
}
