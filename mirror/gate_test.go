package mirror

import (
	"fmt"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/felixlog/felix/metadata"
)

func TestWaitingGroupsAreLimitedInBytesForEachMirror(t *testing.T) {
	b := metadata.NewBuilder(metadata.NewImage(nil))
	b.PutMirror(&metadata.Mirror{Name: "flooded", Tenant: "a"})
	b.PutMirror(&metadata.Mirror{Name: "other", Tenant: "b"})
	gate := NewGate(b.Current, zap.NewNop())
	for i := range 1000 {
		if gate.Admit("a", fmt.Sprint(i, strings.Repeat("x", 32_000))) == nil {
			t.Fatal("a group did not have to wait")
		}
	}
	if gate.Admit("b", "g") == nil {
		t.Fatal("the other tenant's group did not have to wait")
	}
	waiting := gate.waiting(0)
	if len(waiting) > 10 {
		t.Errorf("%d groups are waiting", len(waiting))
	}
	gate.release("other", waiting)
	if err := gate.Admit("b", "g"); err != nil {
		t.Error(err)
	}
}
