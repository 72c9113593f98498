package list

import (
	"math/rand/v2"
	"slices"
	"testing"
)

type element struct{ node Node[element] }

func TestListMatchesSliceUnderRandomOperations(t *testing.T) {
	var l List[element]
	var want []*element
	elements := make([]element, 8)
	rng := rand.New(rand.NewPCG(1, 1))
	for step := range 5000 {
		e := &elements[rng.IntN(len(elements))]
		i := slices.Index(want, e)
		switch op := rng.IntN(3); {
		case i < 0 && l.Remove(&e.node):
			t.Fatal("Remove returned true for an unlinked node")
		case i < 0 && op == 0:
			l.PushFront(e, &e.node)
			want = slices.Insert(want, 0, e)
		case i < 0:
			l.PushBack(e, &e.node)
			want = append(want, e)
		case op == 0:
			l.MoveToBack(&e.node)
			want = append(slices.Delete(want, i, i+1), e)
		case op == 1:
			if l.PopFront() != want[0] {
				t.Fatalf("step %d: PopFront returned the wrong element", step)
			}
			want = want[1:]
		default:
			l.Remove(&e.node)
			want = slices.Delete(want, i, i+1)
		}
		var backward []*element
		for e := l.Back(); e != nil; e = e.node.Prev() {
			backward = slices.Insert(backward, 0, e)
		}
		if !slices.Equal(slices.Collect(l.All()), want) || !slices.Equal(backward, want) || l.Len() != len(want) {
			t.Fatalf("step %d: the list differs from the model", step)
		}
	}
}
