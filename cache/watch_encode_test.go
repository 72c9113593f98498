package cache

import (
	"context"
	"slices"
	"strconv"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

func TestWatchesShareOneEncodingPerChange(t *testing.T) {
	const changes = 2 * sharedEvents
	c, encodes := newTable(t, projectiontest.NewLog(), true, 1<<20), 0
	encode := func(e Event) []byte { encodes++; return slices.Clone(e.Value) }
	read := func(w *Watch) (frame []byte) {
		if err := w.Read(context.Background(), func(e Event) { frame = w.Encode(e, encode) }); err != nil {
			t.Fatal(err)
		}
		return frame
	}
	r := WatchRequest{Key: "k", From: ids.NoOffset}
	first, second, third, slow := c.watch(r), c.watch(r), c.watch(r), c.watch(r)
	for i := range changes {
		want := strconv.Itoa(i)
		c.run(Request{Op: Put, Key: "k", Value: []byte(want)})
		for _, got := range [][]byte{read(first), read(second), third.ReadEncoded(100)} {
			if string(got) != want {
				t.Fatalf("got %q, want %q", got, want)
			}
		}
	}
	if encodes != changes {
		t.Errorf("encoded %d changes %d times", changes, encodes)
	}
	if got := c.watch(WatchRequest{Key: "other", From: changes - 1}).ReadEncoded(100); got != nil {
		t.Errorf("a watch of another key got %q", got)
	}
	for i := range changes {
		if got := read(slow); string(got) != strconv.Itoa(i) {
			t.Fatalf("the slow watch got %q as change %d", got, i)
		}
	}
}
