package log

import (
	"math/rand/v2"
	"testing"
)

func TestDeque(t *testing.T) {
	rnd := rand.New(rand.NewPCG(3, 3))
	var d deque[int]
	var want []int
	for i := range 5000 {
		switch {
		case len(want) == 0 || rnd.IntN(5) < 3 && i < 4000:
			d.push(i)
			want = append(want, i)
		case rnd.IntN(2) == 0:
			if got := d.pop(); got != want[0] {
				t.Fatalf("pop = %d, want %d", got, want[0])
			}
			want = want[1:]
		default:
			if got := d.popBack(); got != want[len(want)-1] {
				t.Fatalf("popBack = %d, want %d", got, want[len(want)-1])
			}
			want = want[:len(want)-1]
		}
		if d.len() != len(want) {
			t.Fatalf("%d elements, want %d", d.len(), len(want))
		}
	}
	for len(want) > 0 {
		d.pop()
		want = want[1:]
	}
	if len(d.ring) > 2 {
		t.Error("an empty queue keeps its memory")
	}
}
