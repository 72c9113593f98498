package metadata

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"weak"
)

// This test applies random changes and compares current and older versions with a sorted slice.
func TestSortedSetAgainstModel(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 9))
	type version struct {
		list  sortedSet[*Cache]
		names []string
	}
	check := func(v version) {
		t.Helper()
		var got []string
		for c := range v.list.each() {
			got = append(got, c.Name)
		}
		if !slices.Equal(got, v.names) || v.list.len() != len(v.names) {
			t.Fatalf("%d entries, sorted %t, counted %d; want %d",
				len(got), slices.IsSorted(got), v.list.len(), len(v.names))
		}
		key := &Cache{Name: fmt.Sprintf("%05d", rng.IntN(3000))}
		i, exists := slices.BinarySearch(v.names, key.Name)
		if _, found := v.list.get(key); found != exists {
			t.Fatalf("get(%s) found = %t, want %t", key.Name, found, exists)
		}
		for _, inclusive := range []bool{true, false} {
			want := v.names[i:]
			if exists && !inclusive {
				want = want[1:]
			}
			got = nil
			for c := range ascend(v.list, key, inclusive) {
				got = append(got, c.Name)
			}
			if !slices.Equal(got, want) {
				t.Fatalf("from %s: %d entries, want %d", key.Name, len(got), len(want))
			}
		}
	}
	var kept []version
	now := version{list: newSortedSet[*Cache](longHistory)}
	for round := range 300 {
		o := new(owner)
		now.names = slices.Clone(now.names)
		remove := round%40 > 25
		for range 1 + rng.IntN(60) {
			name := fmt.Sprintf("%05d", rng.IntN(3000))
			if round < 20 {
				name = fmt.Sprintf("%05d", now.list.len()) // ascending inserts
			}
			i, exists := slices.BinarySearch(now.names, name)
			switch {
			case remove && exists:
				now.names = slices.Delete(now.names, i, i+1)
			case !remove && !exists:
				now.names = slices.Insert(now.names, i, name)
			}
			if remove {
				now.list = now.list.remove(o, &Cache{Name: name})
			} else {
				now.list = now.list.put(o, &Cache{Name: name})
			}
		}
		check(now)
		if round%10 == 0 {
			kept = append(kept, now)
		}
	}
	for _, v := range kept {
		check(v)
	}
	o := new(owner)
	for _, name := range slices.Clone(now.names) {
		now.list = now.list.remove(o, &Cache{Name: name})
	}
	if n := now.list.len(); n != 0 {
		t.Errorf("%d entries remain after removing all", n)
	}
}

func BenchmarkSortedSetPut(b *testing.B) {
	list := newSortedSet[*Cache](longHistory)
	o := new(owner)
	for i := range 100_000 {
		list = list.put(o, &Cache{Name: fmt.Sprintf("%06d", i)})
	}
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		list.put(new(owner), &Cache{Name: fmt.Sprintf("%06dx", i%100_000)})
	}
}

// Writing to a copy of a set must not modify the original, because dry runs copy the published image while other
// goroutines read it.
func TestSortedSetWriteLeavesSourceUntouched(t *testing.T) {
	base := newSortedSet[*Cache](longHistory)
	base = base.put(new(owner), &Cache{Name: "a"})
	before := fmt.Sprintf("%+v", *base.(*treeSet[*Cache]).tree) // includes the unexported isolation ID
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			next := base.put(new(owner), &Cache{Name: "b"})
			if _, found := base.get(&Cache{Name: "b"}); found || next.len() != 2 {
				t.Errorf("write visible in the source: %t; copy has %d entries, want 2", found, next.len())
			}
		})
	}
	wg.Wait()
	if after := fmt.Sprintf("%+v", *base.(*treeSet[*Cache]).tree); after != before {
		t.Errorf("source tree changed from %s to %s", before, after)
	}
}

func TestImageKeepsFewOldVersionsOfLargeElements(t *testing.T) {
	for name, c := range map[string]struct {
		writes int
		put    func(b *Builder) (isAlive func() bool)
	}{
		"topic": {1, func(b *Builder) func() bool { return watchAlive(putTestTopic(t, b, 1)) }},
		"mirror": {1, func(b *Builder) func() bool {
			m := &Mirror{Name: "m"}
			b.PutMirror(m)
			return watchAlive(m)
		}},
		"login": {2 * shortHistory, func(b *Builder) func() bool {
			l := &Login{ID: "l"}
			b.PutLogin(l)
			return watchAlive(l)
		}},
	} {
		b := NewBuilder(NewImage(nil))
		isAlive := c.put(b)
		for version := range uint64(c.writes) {
			b = NewBuilder(b.Build(version + 1))
			c.put(b)
		}
		image := b.Build(uint64(c.writes) + 1)
		if runtime.GC(); isAlive() {
			t.Errorf("the first %s is still in memory after %d changes", name, c.writes)
		}
		runtime.KeepAlive(image)
	}
}

func watchAlive[T any](p *T) (isAlive func() bool) {
	w := weak.Make(p)
	return func() bool { return w.Value() != nil }
}

func TestSortedSetDiffNeedsNoHistory(t *testing.T) {
	a, b, c := &Cache{Name: "a"}, &Cache{Name: "b"}, &Cache{Name: "c"}
	for _, history := range []int{noHistory, 1, longHistory} {
		from := newSortedSet[*Cache](history).put(new(owner), a).put(new(owner), b)
		put, removed := from.diff(from.put(new(owner), c).remove(new(owner), a))
		if !slices.Equal(put, []*Cache{c}) || !slices.Equal(removed, []*Cache{a}) {
			t.Errorf("history of %d: got %v and %v", history, put, removed)
		}
	}
}
