package log

import (
	"fmt"
	"testing"

	"github.com/felixlog/felix/internal/ids"
)

func TestOffsetMap(t *testing.T) {
	m := newOffsetMap(5000)
	for i := range 5000 {
		if !m.put(fmt.Append(nil, "key", i), ids.Offset(i)) {
			t.Fatalf("full after %d", i)
		}
	}
	if m.put([]byte("one more"), 1) {
		t.Error("full map accepted a new key")
	}
	if !m.put([]byte("key7"), 9000) {
		t.Error("full map rejected an existing key")
	}
	for i := range 5000 {
		want := ids.Offset(i)
		if i == 7 {
			want = 9000
		}
		if got := m.newest(fmt.Append(nil, "key", i)); got != want {
			t.Fatalf("key %d at %d", i, got)
		}
	}
	if got := m.newest([]byte("unknown")); got != -1 {
		t.Errorf("unknown key at %d", got)
	}
}
